/**
 * Announces each VIP of a MUX on real interfaces as its placement says. A fault of an additional interface, or of the
 * routers of one address pool, is reported for the affected VIPs only: the MUX stays ready.
 *
 *     VIPs -> plan -+-> layer 2, at each interface -> onMove
 *                   +-> the announcer of `routes`: BGP, kernel routes, or static ones
 *                   '-> eBPF programs on additional interfaces
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { type AddressFault, ALL_ROUTED, REPORTED_MAX } from "../../lib/dataplane/placement.js";
import type { WatchedItems } from "../control/watched-items.js";
import type { CutOff } from "../dataplane/effective-pools.js";
import type { HeardPeer } from "../peers/peer-channel.js";
import { type HeldAddress, Layer2Announcer, type Layer2AnnouncerOptions } from "./layer2-announcer.js";
import type { MoveCommand } from "./move-command.js";
import type { RouteAnnouncer, RouterSessionStatus, SelfTest } from "./route-announcer.js";
import { UnservedVips } from "./unserved-vips.js";
import { type PlanSettings, planVips, type VipPlan } from "./vip-plan.js";

/** Drain time in ms on layer 2. Peers notice a drain at once, and announce their take-over within a second. */
const LAYER2_DRAIN_MS = 1_000;
const HELD_MAX = 1_024;

/** Parts of the MUX that the announcer uses. */
export interface NetworkHooks {
  readonly selfTest: SelfTest;
  readonly watched: Pick<WatchedItems, "vips" | "rules" | "natVips">;
  /** The other MUXes whose status arrived within `SILENCE_MS`. */
  readonly peers: () => readonly HeardPeer[];
  /** Number of other MUXes that may be running. */
  readonly peerCount: () => number;
  readonly cutOff: () => CutOff;
  /** False while the MUX announces only in place of its previous process. Its view may then be outdated. */
  readonly hasJoined: () => boolean;
  readonly io: {
    take(vips: readonly IpAddress[]): void;
    /** Sets whether the eBPF programs keep forwarding if this process is killed. */
    outlive(isOn: boolean): void;
    /** Receives packets on these interfaces besides the uplink. `vips`: the VIPs whose clients are behind them. */
    useInterfaces(names: readonly string[], vips: readonly IpAddress[]): void;
    /** For each interface given to `useInterfaces` that cannot be used, the reason. */
    readonly interfaceProblems: ReadonlyMap<string, string>;
  };
}

export interface NetworkAnnouncerOptions extends NetworkHooks, PlanSettings, Omit<Layer2AnnouncerOptions, "moved"> {
  /** Announcer of the VIPs that are not on layer 2. Null with `routes.kind: layer2`. */
  readonly routed: RouteAnnouncer | null;
  readonly onMove: Pick<MoveCommand, "moved" | "warnings" | "stop"> | null;
}

const faultsOf = (causes: ReadonlyMap<IpAddress, AddressFault["cause"]>): AddressFault[] =>
  [...causes].slice(0, REPORTED_MAX.faults).map(([address, cause]) => ({ address, cause }));

export class NetworkAnnouncer implements RouteAnnouncer {
  readonly #options: NetworkAnnouncerOptions;
  readonly #layer2: Layer2Announcer;
  #vips: readonly IpAddress[] = [];
  #plan: VipPlan;
  readonly #unserved: UnservedVips;
  #isAnnouncing = false;

  constructor(options: NetworkAnnouncerOptions) {
    this.#options = options;
    this.#plan = planVips([], options);
    this.#unserved = new UnservedVips(options.watched);
    this.#layer2 = new Layer2Announcer({ ...options, moved: (move) => options.onMove?.moved(move) });
  }

  /** `vipBit`s of the VIPs that this MUX cannot serve, for its peers. */
  get unserved(): readonly number[] {
    return this.#unserved.bits;
  }

  get drainMs(): number {
    return Math.max(
      this.#options.routed?.drainMs ?? LAYER2_DRAIN_MS,
      this.#plan.layer2.length > 0 ? LAYER2_DRAIN_MS : 0,
    );
  }

  get announced(): readonly IpAddress[] {
    return [...(this.#options.routed?.announced ?? []), ...this.#layer2.held.keys()];
  }

  /** The announced VIPs that the uplink's routers should have routes to, for the path test. */
  get testable(): readonly IpAddress[] {
    const { elsewhere, policies } = this.#plan;
    return this.announced.filter((vip) => !elsewhere.has(vip) && !policies.get(vip)?.routers.length);
  }

  /** VIPs for which a failed path test is a fault of the VIP, not of the MUX. */
  get offSubnet(): ReadonlySet<IpAddress> {
    return this.#plan.offSubnet;
  }

  get sessions(): readonly RouterSessionStatus[] {
    return this.#options.routed?.sessions ?? [];
  }

  get problem(): string | null {
    const { routed, uplink } = this.#options;
    return routed?.problem ?? this.#layer2.refusals.get(uplink) ?? null;
  }

  get doubts(): Readonly<Record<string, string>> {
    return this.#layer2.doubts;
  }

  /** Faults that leave the MUX ready. */
  get warnings(): readonly string[] {
    const { io, uplink, onMove } = this.#options;
    const broken = [...new Map([...this.#layer2.refusals, ...io.interfaceProblems])].filter(
      ([name]) => name !== uplink,
    );
    return [
      ...broken.map(([name, problem]) => `it serves no VIP at ${name}: ${problem}`),
      ...this.#layer2.warnings,
      ...(onMove?.warnings ?? []),
    ];
  }

  /** The layer-2 VIPs that this MUX answers for, most recently acquired first. */
  get held(): HeldAddress[] {
    return [...this.#layer2.held.values()].slice(-HELD_MAX).reverse();
  }

  /** Returns the faults of single VIPs. `lost`: VIPs that fail the path test. */
  faults(lost: readonly IpAddress[]): AddressFault[] {
    const { elsewhere, policies, samples, offSubnet } = this.#plan;
    const { routed, selfTest } = this.#options;
    const { sessions } = this;
    const lacksSession = sessions.length > 0 && !sessions.some(({ isUp }) => isUp);
    const causes = new Map<IpAddress, AddressFault["cause"]>();
    if (lacksSession) for (const all of Object.values(ALL_ROUTED)) causes.set(all, "router");
    if (!this.#isAnnouncing) return faultsOf(causes);
    for (const [family, vip] of samples)
      if (routed?.isUnsent?.(vip) === true) causes.set(ALL_ROUTED[family], selfTest() ? "router" : "link");
    for (const vip of lost) if (offSubnet.has(vip)) causes.set(vip, "path");
    const broken = this.#broken;
    for (const [vip, at] of elsewhere) if (at.every((name) => broken.includes(name))) causes.set(vip, "link");
    const sent = new Set(policies.size > 0 ? routed?.announced : []);
    for (const [vip, { routers }] of policies) if (routers.length > 0 && !sent.has(vip)) causes.set(vip, "router");
    return faultsOf(causes);
  }

  start(): void {
    this.#options.routed?.start();
  }

  /** The manager client calls this with every tick, so that changes among the MUXes are noticed. */
  announce(vips: readonly IpAddress[]): void {
    const { clock, routed, selfTest, peers, peerCount, cutOff, hasJoined, onMove } = this.#options;
    if (vips !== this.#vips) this.#makePlan(vips);
    const plan = this.#plan;
    this.#isAnnouncing = true;
    routed?.announce(plan.routed, plan.policies);
    if (!selfTest()) {
      this.#layer2.withdraw();
      return;
    }
    this.#options.io.outlive(true);
    const hasLayer2 = plan.layer2.length + this.unserved.length > 0;
    if (hasLayer2) this.#unserved.update(plan.layer2, cutOff(), this.#broken, clock.nowMs());
    const heard = hasLayer2 ? peers() : [];
    const mute = heard.length < peerCount() ? this.#unserved.mute(clock.nowMs()) : [];
    // The peers may have removed this MUX. It leaves each VIP to any device that answers for it (layer2-interface.ts,
    // A1), except with `onMove`: the hosting provider's gateway may answer for all addresses.
    const defersToOthers = heard.length === 0 && peerCount() > 0 && !hasJoined() && onMove === null;
    const unserved = defersToOthers ? plan.layer2.map(({ bit }) => bit) : this.unserved;
    this.#layer2.announce({ vips: plan.layer2, peers: heard, unserved, mute });
  }

  /** See `Layer2Announcer.wasLate`. */
  wasLate(lateMs: number): void {
    this.#layer2.wasLate(lateMs);
  }

  standBy(vips: readonly IpAddress[]): void {
    const { watched, peers } = this.#options;
    const others = peers().flatMap(({ name, isAnnouncing }) => (isAnnouncing ? name : []));
    const own = new Set(vips);
    const kept = [...watched.vips()].flatMap(({ address, placement }) =>
      own.has(address) && placement?.places.every(({ mux }) => !others.includes(mux)) ? address : [],
    );
    // A MUX that has heard no announcing peer has just started. `Membership` decides when it counts as alone.
    if (kept.length === 0 || others.length === 0) this.withdraw();
    else this.announce(isEqual(kept, this.#vips) ? this.#vips : kept);
  }

  withdraw(): void {
    this.#isAnnouncing = false;
    this.#options.routed?.withdraw();
    this.#layer2.withdraw();
  }

  drain(): void {
    this.#isAnnouncing = false;
    this.#options.io.outlive(false);
    this.#options.routed?.drain();
    this.#layer2.withdraw();
  }

  stop(): void {
    this.#options.routed?.stop();
    this.#layer2.stop();
    this.#options.onMove?.stop();
  }

  get #broken(): readonly string[] {
    return [...this.#options.io.interfaceProblems.keys(), ...this.#layer2.refusals.keys()];
  }

  #makePlan(vips: readonly IpAddress[]): void {
    const { watched, io } = this.#options;
    const wanted = new Set(vips);
    const plan = planVips(
      [...watched.vips()].filter(({ address }) => wanted.has(address)),
      this.#options,
    );
    this.#vips = vips;
    this.#plan = plan;
    if (plan.layer2.length > 0) io.take(plan.layer2.map(({ address }) => address));
    io.useInterfaces(plan.interfaces, [...plan.elsewhere.keys()]);
  }
}
