/**
 * Protects open connections from kube-proxy while the MUX of a node is dead.
 *
 * Until another MUX has taken over, the router sends the packets of a VIP to this node, and they reach its kernel.
 * kube-proxy has rules for the VIP, and would pass a packet from the middle of a connection to some pod, which answers
 * with a reset. A table of nftables drops such packets, so the client repeats them. It outlives the MUX and its pod
 * (docs/internals/decisions/0119-guard-against-kube-proxy.md).
 */
import { execFile } from "node:child_process";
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

const to = (prefix: string): string => `ct original ${prefix.includes(":") ? "ip6" : "ip"} daddr ${prefix}`;

/**
 * Guards packets from the uplink, and those to any subnet of the node, where further interfaces have their VIPs.
 * Connections to the node's own addresses are left alone.
 */
export function writeGuard(uplink: string, own: readonly string[]): Promise<unknown> {
  const chain = `${TABLE} strays`;
  const subnets = Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ internal, address }) => !internal && !address.startsWith("fe80:"))
    .flatMap(({ address, cidr }) =>
      cidr === null || cidr === hostPrefix(address as IpAddress) ? [] : { address, cidr },
    );
  const exempt = new Set([...own, ...subnets.map(({ address }) => address)]);
  const quoted = nftString(uplink);
  const guarded = [...(quoted === null ? [] : [`iifname ${quoted}`]), ...subnets.map(({ cidr }) => to(cidr))];
  const rules = [
    "ct state established,related accept",
    ...[...exempt].map((address) => `${to(address)} accept`),
    ...guarded.map((match) => `${match} ct state new ct status dnat tcp flags & syn == 0 drop`),
  ];
  return nft(
    `add table ${TABLE}`,
    `add chain ${chain} { type filter hook prerouting priority filter; }`,
    `flush table ${TABLE}`,
    ...rules.map((rule) => `add rule ${chain} ${rule}`),
  );
}

/** Keeps the table until the signal. */
export async function guardMux(env: ControllerEnv, uplink: string, own: readonly string[], signal: AbortSignal) {
  while (!signal.aborted) {
    await persist(env, signal, "cannot guard the connections of the MUX", () => writeGuard(uplink, own));
    await pause(env.clock, REWRITE_MS, signal);
  }
}

export const removeGuard = (): Promise<unknown> => nft(`add table ${TABLE}`, `delete table ${TABLE}`);
