/**
 * An operator drains a host before a reboot and undrains it afterwards. The DIPs of a drained host get no new flows and
 * keep their existing ones. The drain belongs to the host's name, so it persists over restarts of the agent.
 */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { CommandResult } from "../commands/results.js";
import { putHost } from "./health.js";
import { type ApplyContext, refuse, succeed } from "./outcome.js";

/** Drains a host, or changes the reason if it is drained already. Returns NOT_FOUND for an unknown host. */
export const DRAIN_HOST = defineCommand({
  kind: "drain-host",
  level: LEVEL_OF.hostDrain,
  fields: {
    name: field.label,
    /** 1 to 256 characters, shown to operators. */
    reason: field.text,
  },
  apply(context, { name, reason }) {
    const { state, nowMs } = context;
    const host = state.hosts.named(name);
    if (host === null) return unknown(context, name);
    const { hostId, drain } = host;
    putHost(state, { ...host, drain: { reason, sinceMs: drain?.sinceMs ?? nowMs } });
    return succeed(context, { kind: "host-drained", hostId, changed: drain === undefined });
  },
});

export const UNDRAIN_HOST = defineCommand({
  kind: "undrain-host",
  level: LEVEL_OF.hostDrain,
  fields: { name: field.label },
  apply(context, { name }) {
    const { state } = context;
    const host = state.hosts.named(name);
    if (host === null) return unknown(context, name);
    const { drain, ...undrained } = host;
    if (drain !== undefined) putHost(state, undrained);
    return succeed(context, { kind: "host-undrained", hostId: host.hostId, changed: drain !== undefined });
  },
});

const unknown = (context: ApplyContext, name: string): CommandResult =>
  refuse(context, "NOT_FOUND", `no host is named ${name}`, { host: name });
