/** Says whether the MUXes can announce a VIP on its network, and whether its hosts can answer there. */
import { familyOf } from "../../../lib/core/address.js";
import { listed } from "../../../lib/core/listed.js";
import { type AddressFault, ALL_ROUTED } from "../../../lib/dataplane/placement.js";
import type { VipObject } from "../objects.js";
import type { StateMachine } from "../state-machine.js";
import { isPool } from "../vip-map.js";

export interface Reach {
  /** MUXes that can announce the VIP now. Also empty for a VIP without a placement, which every MUX announces. */
  readonly muxes: readonly string[];
  /** Why no MUX can announce the VIP. Null also if all live MUXes are drained, which has its own condition. */
  readonly problem: string | null;
  /** True if the only evidence of `problem` is lost test packets. A firewall may drop those and let clients pass. */
  readonly isUnsure?: boolean;
  /** True if a MUX could announce the VIP, but lacks the BGP session with the routers that its pool names. */
  readonly lacksSession?: boolean;
}

export function reachOf(
  { vipId, spec: { address } }: VipObject,
  state: Pick<StateMachine, "placed" | "misfit" | "muxes">,
): Reach {
  const none = (why: string): Reach => ({ muxes: [], problem: `no MUX can announce ${address}: ${why}` });
  const misfit = state.misfit(vipId);
  if (misfit?.isFatal) return none(misfit.reason);
  const places = state.placed(vipId)?.placement.places;
  const live = places ? state.muxes().filter((mux) => mux.state === "live") : [];
  if (!places || live.every(({ drain }) => drain !== undefined)) return { muxes: [], problem: null };
  if (places.length === 0) return none("none is on its network and fits spec.announce of its AddressPool");
  const muxes: string[] = [];
  const obstacles: string[] = [];
  let lacksSession = false;
  for (const { mux: name, interfaces, routers } of places) {
    const mux = live.find((each) => each.name === name);
    const cause: AddressFault["cause"] | undefined = mux?.networks?.faults.find(
      (each) => each.address === address,
    )?.cause;
    // Only the MUX that answers for the address tests the path.
    if (cause === "path")
      return {
        isUnsure: true,
        ...none(
          "it is in no subnet of the MUXes, and their router does not send it to them; choose another address, or add a route",
        ),
      };
    if (mux === undefined) obstacles.push(`${name} is not live`);
    else if (mux.drain !== undefined) obstacles.push(`${name} is drained`);
    else if (cause === "link")
      obstacles.push(`${name} cannot use ${listed(interfaces) || "the interface of its routers"}`);
    else if (cause === "router") {
      obstacles.push(`${name} has no BGP session for it with ${listed(routers)}`);
      lacksSession = true;
    } else muxes.push(name);
  }
  return muxes.length > 0
    ? { muxes, problem: null }
    : { ...none(listed(obstacles)), ...(lacksSession && { lacksSession }) };
}

/**
 * Why no MUX has sent a router any route of the VIP's family; null: one has. The VIP still counts as in force: it may
 * be created before the routers are set up, and a router may have a stale or static route.
 */
export function whyUnsent(
  { vipId, spec: { address } }: VipObject,
  state: StateMachine,
): { readonly problem: string; readonly lacksSessions: boolean } | null {
  const places = state.placed(vipId)?.placement.places;
  const obstacles: string[] = [];
  let lacksSessions = true;
  for (const { name, networks, drain, state: liveness } of state.muxes()) {
    const place = places?.find(({ mux }) => mux === name);
    if (liveness !== "live" || drain !== undefined || (places !== undefined && place === undefined)) continue;
    const fault = networks?.faults.find((each) => each.address === ALL_ROUTED[familyOf(address)]);
    if (fault === undefined || place?.layer2 === true) return null;
    obstacles.push(`${name} ${fault.cause === "link" ? "cannot use its interface" : "has no BGP session for it"}`);
    lacksSessions &&= fault.cause === "router";
  }
  if (obstacles.length === 0) return null;
  return { problem: `no MUX can announce ${address}: ${listed(obstacles)}`, lacksSessions };
}

/** Hosts of the VIP's members that have no route to its network; null: there are none. O(its members). */
export function unroutedHosts(
  { vipId, ref: { tenant }, spec }: VipObject,
  state: StateMachine,
): { readonly hosts: readonly string[]; readonly problem: string } | null {
  const subnets = new Set(state.placed(vipId)?.subnets.map(({ subnet }) => subnet));
  if (subnets.size === 0) return null;
  const missing = new Map<string, string>();
  for (const name of new Set([...spec.rules, ...spec.inboundNat].map(({ pool }) => pool))) {
    const pool = state.object({ kind: "BackendPool", tenant, name });
    for (const { dip } of pool !== null && isPool(pool) ? pool.spec.members : []) {
      const record = state.dipAt(tenant, dip);
      const carriers =
        record?.hostId === null && pool !== null && isPool(pool) ? state.carriers(pool, record.dipId) : [];
      for (const hostId of [record?.hostId, ...carriers.map((carrier) => carrier.hostId)]) {
        const host = hostId ? state.host(hostId) : null;
        const subnet = host?.unrouted?.find((each) => subnets.has(each));
        if (host !== null && subnet !== undefined) missing.set(host.name, subnet);
      }
    }
  }
  const [subnet] = missing.values();
  if (subnet === undefined) return null;
  const hosts = [...missing.keys()].sort();
  const problem = `no route leads from ${listed(hosts)} to clients in ${subnet}, so backends there cannot answer them; add an interface in that network, or run there: ip route add ${subnet} via ROUTER`;
  return { hosts, problem };
}
