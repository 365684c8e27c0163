/**
 * [pure] Limit of responses to one network. Senders of UDP datagrams can forge their address, and a server that answers
 * all of them would help to flood the owner of that address.
 */
import { parseIpv6 } from "../../lib/core/address.js";

/** Number of counters. Networks whose hashes collide share a limit; the seed keeps attackers from choosing them. */
const COUNTERS = 65_536;
const WINDOW_MS = 1_000;

export class RateLimit {
  readonly #perWindow: number;
  readonly #seed: number;
  readonly #windows = new Uint32Array(COUNTERS);
  readonly #counts = new Uint32Array(COUNTERS);

  /** `perSecond` 0: no limit. */
  constructor(perSecond: number, seed: number) {
    this.#perWindow = perSecond;
    this.#seed = seed;
  }

  /** Counts a response to the address. Returns how many there are now beyond the limit of this second; 0: none. */
  excess(address: string, nowMs: number): number {
    if (this.#perWindow === 0) return 0;
    const at = this.#counterOf(address);
    const window = Math.floor(nowMs / WINDOW_MS) >>> 0;
    if (this.#windows[at] !== window) {
      this.#windows[at] = window;
      this.#counts[at] = 0;
    }
    return Math.max(0, ++this.#counts[at]! - this.#perWindow);
  }

  #counterOf(address: string): number {
    const network = networkOf(address);
    let hash = this.#seed | 0;
    for (let at = 0; at < network.length; at++) hash = Math.imul(hash ^ network.charCodeAt(at), 0x01000193);
    return ((hash ^ (hash >>> 16)) >>> 0) % COUNTERS;
  }
}

/** Text for the /24 of an IPv4 address, or the /56 of an IPv6 address: the network of one site. */
export function networkOf(address: string): string {
  const dot = address.lastIndexOf("."); // also of an IPv4 address that a socket reports as "::ffff:192.0.2.1"
  if (dot >= 0) return address.slice(address.lastIndexOf(":") + 1, dot);
  const [first = 0, second = 0, third = 0, fourth = 0] = parseIpv6(address.replace(/%.*$/, "")) ?? [];
  return `${first}:${second}:${third}:${fourth >>> 8}`;
}
