/** [pure] Divides VIPs over MUXes, of which each answers for its own. Every MUX computes the same result. */
import type { IpAddress } from "../../lib/core/brands.js";

/**
 * Returns the VIPs of the MUX `own`. Each VIP prefers the MUXes in an order of its own (rendezvous hashing), and gets
 * the first one that has room. No MUX has more than its even share, rounded up.
 */
export function vipsOf(own: string, vips: readonly IpAddress[], muxes: readonly string[]): readonly IpAddress[] {
  const room = new Map([...muxes].sort().map((mux) => [mux, Math.ceil(vips.length / muxes.length)]));
  return [...vips].sort().filter((vip) => {
    let owner = "";
    let best = -1;
    for (const [mux, left] of room) {
      const score = left > 0 ? scoreOf(vip, mux) : -1;
      if (score > best) [best, owner] = [score, mux];
    }
    room.set(owner, (room.get(owner) ?? 0) - 1);
    return owner === own;
  });
}

/** FNV-1a, with a final mix so that similar names differ in the high bits, too. */
function scoreOf(vip: IpAddress, mux: string): number {
  let hash = 0x811c9dc5;
  for (const letter of `${vip} ${mux}`) hash = Math.imul(hash ^ letter.codePointAt(0)!, 0x01000193); // it has a letter
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
