/**
 * A MUX that follows the addresses of its server. Managers, hosts, peers and routers identify a MUX by its addresses,
 * so a new address, or a new default router as BGP neighbour, makes it a new member. This class then replaces the
 * running MUX within the process. The old MUX forwards until the new one has loaded its programs.
 *
 * An address or router stays in use while it is valid, and after that until the interface has a replacement: an
 * interface that is being reconfigured usually gets its old values back.
 */
import { isDeepStrictEqual } from "node:util";
import type { IpAddress } from "../lib/core/brands.js";
import { AnantaError } from "../lib/core/errors.js";
import type { HostNetwork } from "../lib/linux/network/host-network.js";
import { ELSEWHERE, type NetworkView } from "../lib/linux/network/network-view.js";
import type { Env, Timer } from "../lib/runtime/env.js";
import type { MuxConfig } from "./config.js";
import type { MuxDataplane } from "./dataplane/mux-dataplane.js";
import type { Mux, MuxStatus, ReplaceableMux } from "./mux.js";

/** Debounce time in ms after a network change, because one change consists of several events. */
const SETTLE_MS = 100;
/** Time in ms to wait for a new IPv6 address when the old one is gone. IPv4 and IPv6 usually change together. */
const PAIR_MS = 600;

export interface Renewal {
  readonly first: ReplaceableMux;
  /** Returns the configuration that a start would get now. Throws an `AnantaError` if it would be refused. */
  readonly resolve: () => MuxConfig;
  readonly network: Pick<HostNetwork, "view" | "watch">;
}

export class RenewingMux implements Mux {
  readonly #env: Pick<Env, "clock" | "log">;
  readonly #renewal: Omit<Renewal, "first">;
  #config: MuxConfig;
  #mux: ReplaceableMux;
  #timer: Timer | null = null;
  /** Time in ms until which a new configuration that lacks IPv6 is postponed; null: none is postponed. */
  #pairUntilMs: number | null = null;
  #unwatch: (() => void) | null = null;

  constructor(env: Pick<Env, "clock" | "log">, config: MuxConfig, { first, ...renewal }: Renewal) {
    this.#env = env;
    this.#renewal = renewal;
    this.#config = config;
    this.#mux = first;
  }

  get dataplane(): MuxDataplane {
    return this.#mux.dataplane;
  }

  async start(): Promise<void> {
    await this.#mux.start();
    this.#unwatch = this.#renewal.network.watch(() => this.#lookSoon());
    this.#lookSoon();
  }

  stop(): Promise<void> {
    this.#unwatch?.();
    this.#timer?.cancel();
    return this.#mux.stop();
  }

  status(): MuxStatus {
    return this.#mux.status();
  }

  #lookSoon(): void {
    this.#timer ??= this.#env.clock.setTimer(SETTLE_MS, () => {
      this.#timer = null;
      this.#look();
    });
  }

  /** Replaces the MUX if its addresses have changed. If the new MUX cannot start, the process ends. */
  #look(): void {
    const config = hasSuccessor(this.#config, this.#renewal.network.view) ? this.#resolve() : null;
    if (config === null || isDeepStrictEqual(identityOf(config), identityOf(this.#config))) {
      this.#pairUntilMs = null;
      return;
    }
    const nowMs = this.#env.clock.nowMs();
    this.#pairUntilMs ??= nowMs + PAIR_MS;
    const losesIpv6 = config.addressIpv6 === null && this.#config.addressIpv6 !== null;
    if (losesIpv6 && nowMs < this.#pairUntilMs) {
      this.#lookSoon();
      return;
    }
    this.#pairUntilMs = null;
    this.#env.log.warn("the server's addresses or router have changed; the MUX begins again", {
      from: identityOf(this.#config).join(" "),
      to: identityOf(config).join(" "),
    });
    const successor = this.#mux.successor(config);
    this.#mux.abandon();
    this.#config = config;
    this.#mux = successor;
    void successor.start();
  }

  #resolve(): MuxConfig | null {
    try {
      return this.#renewal.resolve();
    } catch (caught) {
      if (caught instanceof AnantaError) return null; // the change is not complete yet
      throw caught;
    }
  }
}

/** Returns the MUX's own addresses and those of its BGP neighbours. */
const identityOf = ({ address, addressIpv6, io, routes }: MuxConfig): readonly IpAddress[] =>
  [
    ...new Set([address, addressIpv6, ...(io.kind === "xdp" ? [io.ownAddress, io.ownAddressIpv6] : [])]),
    ...(routes.kind === "bgp" ? routes.routers.map((router) => router.address) : []),
  ].filter((each) => each !== null);

/** True if the interface has a replacement for an address or router of the MUX, or a new address family. */
function hasSuccessor({ io, routes }: MuxConfig, view: NetworkView): boolean {
  if (io.kind !== "xdp") return false;
  const facts = view.facts(view.linkNamed(io.interface)?.index ?? 0);
  if (facts === null) return false;
  const hops = view.route({ destination: ELSEWHERE.ipv4, link: facts.link.index })?.hops ?? [];
  const routers = hops.flatMap(({ gateway }) => gateway ?? []);
  const isReplaced = (used: IpAddress | null, present: readonly IpAddress[]): boolean =>
    present.length > 0 && (used === null || !present.includes(used));
  const followsRouter = io.fixed?.router === undefined && routes.kind === "bgp";
  return (
    isReplaced(io.ownAddress, facts.ipv4) ||
    isReplaced(io.ownAddressIpv6, facts.ipv6) ||
    (followsRouter && routes.routers.some(({ address }) => address === io.router) && isReplaced(io.router, routers))
  );
}
