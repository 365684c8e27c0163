/**
 * Keeps the rules by which the kernel recognizes a backend's own traffic: that of this server itself, or of backends on
 * a bridge. The rules change with the tables, and with the addresses of subnets, name servers and Managers.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { ReplyPathPrograms } from "../kernel/host-reply-paths.js";
import type { OwnDestinations } from "../kernel/network/local-destinations.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";
import { localRules } from "./local-rules.js";

/**
 * Interval in ms at which subnets, name servers and the Managers' addresses are read again. They change rarely:
 * DHCP leases last for hours, and the Managers' DNS names are changed by hand.
 */
const LOOK_AGAIN_MS = 10_000;

export interface RuleReconcilerOptions {
  readonly clock: Clock;
  readonly programs: Pick<ReplyPathPrograms, "setRules">;
  /** Destinations that the backends always reach with their own address. */
  readonly destinations: Pick<OwnDestinations, "find" | "known">;
}

export class RuleReconciler {
  readonly #programs: Pick<ReplyPathPrograms, "setRules">;
  readonly #clock: Clock;
  readonly #destinations: Pick<OwnDestinations, "find" | "known">;
  /** The backends, as "tenant/address". */
  #own: ReadonlySet<string> = new Set();
  #routed: ReadonlySet<IpAddress> = new Set();
  #inside: ReadonlySet<string>;
  #items: readonly HostItem[] = [];
  #timer: Timer | null = null;
  #isStopped = false;

  constructor({ clock, programs, destinations }: RuleReconcilerOptions) {
    this.#clock = clock;
    this.#programs = programs;
    this.#destinations = destinations;
    this.#inside = destinations.known();
  }

  /** Reads the destinations now and then repeatedly, and applies their changes. */
  async start(): Promise<void> {
    this.#inside = await this.#destinations.find();
    if (this.#isStopped) return;
    this.#apply();
    this.#timer = this.#clock.setTimer(LOOK_AGAIN_MS, () => void this.start());
  }

  /** Sets the backends whose flows to the outside get outbound NAT, if the tables say so. */
  setDips(dips: readonly DipConfig[]): void {
    this.#own = new Set(dips.map(({ tenant, address }) => `${tenant}/${address}`));
    this.#routed = new Set(dips.filter(({ routed }) => routed === true).map(({ address }) => address));
    this.#apply();
  }

  setItems(items: Iterable<HostItem>): void {
    this.#items = [...items];
    this.#apply();
  }

  /** Reads the server's subnets again. */
  subnetsChanged(): void {
    this.#inside = this.#destinations.known();
    this.#apply();
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /**
   * Writes the rules to the kernel, but only once the Managers have sent items: until then, an earlier agent's rules
   * may be more complete.
   */
  #apply(): void {
    if (this.#items.length === 0 || this.#isStopped) return;
    this.#programs.setRules(localRules(this.#items, this.#own, this.#inside, this.#routed));
  }
}
