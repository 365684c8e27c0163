/**
 * [pure] Finds the VIPs of layer 2 that this MUX cannot serve.
 *
 * (U1) A VIP is *unserved* if its interface is broken, or one of its pools is cut off. It goes to a MUX that is known
 *      to serve it: by its messages (vip-owners.ts), or by its answers to probes (layer2-interface.ts).
 * (U2) A divided switch may pass neither. While a MUX is not heard, this one is therefore *mute* for VIPs of which it
 *      can serve nothing at all. If the other MUX is dead, clients lose only their refusals.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { groupBy } from "../../lib/core/group-by.js";
import type { WatchedItems } from "../control/watched-items.js";
import type { CutOff } from "../dataplane/effective-pools.js";
import type { VipPlan } from "./vip-plan.js";

/** Time in ms before a MUX outside a minority is mute. Usually a server has died, and its clients need resets. */
const GRACE_MS = 5_000;

export class UnservedVips {
  /** Sorted bits (U1). A change makes a new list. */
  bits: readonly number[] = [];
  readonly #watched: Pick<WatchedItems, "rules" | "natVips">;
  #inputs: readonly unknown[] = [];
  /** Time in ms since which nothing of a VIP can be served. */
  #deadSince: ReadonlyMap<IpAddress, number> = new Map();
  #graceMs = GRACE_MS;

  constructor(watched: Pick<WatchedItems, "rules" | "natVips">) {
    this.#watched = watched;
  }

  /** `broken`: interfaces that cannot be used. It does little while its arguments stay the same objects. */
  update(vips: VipPlan["layer2"], cutOff: CutOff, broken: readonly string[], nowMs: number): void {
    const { natVips } = this.#watched;
    const inputs = [vips, cutOff, broken.join(), natVips.size];
    if (inputs.every((input, at) => input === this.#inputs[at])) return;
    this.#inputs = inputs;
    const { pools, dead, isInMinority } = cutOff;
    const rules = groupBy(pools.size > 0 || isInMinority ? this.#watched.rules() : [], ({ vipId }): number => vipId);
    // A VIP without rules is for NAT, and may lead to any host.
    const unserved = vips.filter(
      (vip) =>
        broken.includes(vip.interface) ||
        (rules.get(vip.vipId)?.some(({ poolId }) => pools.has(poolId)) ?? isInMinority),
    );
    const bits = [...new Set(unserved.map(({ bit }) => bit))].sort((a, b) => a - b);
    if (!isEqual(bits, this.bits)) this.bits = bits;
    const useless = unserved.filter(
      ({ vipId }) => !natVips.has(vipId) && rules.get(vipId)?.every(({ poolId }) => dead.has(poolId)),
    );
    this.#deadSince = new Map(useless.map(({ address }) => [address, this.#deadSince.get(address) ?? nowMs]));
    this.#graceMs = isInMinority ? 0 : GRACE_MS;
  }

  /** The VIPs of (U2), for the case that a MUX is not heard. */
  mute(nowMs: number): readonly IpAddress[] {
    return [...this.#deadSince].flatMap(([vip, sinceMs]) => (nowMs - sinceMs >= this.#graceMs ? vip : []));
  }
}
