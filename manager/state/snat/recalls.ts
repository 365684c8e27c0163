/**
 * Port ranges that their owners are asked to return, for one of two reasons. Ranges are never taken away: the host
 * opens no new flows on a recalled range and returns it when its last flow has ended. (In Ananta §3.5.1 hosts return
 * idle ranges by themselves; here the Managers ask for them.)
 *
 *     a rule needs a port of it --> recalled (owned) --release--> quarantined --> the rule's
 *                                     `-- no rule needs it any more --> owned as before
 *     others lack their fair share --> a number of ranges, chosen by the owner's host --release--> quarantined --> free
 *                                     `-- no DIP waits any more --> owned as before
 *
 * A rule waits until its range has left quarantine (`item-sources`). A DIP that waits for its fair share gets a retry
 * time (`claims`).
 */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { byNumber, bySpace } from "../order.js";
import type { SnatProtocol } from "./port-ranges.js";
import type { PortSpace } from "./port-space.js";

export interface Recall {
  readonly vip: IpAddress;
  readonly protocol: SnatProtocol;
  readonly range: number;
  /** Owner that is asked. */
  readonly dip: DipId;
  /** Start of the recall in cluster time. */
  readonly sinceMs: number;
}

/** Recall of a number of ranges, which the owner chooses: at most what it owns above its fair share. */
export interface SurplusRecall {
  readonly vip: IpAddress;
  readonly protocol: SnatProtocol;
  readonly dip: DipId;
  /** Number of ranges, at least 1. */
  readonly ranges: number;
  /** Cluster time at which the recall began. It stays when `ranges` changes. */
  readonly sinceMs: number;
}

export class Recalls {
  /** Surplus recalls by space with scarce ports, and by DIP. */
  readonly #surplus = new Map<PortSpace, Map<DipId, SurplusRecall>>();
  readonly #ofDips = new Map<DipId, Map<string, Recall>>();
  #touched = new Set<DipId>();

  get(space: PortSpace, range: number): Recall | null {
    return this.#ofDips.get(space.ownerOf(range))?.get(name(space, range)) ?? null;
  }

  put(recall: Recall): void {
    this.#ofDips.getOrInsertComputed(recall.dip, () => new Map()).set(name(recall, recall.range), recall);
    this.#touched.add(recall.dip);
  }

  /** Recalls exactly the owned ranges of the space that rules need. O(ranges that rules need + recalls). */
  refresh(space: PortSpace, nowMs: number): void {
    for (const recalls of [...this.#ofDips.values()])
      for (const { vip, protocol, range, dip } of [...recalls.values()])
        if (vip === space.vip && protocol === space.protocol && !space.isWanted(range)) this.#remove(space, range, dip);
    for (const range of space.wantedAndOwned()) {
      if (this.get(space, range) !== null) continue;
      this.put({ vip: space.vip, protocol: space.protocol, range, dip: space.ownerOf(range), sinceMs: nowMs });
    }
  }

  /** Sets the DIPs of the space that are asked, and the number of ranges for each. */
  askForSurplus(space: PortSpace, asked: ReadonlyMap<DipId, number>, nowMs: number): void {
    const before = this.#surplus.get(space);
    if (before === undefined && asked.size === 0) return;
    for (const dip of before?.keys() ?? []) if (!asked.has(dip)) this.#touched.add(dip);
    const { vip, protocol } = space;
    const now = new Map<DipId, SurplusRecall>();
    for (const [dip, ranges] of asked) {
      const known = before?.get(dip);
      if (known?.ranges !== ranges) this.#touched.add(dip);
      now.set(dip, { vip, protocol, dip, ranges, sinceMs: known?.sinceMs ?? nowMs });
    }
    if (now.size === 0) this.#surplus.delete(space);
    else this.#surplus.set(space, now);
  }

  /** Restores a recall from a snapshot. */
  putSurplus(space: PortSpace, recall: SurplusRecall): void {
    this.#surplus.getOrInsertComputed(space, () => new Map()).set(recall.dip, recall);
    this.#touched.add(recall.dip);
  }

  /** Surplus recalls in the space, the largest owner first. */
  surplusIn(space: PortSpace): readonly SurplusRecall[] {
    return [...(this.#surplus.get(space)?.values() ?? [])].sort(
      (a, b) => space.ownedBy(b.dip) - space.ownedBy(a.dip) || a.dip - b.dip,
    );
  }

  /** Surplus recall of the DIP; null: none. */
  surplusOf(space: PortSpace, dip: DipId): SurplusRecall | null {
    return this.#surplus.get(space)?.get(dip) ?? null;
  }

  /** Surplus recalls of the DIP in order of (VIP, protocol). */
  surplusOfDip(dip: DipId): readonly SurplusRecall[] {
    if (this.#surplus.size === 0) return NO_SURPLUS; // the usual case
    return [...this.#surplus.values()].flatMap((recalls) => recalls.get(dip) ?? []).sort(bySpace);
  }

  /** All surplus recalls in order of (VIP, protocol, DIP). */
  allSurplus(): readonly SurplusRecall[] {
    return [...this.#surplus.values()]
      .flatMap((recalls) => [...recalls.values()])
      .sort((a, b) => bySpace(a, b) || a.dip - b.dip);
  }

  /** Removes recalls of a block that the DIP no longer owns. */
  disowned(space: PortSpace, first: number, count: number, dip: DipId): void {
    this.#surplusDisowned(space, count, dip);
    if (!this.#ofDips.has(dip)) return; // the usual case
    for (let range = first; range < first + count; range++) this.#remove(space, range, dip);
  }

  /** Recalls of the DIP in order of (VIP, protocol, range). */
  ofDip(dip: DipId): readonly Recall[] {
    return [...(this.#ofDips.get(dip)?.values() ?? [])].sort(byPlace);
  }

  /** All recalls for rules, in order of (VIP, protocol, range). */
  all(): readonly Recall[] {
    return [...this.#ofDips.values()].flatMap((recalls) => [...recalls.values()]).sort(byPlace);
  }

  /** DIPs whose recalls have changed since the last call, in order of id. */
  takeTouched(): readonly DipId[] {
    if (this.#touched.size === 0) return NOBODY;
    const touched = [...this.#touched].sort(byNumber);
    this.#touched = new Set();
    return touched;
  }

  #surplusDisowned(space: PortSpace, count: number, dip: DipId): void {
    const recalls = this.#surplus.get(space);
    const recall = recalls?.get(dip);
    if (recalls === undefined || recall === undefined) return; // the usual case
    this.#touched.add(dip);
    if (recall.ranges > count) recalls.set(dip, { ...recall, ranges: recall.ranges - count });
    else recalls.delete(dip);
    if (recalls.size === 0) this.#surplus.delete(space);
  }

  #remove(space: PortSpace, range: number, dip: DipId): void {
    const recalls = this.#ofDips.get(dip);
    if (recalls?.delete(name(space, range)) !== true) return;
    this.#touched.add(dip);
    if (recalls.size === 0) this.#ofDips.delete(dip);
  }
}

const NOBODY: readonly DipId[] = [];

type SnatSpaceName = Pick<PortSpace, "vip" | "protocol">;

const name = ({ vip, protocol }: SnatSpaceName, range: number): string => `${vip}/${protocol}/${range}`;

const NO_SURPLUS: readonly SurplusRecall[] = [];

const byPlace = (a: Recall, b: Recall): number => bySpace(a, b) || a.range - b.range;
