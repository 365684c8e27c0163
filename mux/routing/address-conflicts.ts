/**
 * Detects VIPs for which another device on the local network answers ARP or neighbour discovery, too. The MUX only
 * reports a conflict: if it stopped answering, any device could switch a VIP off.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";

/** Delay in ms before a new or conflicting VIP is probed. It exceeds the overlap of two MUXes in a hand-over. */
const SOON_MS = 3_000;
const ROUND_MS = 60_000;
/** Maximum number of VIPs in a round. Each costs two broadcasts. */
const ROUND_VIPS_MAX = 256;
const WARNINGS_MAX = 5;
const DOUBTS_MAX = 64;

export interface AddressConflictsOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** Probes the addresses. Resolves with those that other devices answer for, and their MAC addresses. */
  readonly othersWith: (addresses: readonly IpAddress[]) => Promise<ReadonlyMap<IpAddress, string>>;
  /** Called with VIPs whose conflict has ended. Neighbours may still have the other device's MAC address cached. */
  readonly ended: (vips: readonly IpAddress[]) => void;
}

export class AddressConflicts {
  readonly #options: AddressConflictsOptions;
  /** The VIPs of this MUX, in the order in which they are probed. */
  #queue: readonly IpAddress[] = [];
  /** VIPs that have not been probed yet, the newest first. */
  #unasked: readonly IpAddress[] = [];
  /** VIPs for which another device answered in the last round, with its MAC address. */
  #suspected: ReadonlyMap<IpAddress, string> = new Map();
  /** VIPs for which the same device answered in both of the last two rounds. */
  #confirmed: ReadonlyMap<IpAddress, string> = new Map();
  #next: { readonly timer: Timer; readonly atMs: number } | null = null;

  constructor(options: AddressConflictsOptions) {
    this.#options = options;
  }

  get warnings(): readonly string[] {
    return [...this.#confirmed]
      .slice(0, WARNINGS_MAX)
      .map(([vip, mac]) => `the device ${mac} answers for the VIP ${vip}, too; give one of them another address`);
  }

  /** VIPs that are unprobed or in conflict, with the other device's MAC address; "": no conflict is confirmed yet. */
  get doubts(): Readonly<Record<string, string>> {
    const vips = [...this.#suspected.keys(), ...this.#unasked.slice(0, DOUBTS_MAX)].slice(0, DOUBTS_MAX);
    return Object.fromEntries(vips.map((vip) => [vip, this.#confirmed.get(vip) ?? ""]));
  }

  /** Watches exactly these VIPs from now on. Without any, no timer remains. */
  watch(vips: readonly IpAddress[]): void {
    const [before, now] = [new Set(this.#queue), new Set(vips)];
    const gained = vips.filter((vip) => !before.has(vip));
    this.#queue = [...gained, ...this.#queue.filter((vip) => now.has(vip))];
    this.#unasked = [...gained, ...this.#unasked.filter((vip) => now.has(vip))];
    this.#suspected = new Map([...this.#suspected].filter(([vip]) => now.has(vip)));
    this.#confirmed = new Map([...this.#confirmed].filter(([vip]) => now.has(vip)));
    if (vips.length === 0) this.#cancel();
    else if (gained.length > 0) this.#askWithin(SOON_MS);
  }

  #cancel(): void {
    this.#next?.timer.cancel();
    this.#next = null;
  }

  #askWithin(delayMs: number): void {
    const { clock } = this.#options;
    const atMs = clock.nowMs() + delayMs;
    if (this.#next !== null && this.#next.atMs <= atMs) return;
    this.#cancel();
    this.#next = { atMs, timer: clock.setTimer(delayMs, () => void this.#ask()) };
  }

  async #ask(): Promise<void> {
    const { log, othersWith, ended } = this.#options;
    this.#next = null;
    const asked = new Set([...this.#suspected.keys(), ...this.#queue].slice(0, ROUND_VIPS_MAX));
    this.#queue = [...this.#queue.filter((vip) => !asked.has(vip)), ...asked];
    const answers = await othersWith([...asked]);
    const own = new Set(this.#queue);
    const found = [...answers].filter(([vip]) => own.has(vip));
    const confirmed = found.filter(([vip, mac]) => this.#suspected.get(vip) === mac);
    for (const [vip, mac] of confirmed)
      if (!this.#confirmed.has(vip)) log.warn("another device answers for a VIP", { vip, mac });
    ended([...this.#suspected.keys()].filter((vip) => !answers.has(vip)));
    this.#unasked = this.#unasked.filter((vip) => !asked.has(vip));
    this.#suspected = new Map(found);
    this.#confirmed = new Map(confirmed);
    if (own.size > 0) this.#askWithin(found.length > 0 ? SOON_MS : ROUND_MS);
  }
}
