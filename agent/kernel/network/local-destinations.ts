/** Destinations that a server reaches with its own address, whatever the rules of outbound NAT are. */
import { lookup } from "node:dns/promises";
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import { orNull } from "../../../lib/core/errors.js";
import { addressWords, formatWords, isIpv4Words } from "../../../lib/packet/address-words.js";

/**
 * systemd-resolved writes its upstream servers to the second file. The first one then names only systemd-resolved
 * itself.
 */
const RESOLVER_FILES = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/** Prefixes that never get outbound NAT: loopback, link-local (with a cloud's metadata service), and multicast. */
export const NEVER_OUTSIDE = ["127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3", "::1/128", "fe80::/10", "ff00::/8"];

export class OwnDestinations {
  /** Addresses of each host from its last successful look-up. */
  readonly #hosts: Map<string, readonly string[]>;

  /** `hosts`: names or addresses of further destinations. */
  constructor(hosts: readonly string[]) {
    this.#hosts = new Map(hosts.map((host) => [host, isIP(host) === 0 ? [] : [host]]));
  }

  /**
   * Prefixes of both families that are known without queries: the subnets of this server's interfaces, its name
   * servers, and the hosts.
   */
  known(): ReadonlySet<string> {
    const subnets = Object.values(networkInterfaces())
      .flat()
      .map((address) => address?.cidr ?? "");
    const addresses = [
      ...RESOLVER_FILES.flatMap((file) => nameServers(textOf(file))),
      ...[...this.#hosts.values()].flat(),
    ];
    const prefixes = [...subnets, ...addresses.map((address) => `${address}/${address.includes(":") ? 128 : 32}`)];
    return new Set([...NEVER_OUTSIDE, ...prefixes.map(networkOf).filter((network) => network !== null)]);
  }

  /** Like `known`, after looking up the names of the hosts. */
  async find(): Promise<ReadonlySet<string>> {
    await Promise.all([...this.#hosts.keys()].map((host) => this.#resolve(host)));
    return this.known();
  }

  async #resolve(host: string): Promise<void> {
    const found = await lookup(host, { all: true }).catch(() => []);
    const addresses = found.map(({ address }) => address);
    if (addresses.length > 0) this.#hosts.set(host, addresses);
  }
}

function textOf(file: string): string {
  return orNull(() => readFileSync(file, "utf8")) ?? ""; // not every system has it
}

/** Addresses of the name servers in a resolv.conf(5). */
export function nameServers(text: string): readonly string[] {
  return [...text.matchAll(/^\s*nameserver\s+([0-9a-fA-F.:]+)/gm)].map(([, address]) => address!); // the group matched
}

/**
 * Prefix that an address belongs to: "10.9.0.0/24" for "10.9.0.2/24". Null: `text` is no address with a prefix length.
 */
export function networkOf(text: string): string | null {
  const [address = "", length = ""] = text.split("/");
  const words = addressWords(address);
  if (words === null || !/^\d+$/.test(length)) return null;
  const isIpv4 = isIpv4Words(words[0]!, words[1]!, words[2]!); // four words
  const bits = Number(length) + (isIpv4 ? 96 : 0);
  const [a, b, c, d] = Array.from(words, (word, at) => {
    const kept = Math.min(Math.max(bits - at * 32, 0), 32);
    return kept === 0 ? 0 : word & (-1 << (32 - kept));
  }) as [number, number, number, number];
  return `${formatWords(a, b, c, d)}/${length}`;
}
