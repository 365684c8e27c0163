/** [pure] Divides VIPs over MUXes, of which each answers for its own. Every MUX computes the same result. */
import type { IpAddress } from "../../lib/core/brands.js";
import { groupBy } from "../../lib/core/group-by.js";

export interface Layer2Vip {
  readonly address: IpAddress;
  /** See `vipBit`. */
  readonly bit: number;
  /** Its interface at this MUX. */
  readonly interface: string;
  /** The MUXes on its network, with this one; null: all. */
  readonly muxes: readonly string[] | null;
}

export interface Candidate {
  readonly name: string;
  /** Bits of the VIPs that it cannot serve. */
  readonly unserved: ReadonlySet<number>;
  /** True for a MUX that the others do not count. It gets only what none of them can serve. */
  readonly isLastResort: boolean;
}

/** Each network is divided by itself. A VIP whose MUX cannot serve it goes to one that can, and no other VIP moves. */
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
      const usual = shares.get(address)!; // each address has a share, as below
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
  for (const letter of `${vip} ${mux}`) hash = Math.imul(hash ^ letter.codePointAt(0)!, 0x01000193); // it has a letter
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
