/**
 * Drains a MUX: an operator withdraws it from the routers, for example for maintenance, and brings it back later. The
 * MUX stays a live member: grants wait for it, it forwards packets that still arrive, and its peers relay to it. The
 * drain belongs to the MUX's name and persists over restarts.
 */
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { CommandResult } from "../commands/results.js";
import type { Mux } from "../hosts-and-muxes.js";
import type { State } from "../state.js";
import { type ApplyContext, refuse, succeed } from "./outcome.js";

/** Refuses to drain the last MUX that announces, unless `force` is set. For a drained MUX only the reason changes. */
export const DRAIN_MUX = defineCommand({
  kind: "drain-mux",
  fields: { name: field.label, reason: field.text, force: field.flag },
  apply(context, { name, reason, force }) {
    const { state, nowMs } = context;
    const mux = state.muxes.named(name);
    if (mux === null) return unknown(context, name);
    if (isAnnouncing(mux) && announcing(state) === 1 && !force) {
      const message = `MUX ${name} is the last one that announces VIPs: without it no traffic comes in; force it, or undrain another one first`;
      return refuse(context, "FAILED_PRECONDITION", message, { mux: name });
    }
    state.muxes.put({ ...mux, drain: { reason, sinceMs: mux.drain?.sinceMs ?? nowMs } });
    state.projection.muxesChanged();
    return succeed(context, { kind: "mux-drained", changed: mux.drain === undefined, announcing: announcing(state) });
  },
});

export const UNDRAIN_MUX = defineCommand({
  kind: "undrain-mux",
  fields: { name: field.label },
  apply(context, { name }) {
    const { state } = context;
    const mux = state.muxes.named(name);
    if (mux === null) return unknown(context, name);
    const { drain, ...undrained } = mux;
    if (drain !== undefined) {
      state.muxes.put(undrained);
      state.projection.muxesChanged();
    }
    return succeed(context, { kind: "mux-undrained", changed: drain !== undefined, announcing: announcing(state) });
  },
});

const isAnnouncing = (mux: Mux): boolean => mux.state === "live" && mux.drain === undefined;

const announcing = ({ muxes }: State): number => muxes.all().filter(isAnnouncing).length;

function unknown(context: ApplyContext, name: string): CommandResult {
  const known = context.state.muxes.all().map((mux) => mux.name);
  const are = known.length === 0 ? "no MUX ever joined" : `the MUXes are ${known.join(", ")}`;
  return refuse(context, "NOT_FOUND", `no MUX is named ${name}; ${are}`, { mux: name });
}
