/**
 * For networks without a BGP router: one MUX answers ARP and neighbour discovery for each VIP. The MUXes that hold a
 * lease of the Managers and exchange status messages divide the VIPs among themselves by a hash (vip-owners.ts).
 *
 *     mux-1   answers for A, B      killed
 *     mux-2   answers for C, D      gets no message from mux-1 for 1.25 s, takes over A, and sends gratuitous ARP
 *     mux-3   answers for E, F      likewise B
 *
 * All MUXes forward packets to any VIP, and select the same DIPs. So it does no harm if two of them answer for a VIP
 * for a moment, and open connections go on. But a neighbour may then cache the MUX that is not the owner, and would
 * lose the VIP if that MUX died. Each MUX therefore announces all its VIPs whenever another MUX joins or leaves.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { groupBy } from "../../lib/core/group-by.js";
import { listed } from "../../lib/core/listed.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { HeardPeer } from "../peers/peer-channel.js";
import { Layer2Interface, type NeighbourResponder } from "./layer2-interface.js";
import { type Candidate, type Layer2Vip, ownersOf } from "./vip-owners.js";

/** Silence in ms after which the others take over a MUX's VIPs: two of its messages are missing (peer-channel.ts). */
export const SILENCE_MS = 1_250;
/** Maximum time in ms from a MUX's last peer message to the start of a stall: message interval plus tick interval. */
const MESSAGE_MS = 700;
/** Time in ms in which a starting MUX receives the status of all peers. Until then it answers for no VIP. */
const LISTEN_MS = 600;
/** Delay in ms before unserved VIPs move. If the cause is a dead backend, all MUXes report it by then. */
const SETTLE_MS = 600;
const RETRY_MS = 1_000;

export interface HeldAddress {
  readonly address: IpAddress;
  readonly interface: string;
  /** Time at which this MUX acquired the address, in ms since 1970. */
  readonly sinceMs: number;
  readonly reason: string;
}

export interface Move extends Omit<HeldAddress, "sinceMs"> {
  readonly event: "acquired" | "released";
}

export interface Layer2AnnouncerOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly name: string;
  /** Opens the ARP and neighbour discovery responder of an interface. Throws on a system error. */
  readonly openResponder: (interfaceName: string) => NeighbourResponder;
  readonly moved: (move: Move) => void;
}

/** The inputs from which the owner of each VIP is computed. */
export interface Layer2Facts {
  /** Compared by identity: must be the same array while nothing changes. */
  readonly vips: readonly Layer2Vip[];
  /** The other MUXes whose status arrived within `SILENCE_MS`. */
  readonly peers: readonly HeardPeer[];
  /** `vipBit`s of the VIPs that this MUX cannot serve. */
  readonly unserved: readonly number[];
  /** VIPs that this MUX does not answer for even as their owner (unserved-vips.ts). */
  readonly mute: readonly IpAddress[];
}

interface Division extends Layer2Facts {
  readonly owners: ReadonlyMap<IpAddress, string>;
}

const membersOf = ({ peers }: Layer2Facts): readonly string[] =>
  peers.flatMap(({ name, isAnnouncing, hasReplaced }) => (isAnnouncing ? `${name} ${hasReplaced}` : [])).sort();

export class Layer2Announcer {
  /** The VIPs that this MUX answers for, in the order of acquisition. */
  readonly held = new Map<IpAddress, HeldAddress>();
  /** Reasons why neighbours cannot be answered, by interface. */
  readonly refusals = new Map<string, string>();
  readonly #options: Layer2AnnouncerOptions;
  readonly #interfaces = new Map<string, Layer2Interface>();
  /** For VIPs that this MUX owns but does not hold yet, the reason why it became their owner. */
  #reasons = new Map<IpAddress, string>();
  /** The latest assignment of VIPs to MUXes. Null: this MUX does not announce, or is still within `LISTEN_MS`. */
  #division: Division | null = null;
  /** Time in ms at which the owners are next computed, even if MUXes and VIPs stay the same. */
  #dueMs = Infinity;
  /** True from a stall of this process until the owners are next computed. */
  #wasLate = false;

  constructor(options: Layer2AnnouncerOptions) {
    this.#options = options;
  }

  /** See `doubted_vips` in `proto/ananta/v1/mux.proto`. */
  get doubts(): Readonly<Record<string, string>> {
    return Object.fromEntries(
      [...this.#interfaces.values()].flatMap(({ conflicts }) => Object.entries(conflicts.doubts)),
    );
  }

  get warnings(): readonly string[] {
    return [...this.#interfaces.values()].flatMap(({ conflicts }) => conflicts.warnings);
  }

  /** Updates the VIPs that this MUX answers for. Call it with every tick. */
  announce(facts: Layer2Facts): void {
    const nowMs = this.#options.clock.nowMs();
    const before = this.#division;
    if (before === null) this.#dueMs = Math.min(this.#dueMs, nowMs + LISTEN_MS);
    else if (facts.vips !== before.vips) this.#dueMs = nowMs;
    else if (
      !isEqual(facts.peers, before.peers) ||
      !isEqual(facts.unserved, before.unserved) ||
      !isEqual(facts.mute, before.mute)
    ) {
      const mustAgree = facts.peers.length > 0 && isEqual(membersOf(facts), membersOf(before));
      this.#dueMs = mustAgree ? Math.min(this.#dueMs, nowMs + SETTLE_MS) : nowMs;
    }
    if (nowMs >= this.#dueMs) {
      this.#divide(facts);
      this.#dueMs = this.refusals.size > 0 ? nowMs + RETRY_MS : Infinity;
    }
    for (const each of this.#interfaces.values()) each.tick();
  }

  /** Handles a stall of this process, during which the other MUXes may have taken over its VIPs. */
  wasLate(lateMs: number): void {
    if (lateMs < SILENCE_MS - MESSAGE_MS || !this.#division?.peers.length) return;
    this.#wasLate = true;
    this.#dueMs = 0;
  }

  withdraw(): void {
    this.#dueMs = Infinity;
    if (this.#division === null) return;
    this.#division = null;
    for (const each of this.#interfaces.values()) each.release();
    this.#noteMoves();
  }

  stop(): void {
    this.withdraw();
    this.#openOnly(new Set());
  }

  #divide(facts: Layer2Facts): void {
    const { name, moved } = this.#options;
    const before = this.#division;
    const peers = facts.peers.filter(({ isAnnouncing }) => isAnnouncing);
    const self = {
      name,
      unserved: new Set(facts.unserved),
      isLastResort: peers.some(({ hasReplaced }) => hasReplaced),
    };
    const others = peers.map((peer): Candidate => ({
      name: peer.name,
      unserved: new Set(peer.unserved),
      isLastResort: false,
    }));
    const owners = ownersOf(facts.vips, [self, ...others]);
    const coming = facts.vips.filter(({ address }) => owners.get(address) === name && !this.held.has(address));
    this.#reasons = new Map(
      coming.map((vip) => [
        vip.address,
        (self.unserved.has(vip.bit) && this.#reasons.get(vip.address)) || reasonFor(vip, name, before, facts),
      ]),
    );
    this.#division = { ...facts, owners };
    const byInterface = groupBy(facts.vips, (vip) => vip.interface);
    this.#openOnly(new Set(byInterface.keys()));
    const mute = new Set(facts.mute);
    const wasLate = this.#wasLate;
    this.#wasLate = false;
    const tellsAll = wasLate || before === null || !isEqual(membersOf(facts), membersOf(before));
    for (const [at, vips] of byInterface) {
      const share = { served: [] as IpAddress[], unserved: [] as IpAddress[], others: new Map<IpAddress, boolean>() };
      for (const { address, bit } of vips) {
        const canServe = !self.unserved.has(bit);
        if (owners.get(address) === name && !mute.has(address))
          (canServe ? share.served : share.unserved).push(address);
        else share.others.set(address, canServe && !self.isLastResort);
      }
      this.#interfaces.get(at)?.own(share, tellsAll);
    }
    const kept = [...this.held.values()];
    this.#noteMoves();
    // While a peer was out of contact, its `onMove` may have claimed these addresses at the hosting provider.
    const back = facts.peers.find((peer) => before?.peers.every((known) => known.name !== peer.name));
    if (back === undefined && !wasLate) return;
    const reason = back === undefined ? `it stays after a stall of ${name}` : `it stays, now that ${back.name} answers`;
    for (const held of kept) if (this.held.get(held.address) === held) moved({ ...held, event: "acquired", reason });
  }

  #openOnly(names: ReadonlySet<string>): void {
    const { log, openResponder } = this.#options;
    for (const name of [...this.#interfaces.keys(), ...this.refusals.keys()]) {
      if (names.has(name)) continue;
      this.#interfaces.get(name)?.close();
      this.#interfaces.delete(name);
      this.refusals.delete(name);
    }
    for (const name of names) {
      if (this.#interfaces.has(name)) continue;
      try {
        this.#interfaces.set(name, new Layer2Interface(this.#options, openResponder(name), () => this.#noteMoves()));
        this.refusals.delete(name);
      } catch (caught) {
        const problem = caught instanceof Error ? caught.message : String(caught);
        if (problem !== this.refusals.get(name))
          log.error("cannot answer ARP and neighbour discovery", { interface: name, problem });
        this.refusals.set(name, problem);
      }
    }
  }

  /** Makes `held` agree with the interfaces, and reports the differences. */
  #noteMoves(): void {
    const { clock, log, name, moved } = this.#options;
    const now = new Map(
      [...this.#interfaces].flatMap(([at, { held }]) => held.map((address) => [address, at] as const)),
    );
    const moves: Move[] = [];
    for (const held of this.held.values()) {
      const { address } = held;
      if (now.get(address) === held.interface) continue;
      this.held.delete(address);
      const owner = this.#division?.owners.get(address);
      if (now.has(address)) this.#reasons.set(address, `it moved from ${held.interface}`);
      else if (owner === undefined)
        moves.push({ ...held, event: "released", reason: `${name} no longer announces it` });
      else
        moves.push({
          ...held,
          event: "released",
          reason: owner === name ? `${name} cannot serve it` : `${owner} takes it over`,
        });
    }
    for (const [address, at] of now) {
      if (this.held.has(address)) continue;
      const reason = this.#reasons.get(address) ?? "no other MUX answers for it";
      const held = { address, interface: at, sinceMs: Math.round(clock.wallMs()), reason };
      this.#reasons.delete(address);
      this.held.set(address, held);
      moves.push({ ...held, event: "acquired" });
    }
    for (const [reason, alike] of groupBy(moves, (move) => move.reason))
      log.info(`VIPs ${alike[0].event}`, {
        vips: listed(alike.map(({ address }) => address)),
        reason,
        all: this.held.size,
      });
    for (const move of moves) moved(move);
  }
}

/** Returns the reason why a VIP moves to the MUX named `own`, for logs and `onMove`. */
function reasonFor(
  { address, bit, muxes }: Layer2Vip,
  own: string,
  before: Division | null,
  { peers, unserved }: Layer2Facts,
): string {
  if (before === null || before.peers.some(({ hasReplaced }) => hasReplaced)) return `${own} began to announce`;
  const former = before.owners.get(address);
  if (former === undefined) return `${own} began to announce it`;
  if (before.unserved.includes(bit) && !unserved.includes(bit)) return `${own} can serve it again`;
  if (former === own) return "no other MUX answers for it";
  const peer = peers.find(({ name }) => name === former);
  if (peer === undefined) return `${former} stopped answering`;
  if (!peer.isAnnouncing) return `${former} withdrew`;
  if (muxes?.includes(former) === false) return `${former} left its network or pool`;
  return peer.unserved.includes(bit) ? `${former} cannot serve it` : `rebalanced from ${former}`;
}
