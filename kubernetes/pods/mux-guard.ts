/**
 * Protects open connections from kube-proxy while the MUX of a node is dead.
 *
 * Until another MUX has taken over, the router sends the packets of a VIP to this node, and they reach its kernel.
 * kube-proxy has rules for the VIP, and would pass a packet from the middle of a connection to some pod, which answers
 * with a reset. A table of nftables drops such packets, so the client repeats them. It outlives the MUX and its pod
 * (docs/decisions/0119-guard-against-kube-proxy.md).
 */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { type ControllerEnv, pause, persist } from "../pause.js";

const TABLE = "inet ananta_mux";
/** Time in ms after which the table is written again, because a firewall's reload removes all tables. */
const REWRITE_MS = 30_000;

const nft = (...commands: readonly string[]): Promise<unknown> => promisify(execFile)("nft", [commands.join("\n")]);

/** Keeps the table until the signal. Connections to `own`, the node's addresses, are left alone. */
export async function guardMux(env: ControllerEnv, uplink: string, own: readonly string[], signal: AbortSignal) {
  const chain = `${TABLE} strays`;
  const rules = [
    `iifname != "${uplink}" accept`,
    ...own.map((address) => `ct original ${address.includes(":") ? "ip6" : "ip"} daddr ${address} accept`),
    "ct state new ct status dnat tcp flags & syn == 0 drop",
  ];
  while (!signal.aborted) {
    await persist(env, signal, "cannot guard the connections of the MUX", () =>
      nft(
        `add table ${TABLE}`,
        `add chain ${chain} { type filter hook prerouting priority filter; }`,
        `flush table ${TABLE}`,
        ...rules.map((rule) => `add rule ${chain} ${rule}`),
      ),
    );
    await pause(env.clock, REWRITE_MS, signal);
  }
}

export const removeGuard = (): Promise<unknown> => nft(`add table ${TABLE}`, `delete table ${TABLE}`);
