/**
 * For networks without a BGP router: one MUX answers ARP and neighbour discovery for each VIP. The MUXes that hold a
 * lease of the Managers and hear from each other divide the VIPs among themselves by a hash (vip-owners.ts).
 *
 *     mux-1   answers for A, B      killed
 *     mux-2   answers for C, D      hears nothing for 1.25 s, takes over A, and tells all machines of the network
 *     mux-3   answers for E, F      likewise B
 *
 * All MUXes forward packets to any VIP, and select the same DIPs. So it does no harm if two of them answer for a VIP
 * for a moment, and open connections go on. But a machine may then remember the MUX that is not the owner, and would
 * lose the VIP with it. Each MUX therefore tells the network all its VIPs whenever another MUX comes or goes.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import { AddressConflicts } from "./address-conflicts.js";
import type { RouteAnnouncer, RouterSessionStatus, SelfTest } from "./route-announcer.js";
import { vipsOf } from "./vip-owners.js";

/** Silence in ms after which the others take over a MUX's VIPs: two of its messages are missing (peer-channel.ts). */
export const SILENCE_MS = 1_250;
/** Time in ms in which a MUX that has just started hears from all others. It answers for no VIP before. */
const LISTEN_MS = 600;
/** Time in ms for which a MUX still answers for a VIP that another one takes over. */
const OVERLAP_MS = 2_000;
/** Times in ms after taking over a VIP at which all machines are told, because a message can be lost. */
const TELL_AT_MS = [0, 250, 1_000, 4_000] as const;
const RETRY_MS = 1_000;

/** Answers neighbours for addresses, see lib/linux/network/address-responder.ts. */
export interface NeighbourResponder {
  answerFor(addresses: readonly IpAddress[]): void;
  announce(addresses: readonly IpAddress[]): void;
  othersWith(addresses: readonly IpAddress[]): Promise<ReadonlyMap<IpAddress, string>>;
  close(): void;
}

export interface Layer2AnnouncerOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly name: string;
  /** Throws if the system refuses. */
  readonly openResponder: () => NeighbourResponder;
  /** Names of the other MUXes that have said within `SILENCE_MS` that they announce. */
  readonly others: () => readonly string[];
  readonly selfTest: SelfTest;
  /** Called before packets for these VIPs can arrive. */
  readonly willAnnounce: (vips: readonly IpAddress[]) => void;
}

export class Layer2Announcer implements RouteAnnouncer {
  /** The others notice at once that this MUX drains, and the network learns of their take-over within a second. */
  readonly drainMs = 1_000;
  readonly sessions: readonly RouterSessionStatus[] = [];
  readonly #options: Layer2AnnouncerOptions;
  #responder: NeighbourResponder | null = null;
  #conflicts: AddressConflicts | null = null;
  #retry: Timer | null = null;
  /** Time in ms from which this MUX answers for VIPs; null: it does not announce. */
  #readyAtMs: number | null = null;
  /** VIPs and MUXes of which `announced` is the result. */
  #from: { readonly vips: readonly IpAddress[]; readonly others: string } = { vips: [], others: "" };
  /** VIPs that another MUX takes over, with the time in ms at which this one stops answering. */
  readonly #leaving = new Map<IpAddress, number>();
  readonly #telling = new Set<Timer>();
  announced: readonly IpAddress[] = [];
  problem: string | null = "this MUX does not answer ARP yet";

  constructor(options: Layer2AnnouncerOptions) {
    this.#options = options;
  }

  get doubts(): Readonly<Record<string, string>> {
    return this.#conflicts?.doubts ?? {};
  }

  get warnings(): readonly string[] {
    return this.#conflicts?.warnings ?? [];
  }

  start(): void {
    const { clock, log, openResponder } = this.#options;
    try {
      const responder = openResponder();
      this.#responder = responder;
      this.#conflicts = new AddressConflicts({ clock, log, othersWith: (vips) => responder.othersWith(vips) });
      this.problem = null;
    } catch (caught) {
      const problem = caught instanceof Error ? caught.message : String(caught);
      if (problem !== this.problem) log.error("cannot answer ARP and neighbour discovery", { problem });
      this.problem = problem;
      this.#retry = clock.setTimer(RETRY_MS, () => this.start());
    }
  }

  /** The manager client calls this with every pulse, so that changes among the MUXes are noticed. */
  announce(vips: readonly IpAddress[]): void {
    const { clock, name, others, selfTest, willAnnounce } = this.#options;
    if (this.#responder === null) return;
    if (!selfTest()) {
      this.withdraw();
      return;
    }
    const nowMs = clock.nowMs();
    if (this.#readyAtMs === null) willAnnounce(vips);
    this.#readyAtMs ??= nowMs + LISTEN_MS;
    if (nowMs < this.#readyAtMs) return;
    const muxes = others();
    const known = [...muxes].sort().join();
    if (known !== this.#from.others || !isSameList(vips, this.#from.vips)) {
      willAnnounce(vips);
      const gained = this.#own(vipsOf(name, vips, [name, ...muxes]), new Set(vips), nowMs);
      this.#tell(known === this.#from.others ? gained : this.announced);
      this.#from = { vips: [...vips], others: known };
    } else if (this.#leaving.size > 0) this.#forgetLeft(nowMs);
  }

  withdraw(): void {
    if (this.#readyAtMs === null) return;
    this.#readyAtMs = null;
    this.#from = { vips: [], others: "" };
    this.#leaving.clear();
    this.announced = [];
    this.#responder?.answerFor([]);
    this.#conflicts?.watch([]);
    this.#stopTelling();
  }

  drain(): void {
    this.withdraw();
  }

  stop(): void {
    this.withdraw();
    this.#retry?.cancel();
    this.#responder?.close();
    this.#responder = null;
  }

  /** Returns the VIPs that this MUX did not have before. */
  #own(vips: readonly IpAddress[], existing: ReadonlySet<IpAddress>, nowMs: number): readonly IpAddress[] {
    const before = new Set(this.announced);
    const now = new Set(vips);
    for (const vip of this.announced)
      if (!now.has(vip) && existing.has(vip)) this.#leaving.set(vip, nowMs + OVERLAP_MS);
    for (const vip of this.#leaving.keys()) if (now.has(vip) || !existing.has(vip)) this.#leaving.delete(vip);
    this.announced = vips;
    this.#responder?.answerFor([...vips, ...this.#leaving.keys()]);
    const gained = vips.filter((vip) => !before.has(vip));
    if (gained.length > 0) this.#options.log.info("answering for VIPs", { gained: gained.length, all: vips.length });
    this.#conflicts?.watch(vips);
    return gained;
  }

  #forgetLeft(nowMs: number): void {
    const count = this.#leaving.size;
    for (const [vip, untilMs] of this.#leaving) if (nowMs >= untilMs) this.#leaving.delete(vip);
    if (this.#leaving.size < count) this.#responder?.answerFor([...this.announced, ...this.#leaving.keys()]);
  }

  #tell(vips: readonly IpAddress[]): void {
    for (const delayMs of vips.length > 0 ? TELL_AT_MS : []) {
      const timer = this.#options.clock.setTimer(delayMs, () => {
        this.#telling.delete(timer);
        const own = new Set(this.announced);
        this.#responder?.announce(vips.filter((vip) => own.has(vip)));
      });
      this.#telling.add(timer);
    }
  }

  #stopTelling(): void {
    for (const timer of this.#telling) timer.cancel();
    this.#telling.clear();
  }
}

const isSameList = (a: readonly IpAddress[], b: readonly IpAddress[]): boolean =>
  a.length === b.length && a.every((vip, index) => vip === b[index]);
