/**
 * Removes hosts, MUXes and DIPs that are gone, from feature level 6 on. Operators can remove fenced hosts and former
 * MUXes; otherwise the state keeps only the most recent ones. A name that comes back gets a new id, so that a request
 * of its former process is never mistaken for one of the new process.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { Host } from "../hosts-and-muxes.js";
import type { State } from "../state.js";
import { nothing, refuse } from "./outcome.js";

/** Number of fenced hosts that are kept, so that operators can look up the reason. */
const FENCED_HOSTS_MAX = 100;
/** Number of MUXes that are kept after they have left or were lost. */
const FORMER_MUXES_MAX = 64;
/** Number of new DIPs between two searches for unused ones. A search reads all DIPs. */
const DIPS_PER_SWEEP = 1_024;

/** Removes a fenced host. */
export const REMOVE_HOST = defineCommand({
  kind: "remove-host",
  level: LEVEL_OF.forgetting,
  fields: { name: field.label },
  apply(context, { name }) {
    const { state } = context;
    const host = state.hosts.named(name);
    if (host === null) return refuse(context, "NOT_FOUND", `no host is named ${name}`, { host: name });
    if (!state.fences.has(host.hostId)) {
      const message = `host ${name} is not fenced; if it is off for good: ananta host fence ${name} --reason TEXT`;
      return refuse(context, "FAILED_PRECONDITION", message, { host: name });
    }
    forgetHost(state, host);
    return nothing(context);
  },
});

function forgetHost(state: State, host: Host): void {
  state.fences.delete(host.hostId);
  state.hosts.remove(host);
  state.projection.hostChanged(host.hostId);
}

/** Hosts that were fenced before the latest `FENCED_HOSTS_MAX`. Below level 6 the state has them, but shows none. */
export function longFencedHosts({ fences, hosts }: State): readonly Host[] {
  if (fences.size <= FENCED_HOSTS_MAX) return [];
  const oldestFirst = [...fences].sort(([a, first], [b, second]) => first.index - second.index || a - b);
  return oldestFirst.slice(0, -FENCED_HOSTS_MAX).map(([id]) => hosts.must(id));
}

export function forgetFencedHosts(state: State): void {
  if (state.has("forgetting")) for (const host of longFencedHosts(state)) forgetHost(state, host);
}

/** Removes a MUX that has left or is lost. */
export const REMOVE_MUX = defineCommand({
  kind: "remove-mux",
  level: LEVEL_OF.forgetting,
  fields: { name: field.label },
  apply(context, { name }) {
    const { muxes, projection } = context.state;
    const mux = muxes.named(name);
    if (mux === null) return refuse(context, "NOT_FOUND", `no MUX is named ${name}`, { mux: name });
    if (mux.state === "live")
      return refuse(context, "FAILED_PRECONDITION", `MUX ${name} is live; stop it`, { mux: name });
    muxes.remove(mux);
    projection.muxesChanged();
    return nothing(context);
  },
});

/** Removes former MUXes beyond `FORMER_MUXES_MAX`, those that joined longest ago first. */
export function forgetFormerMuxes(state: State): void {
  if (!state.has("forgetting")) return;
  const { muxes, projection } = state;
  for (const mux of muxes.former().slice(FORMER_MUXES_MAX)) muxes.remove(mux);
  projection.muxesChanged();
}

/**
 * Removes DIPs that nothing refers to, if the next DIP id has passed a multiple of `DIPS_PER_SWEEP`. Runs after the
 * views are updated. `nextIdBefore`: at the start of the entry. `ended`: ownerships reported to the history.
 */
export function forgetUnusedDips(state: State, nextIdBefore: DipId, ended: readonly { readonly dip: DipId }[]): void {
  const { dips, snat, tables, drains } = state;
  const isDue = Math.floor(dips.nextId / DIPS_PER_SWEEP) > Math.floor(nextIdBefore / DIPS_PER_SWEEP);
  if (!isDue || !state.has("forgetting")) return;
  const claims = snat.contested().flatMap((space) => [...space.claims.values()]);
  const named = new Set([...ended, ...snat.quarantines, ...claims].map(({ dip }) => dip));
  // Keep a backend that has a port DIP or carrier DIP. If this search removes those, the next removes the backend.
  for (const { portOf, member } of dips.all()) if (portOf ?? member) named.add(portOf?.backendId ?? member!.dipId);
  for (const dip of dips.all()) {
    const { dipId, hostId, pools } = dip;
    if (hostId !== null || pools.size > 0 || named.has(dipId) || snat.ownsRanges(dipId)) continue;
    if ([...tables.poolsOf(dipId), ...drains.poolsLeftBy(dipId)].length === 0) dips.remove(dip);
  }
  state.outbound.objectsChanged(); // its cache may hold the removed DIPs
}
