/** [pure] Assigns each layer-2 VIP to the one MUX that answers for it. Every MUX computes the same result. */
import type { IpAddress } from "../../lib/core/brands.js";
import { groupBy } from "../../lib/core/group-by.js";

export interface Layer2Vip {
  readonly address: IpAddress;
  /** See `vipBit`. */
  readonly bit: number;
  /** Interface of this MUX on the VIP's network. */
  readonly interface: string;
  /** Names of the MUXes on the VIP's network, including this one; null: all. */
  readonly muxes: readonly string[] | null;
}

export interface Candidate {
  readonly name: string;
  /** `vipBit`s of the VIPs that this candidate cannot serve. */
  readonly unserved: ReadonlySet<number>;
  /** True for a MUX that its peers have removed from the pool. It gets only VIPs that no peer can serve. */
  readonly isLastResort: boolean;
}

/** Returns each VIP's owner, per network. If a MUX cannot serve a VIP, only that VIP moves, to a MUX that can. */
export function ownersOf(vips: readonly Layer2Vip[], candidates: readonly Candidate[]): ReadonlyMap<IpAddress, string> {
  const owners = new Map<IpAddress, string>();
  for (const group of groupBy(vips, ({ muxes }) => muxes?.join()).values()) {
    const present = candidates.filter(({ name }) => group[0].muxes?.includes(name) !== false);
    const shares = divide(
      group.map(({ address }) => address),
      preferred(present),
    );
    for (const { address, bit } of group) {
      const able = preferred(present.filter(({ unserved }) => !unserved.has(bit)));
      const usual = shares.get(address)!; // `divide` assigns every address, as below
      owners.set(address, able.length === 0 || able.includes(usual) ? usual : divide([address], able).get(address)!);
    }
  }
  return owners;
}

function preferred(all: readonly Candidate[]): readonly string[] {
  const counted = all.filter(({ isLastResort }) => !isLastResort);
  return (counted.length > 0 ? counted : all).map(({ name }) => name);
}

/**
 * Each VIP prefers the MUXes in an order of its own (rendezvous hashing), and gets the first one that has room. No MUX
 * has more than its even share, rounded up.
 */
function divide(vips: readonly IpAddress[], muxes: readonly string[]): ReadonlyMap<IpAddress, string> {
  const room = new Map([...muxes].sort().map((mux) => [mux, Math.ceil(vips.length / muxes.length)]));
  const owners = new Map<IpAddress, string>();
  for (const vip of [...vips].sort()) {
    let owner = "";
    let best = -1;
    for (const [mux, left] of room) {
      const score = left > 0 ? scoreOf(vip, mux) : -1;
      if (score > best) [best, owner] = [score, mux];
    }
    room.set(owner, (room.get(owner) ?? 0) - 1);
    owners.set(vip, owner);
  }
  return owners;
}

/** FNV-1a, with a final mix so that similar names differ in the high bits, too. */
function scoreOf(vip: IpAddress, mux: string): number {
  let hash = 0x811c9dc5;
  for (const letter of `${vip} ${mux}`) hash = Math.imul(hash ^ letter.codePointAt(0)!, 0x01000193); // never empty
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
