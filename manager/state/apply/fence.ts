/**
 * Fences a host that an operator declares dead: its server is off or disconnected until its agent starts again. The
 * port ranges of its DIPs enter quarantine, its DIPs may run on other hosts, and its current process is refused.
 * Silence alone never does this.
 */
import { endCarrier } from "../carriers.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { FORMER_BOOTS_MAX } from "../former-boots.js";
import { forgetFencedHosts } from "./forget.js";
import { refuse, succeed } from "./outcome.js";
import { orphanAll } from "./orphans.js";

/**
 * Fences a host. Returns NOT_FOUND for one that never registered. Fencing it again has no effect and returns 0 ranges.
 */
export const FENCE_HOST = defineCommand({
  kind: "fence-host",
  fields: {
    name: field.label,
    /** 1 to 256 characters, shown to operators. */
    reason: field.text,
  },
  apply(context, { name, reason }) {
    const { state, index } = context;
    const host = state.hosts.named(name);
    if (host === null) return refuse(context, "NOT_FOUND", `no host is named ${name}`, { host: name });
    const { hostId } = host;
    if (state.fences.has(hostId)) return succeed(context, { kind: "host-fenced", hostId, ranges: 0 });
    let ranges = 0;
    for (const id of host.dips) {
      const dip = state.dips.must(id);
      ranges += orphanAll(context, dip);
      state.dips.place(dip, null);
      state.projection.dipChanged(id);
    }
    for (const carrier of state.dips.carriersOn(hostId)) endCarrier(state, carrier);
    const { server: _, ...fenced } = host;
    state.hosts.put({
      ...fenced,
      incarnation: host.incarnation + 1, // ends open streams and requests of the current process
      formerBootIds: [...new Set([host.bootId, ...host.formerBootIds])].slice(0, FORMER_BOOTS_MAX),
      dips: [],
    });
    state.fences.set(hostId, { index, reason });
    state.epoch.settle(hostId);
    state.projection.hostChanged(hostId);
    forgetFencedHosts(state);
    return succeed(context, { kind: "host-fenced", hostId, ranges });
  },
});
