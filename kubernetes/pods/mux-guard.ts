/**
 * Protects open connections from kube-proxy while the MUX of a node is dead.
 *
 * Until another MUX has taken over, the router sends the packets of a VIP to this node, and they reach its kernel.
 * kube-proxy has rules for the VIP, and would pass a packet from the middle of a connection to some pod, which answers
 * with a reset. With IPVS the VIP is an address of the node, whose kernel does the same. A table of nftables drops such
 * packets, so the client retransmits them. The table outlives the MUX and its pod
 * (docs/internals/decisions/0119-guard-against-kube-proxy.md).
 */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { promisify } from "node:util";
import type { IpAddress } from "../../lib/core/brands.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import { nftString } from "../../lib/core/quoting.js";
import { type ControllerEnv, pause, persist } from "../pause.js";

const TABLE = "inet ananta_mux";
/** Time in ms after which the table is written again, because a firewall's reload removes all tables. */
const REWRITE_MS = 30_000;

const nft = (...commands: readonly string[]): Promise<unknown> => promisify(execFile)("nft", [commands.join("\n")]);

const to = (prefix: string): string => `${prefix.includes(":") ? "ip6" : "ip"} daddr ${prefix}`;

/** kube-proxy leaves this interface down, so its addresses are not among those of `networkInterfaces`. */
const hasIpvs = (): boolean => /^ *kube-ipvs0:/m.test(readFileSync("/proc/thread-self/net/dev", "latin1"));

/**
 * Writes the table. It filters packets from the uplink, and packets to any subnet of the node, where the VIPs of
 * further interfaces are. Connections to the node's own addresses are exempt.
 */
export function writeGuard(uplink: string, own: readonly string[]): Promise<unknown> {
  const addresses = Object.values(networkInterfaces()).flatMap((ofInterface) => ofInterface ?? []);
  const subnets = addresses
    .filter(({ internal, address }) => !internal && !address.startsWith("fe80:"))
    .flatMap(({ address, cidr }) =>
      cidr === null || cidr === hostPrefix(address as IpAddress) ? [] : { address, cidr },
    );
  const quoted = nftString(uplink);
  const rules = (exempt: readonly { address: string }[], match: typeof to, condition: string): readonly string[] => [
    "ct state established,related accept",
    ...[...new Set([...own, ...exempt.map(({ address }) => address)])].map((address) => `${match(address)} accept`),
    ...[...(quoted === null ? [] : [`iifname ${quoted}`]), ...subnets.map(({ cidr }) => match(cidr))].map(
      (guarded) => `${guarded} ${condition} tcp flags & syn == 0 drop`,
    ),
  ];
  const chain = (name: string, hook: string, lines: readonly string[]): readonly string[] => [
    `add chain ${TABLE} ${name} { type filter hook ${hook} priority filter; }`,
    ...lines.map((line) => `add rule ${TABLE} ${name} ${line}`),
  ];
  const translated = rules(subnets, (prefix) => `ct original ${to(prefix)}`, "ct state new ct status dnat");
  return nft(
    `add table ${TABLE}`,
    `flush table ${TABLE}`,
    ...chain("strays", "prerouting", translated),
    ...(hasIpvs() ? chain("ipvs_strays", "input", rules(addresses, to, "ct state new,invalid")) : []),
  );
}

/** Rewrites the table periodically until the signal aborts. */
export async function guardMux(env: ControllerEnv, uplink: string, own: readonly string[], signal: AbortSignal) {
  while (!signal.aborted) {
    await persist(env, signal, "cannot guard the connections of the MUX", () => writeGuard(uplink, own));
    await pause(env.clock, REWRITE_MS, signal);
  }
}

export const removeGuard = (): Promise<unknown> => nft(`add table ${TABLE}`, `delete table ${TABLE}`);
