/**
 * Protects open connections when an interface is recreated. Its programs vanish with it, and the new interface may
 * carry packets before the agent has attached them again. Segments then leave with their backend's own address. The
 * client has no connection with that address, and its reset would end the real connection.
 *
 * An nftables table outlives the interface. Its rules match the interface's name with any index except the one that has
 * the programs. They therefore act from the first packet on, however late the agent is, and match nothing otherwise.
 *
 *     uplink of a server that is a DIP or has routed backends   drops incoming resets; later (W3) of host-reply-paths.h
 *     veth, tap or bridge of backends                           drops their packets that the server would forward
 */
import { familyOf } from "../../lib/core/address.js";
import { nftString } from "../../lib/core/quoting.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";
import { type Chain, NftTable } from "../kernel/netfilter/nft-table.js";
import type { ServedInterface } from "./served-interfaces.js";

export const QUARANTINE_TABLE = "ananta_quarantine";
/**
 * Bounds in ms of the exponential backoff after a failed write. It starts short because outdated rules drop packets,
 * and grows because every write fails on a server without `nft`.
 */
const RETRY_MS = { min: 500, max: 30_000 };

/** Placeholder for an interface name that nftables cannot express. It matches no interface. */
const NO_INTERFACE = '"/"';

type Served = readonly Pick<ServedInterface, "name" | "index">[];

/** Returns the chains of the table; null: no table is needed. `served`: the interfaces that have their programs. */
function quarantineChains(uplink: string, dips: readonly DipConfig[], served: Served): readonly Chain[] | null {
  const cameByNew = (names: readonly string[]): string => {
    const indexes = served.filter(({ name }) => names.includes(name)).map(({ index }) => index);
    return `iifname ${setOf(names.map((name) => nftString(name) ?? NO_INTERFACE))} iif != ${setOf([0, ...indexes])}`;
  };
  const resets = dips.some(({ nic }) => nic === null) ? [`tcp flags rst ${cameByNew([uplink])} counter drop`] : [];
  const forwarded = Object.entries({ ipv4: "ip", ipv6: "ip6" }).flatMap(([family, header]) => {
    // On a bridge that is the uplink, backends have traffic of their own.
    const backends = dips.filter(({ nic, address }) => nic !== null && nic !== uplink && familyOf(address) === family);
    if (backends.length === 0) return [];
    const sources = setOf(backends.map(({ address }) => address));
    return [`${cameByNew(backends.flatMap(({ nic }) => nic ?? []))} ${header} saddr ${sources} counter drop`];
  });
  if (resets.length + forwarded.length === 0) return null;
  return [
    { name: "resets", hook: "type filter hook prerouting priority raw", rules: resets }, // before connection tracking
    { name: "forwarded", hook: "type filter hook forward priority filter", rules: forwarded },
  ];
}

const setOf = (members: readonly (string | number)[]): string => `{ ${[...new Set(members)].join(", ")} }`;

export class Quarantine {
  readonly #table = new NftTable(QUARANTINE_TABLE);
  readonly #clock: Clock;
  readonly #log: Log;
  #chains: readonly Chain[] | null = null;
  #failure: string | null = null;
  #retryAtMs = -Infinity;
  #pauseMs = 0;
  /** True after the first `keep`. From then on the rules must follow every interface, whatever fails elsewhere. */
  hasBegun = false;

  constructor(clock: Clock, log: Log) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Updates the rules, and restores them if other software flushed them. Call it every second, after attaching. */
  keep(uplink: string, dips: readonly DipConfig[], served: Served): void {
    this.hasBegun = true;
    this.#chains = quarantineChains(uplink, dips, served);
    this.#write();
  }

  /** Cancels a write in progress. The nftables table stays in the kernel. */
  stop(): void {
    this.#table.stop();
  }

  #write(): void {
    const chains = this.#chains;
    if (this.#table.isWriting || this.#clock.nowMs() < this.#retryAtMs || this.#table.has(chains)) return;
    this.#table.write(chains, (failure) => {
      if (failure !== null && failure !== this.#failure)
        this.#log.warn("connections may not survive an interface that is made again", { problem: failure });
      this.#failure = failure;
      this.#pauseMs = failure === null ? 0 : Math.min(RETRY_MS.max, Math.max(RETRY_MS.min, 2 * this.#pauseMs));
      if (failure !== null) this.#retryAtMs = this.#clock.nowMs() + this.#pauseMs;
      else if (chains !== this.#chains) this.#write();
    });
  }
}
