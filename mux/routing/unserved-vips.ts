/**
 * [pure] Finds the VIPs of layer 2 that this MUX cannot serve.
 *
 * (U1) A VIP is *unserved* if its interface is broken, or one of its pools is cut off. It moves to a MUX that can
 *      serve it, as shown by that MUX's status (vip-owners.ts) or its answers to probes (layer2-interface.ts).
 * (U2) A partitioned switch may block both. While a peer's status is missing, this MUX is therefore *mute*: it does not
 *      answer for VIPs of which it can serve nothing at all. If the peer is dead, clients only miss their resets.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { groupBy } from "../../lib/core/group-by.js";
import type { WatchedItems } from "../control/watched-items.js";
import type { CutOff } from "../dataplane/effective-pools.js";
import type { VipPlan } from "./vip-plan.js";

/** Delay in ms before muting a VIP (U2), unless `isInMinority`. Usually a backend died, whose clients need resets. */
const GRACE_MS = 5_000;

export class UnservedVips {
  /** Sorted `vipBit`s of the unserved VIPs (U1). A change creates a new array. */
  bits: readonly number[] = [];
  readonly #watched: Pick<WatchedItems, "rules" | "natVips">;
  #inputs: readonly unknown[] = [];
  /** For each VIP of which this MUX can serve nothing, the time in ms since which that is so. */
  #deadSince: ReadonlyMap<IpAddress, number> = new Map();
  #graceMs = GRACE_MS;

  constructor(watched: Pick<WatchedItems, "rules" | "natVips">) {
    this.#watched = watched;
  }

  /** Recomputes the unserved VIPs, unless the inputs are unchanged. `broken`: interfaces that cannot be used. */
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

  /** Returns the VIPs that this MUX must not answer for while a peer's status is missing (U2). */
  mute(nowMs: number): readonly IpAddress[] {
    return [...this.#deadSince].flatMap(([vip, sinceMs]) => (nowMs - sinceMs >= this.#graceMs ? vip : []));
  }
}
