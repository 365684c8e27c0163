/** Problems of VIPs with their networks, for `ananta status` and for the warnings of a change. */
import { parseIpAddress } from "../../../lib/core/address.js";
import { listed } from "../../../lib/core/listed.js";
import { type AddressPoolSpec, poolWith } from "../../../lib/objects/address-pool.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { reachOf, unroutedHosts } from "../../state/addresses/reach.js";
import type { VipObject } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isVip } from "../../state/vip-map.js";
import { whyUnannounced } from "./status.js";

const VIPS_NAMED_MAX = 10;

const problemOf = (vip: VipObject, state: StateMachine): string | null =>
  whyUnannounced(vip, state) ?? unroutedHosts(vip, state)?.problem ?? null;

/** Fills `networkProblems` and `soleMuxes` of the cluster status. Yields after each VIP that it examines. */
export function* findNetworkProblems(
  state: StateMachine,
  tenant: string | null,
  { networkProblems, soleMuxes }: { readonly networkProblems: string[]; readonly soleMuxes: string[] },
): Generator<void, void> {
  for (const vip of state.objects("Vip", tenant)) {
    if (!isVip(vip) || vip.deleting || vip.spec.adminState === "down") continue;
    if (state.placed(vip.vipId) === null && state.misfit(vip.vipId) === null) continue;
    const room = VIPS_NAMED_MAX - networkProblems.length;
    const problem = room >= 0 ? problemOf(vip, state) : null;
    if (problem !== null)
      networkProblems.push(
        room > 0
          ? `VIP ${vip.ref.tenant}/${vip.ref.name}: ${problem}`
          : "and more VIPs have problems with their networks",
      );
    const [first, second] = reachOf(vip, state).muxes;
    if (first !== undefined && second === undefined && !soleMuxes.includes(first)) soleMuxes.push(first);
    yield;
  }
}

/** Why VIPs that exist do not fit the interfaces at which their pool announces them. */
function misfitsInPool(name: string, spec: AddressPoolSpec, state: StateMachine): readonly string[] {
  return state.objects("Vip", null).flatMap((vip) => {
    if (!isVip(vip)) return [];
    const misfit = state.misfit(vip.vipId);
    return misfit?.isFatal === false && poolWith([{ name, spec }], vip.spec.address) !== null ? misfit.reason : [];
  });
}

export function networkWarnings({ ref, object }: ApplyObject, state: StateMachine): readonly string[] {
  if (object.kind === "Vip") {
    const vip = state.vipAt(object.spec.address);
    return [(vip && (problemOf(vip, state) ?? state.misfit(vip.vipId)?.reason)) ?? []].flat();
  }
  if (object.kind !== "AddressPool" || object.spec.announce === undefined) return [];
  const { announce } = object.spec;
  const interfaces = state.muxes().flatMap(({ networks }) => networks?.interfaces ?? []);
  const known: Readonly<Record<"muxes" | "interfaces" | "routers", readonly string[]>> = {
    muxes: state.muxes().map(({ name }) => name),
    interfaces: interfaces.map(({ name }) => name),
    routers: interfaces.flatMap(({ routers }) => routers),
  };
  const ofFields = (["muxes", "interfaces", "routers"] as const).flatMap((field) => {
    const unknown = announce[field].filter((each) => !known[field].includes(parseIpAddress(each) ?? each));
    const others = listed([...new Set(known[field])]) || "none";
    return unknown.length === 0 ? [] : `spec.announce.${field}: the site has no ${listed(unknown)}; it has ${others}`;
  });
  return [...ofFields, ...misfitsInPool(ref.name, object.spec, state)];
}
