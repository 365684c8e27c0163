/**
 * Keeps NAT entries and the kernel's SNAT table (`host-snat.h`) from giving one SNAT port to two flows. A change
 * only marks its entry, and `flush` gives it one of these forms:
 *
 *     a session            the kernel has begun the flow, translates it, and ends it
 *     an offer             its flow is over, and a new session may take its port on the terms of `reuse-terms.ts`
 *     a pinned index       all other flows: offloaded, FastPath, aborted, or begun by the pipeline
 *
 * (B1) The pipeline claims a port before it gives it to a flow, and a range before it stops that range.
 * (B2) A logged packet with a cookie has already been sent. The tracker gives its flow that port, and ends the holder.
 * (B3) Open sessions that have begun without the log get their entries from the table. Their ranges stay until then.
 * (B4) Only a Manager can confirm the ranges of a new process. Until then the kernel goes on with the table of the
 *      former one, whose lease nobody renews.
 */
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import {
  SNAT_SESSIONS,
  type SessionState,
  type SnatTable,
  isOfSession,
  type KernelPorts,
  NO_SET,
  NO_COOKIE,
  type OpenSession,
  setOfCookie,
} from "../../../lib/dataplane/kernel-ports.js";
import { NAT_TIMEOUTS, RANGE_SHIFT } from "../../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { hasPorts } from "../../../lib/packet/parse.js";
import { BEGUN, type HostCounters, OF_SNAT } from "../counters.js";
import type { DirectFlows } from "../flows/direct-flows.js";
import type { FlowOffload } from "./flow-offload.js";
import type { KernelRules } from "./kernel-rules.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { type NatState, OUTBOUND } from "../flows/nat-state.js";
import { isAborted } from "../flows/tcp-track.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import { type SnatPolicyParts, type Circumstances, SnatPolicies } from "../snat/snat-policies.js";
import { isOver, offerOf } from "../snat/reuse-terms.js";

/** Minimum and maximum time in ms between two searches for sessions without an entry (B3). */
const SEARCH_MS = { min: 250, max: 60_000 };
/** Time in ms before the end of the former lease at which its sessions get entries (B4). */
const TAKE_OVER_MS = 2_000;
const DNS_PORT = 53;
const NO_SESSIONS: readonly OpenSession[] = [];

// Bits of an entry's marks.
const CHANGED = 1;
const PINNED = 2;
const MARKED_INSIDE = 4;
/** The entry's flow is being offloaded. */
const LEAVING = 8;

export interface KernelSnatParts extends SnatPolicyParts {
  readonly nat: NatState;
  readonly direct: DirectFlows;
  readonly offload: FlowOffload;
  readonly rules: KernelRules;
  readonly counters: HostCounters;
}

/** Returns the entry of an open session, which it creates if necessary. `NOT_FOUND`: it can have none. */
export type AdoptSession = (session: OpenSession, nowMs: number) => number;

export class KernelSnat {
  adopt: AdoptSession = () => NOT_FOUND;
  readonly #kernel: KernelPorts | null;
  readonly #parts: KernelSnatParts;
  /** Null until a backend has outbound NAT. */
  #table: SnatTable | null = null;
  #policies: SnatPolicies | null = null;
  /** By NAT entry: the cookie of its session or offer, and its marks. */
  #cookies: Uint32Array = new Uint32Array(0);
  #marks: Uint8Array = new Uint8Array(0);
  readonly #changed: number[] = [];
  /** Table indexes that stay pinned until the next `flush`. */
  readonly #claimed: number[] = [];
  /** Sessions of a former process, kept until the next tick. Null: `takeFormer` has not fetched them yet. */
  #former: readonly OpenSession[] | null = null;
  #outboundVersion = -1;
  /** Value of the table's `unlogged` at the last search. */
  #unloggedBefore = 0;
  #searchedAtMs = -Infinity;
  /** True if a logged session has got no entry since the last search. */
  #hasOrphans = false;
  /** Port ranges, by `rangeKey`, in which `#search` found unlogged sessions that it could not adopt yet. */
  #leftRanges = new Set<number>();
  #isSuspended = false;

  /** `kernel`: null if the kernel begins no flows. */
  constructor(kernel: KernelPorts | null, parts: KernelSnatParts) {
    this.#kernel = kernel;
    this.#parts = parts;
    parts.offload.kernelSnat = this;
    parts.ports.onChange = (vip, protocol, range) => void this.#policies?.withdraw(vip, protocol, range);
  }

  /** Number of port sets from which the kernel takes ports. */
  get size(): number {
    return this.#isSuspended ? 0 : (this.#policies?.sets.size ?? 0);
  }

  /** True while the kernel may have sessions of a former process, which have no entries (B4). */
  get hasFormer(): boolean {
    return this.#kernel !== null && this.#former === null;
  }

  // ---- packets ----

  /** True if the cookie is that of a session, and its port set exists. */
  knows(cookie: number): boolean {
    return isOfSession(cookie) && this.#policies?.sets.has(setOfCookie(cookie)) === true;
  }

  /** VIP of a cookie for which `knows` is true. */
  vipOf(cookie: number): number {
    return this.#policies!.sets.get(setOfCookie(cookie))!.vip;
  }

  /** Call this when a packet with a session's cookie has been tracked. `entry` may be `NOT_FOUND`. */
  tracked(entry: number, cookie: number): void {
    if (entry === NOT_FOUND || !this.#parts.nat.isLive(entry)) {
      this.#hasOrphans = true;
      return;
    }
    this.#cookies[entry] = cookie;
    this.changed(entry);
  }

  /** Claims a VIP port for the flow (B1). `holder`: an ended entry on the port. False: a session has the port. */
  claimPort({ slot, protocol, remote, remotePort, vip }: NatFlow, port: number, holder = NOT_FOUND): boolean {
    const table = this.#table;
    if (table === null || !hasPorts(protocol)) return true;
    const index = this.#indexOf(remote, remotePort, vip, port, protocol);
    table.pin(index, 1);
    this.#claimed.push(index);
    if (holder !== NOT_FOUND) table.free(index, this.#cookies[holder]!, this.#parts.nat.dipPort(holder));
    return !table.hasPort(index, this.#policies!.find(this.#parts.tables.dipId(slot), vip, protocol), port);
  }

  /** Call this when an entry has changed. */
  changed(entry: number): void {
    const { nat } = this.#parts;
    if (this.#table === null || (this.#marks[entry]! & CHANGED) !== 0) return;
    if (!nat.hasPort(entry) && nat.protocol(entry) !== PROTOCOL_UDP) return;
    this.#marks[entry]! |= CHANGED;
    this.#changed.push(entry);
  }

  /** Call this before an entry is removed. */
  removed(entry: number): void {
    const table = this.#table;
    if (table === null) return;
    if (this.#hasIndex(entry)) {
      const index = this.#index(entry);
      table.free(index, this.#cookies[entry]!, this.#parts.nat.dipPort(entry));
      if ((this.#marks[entry]! & PINNED) !== 0) this.#claimed.push(index); // the next holder may be about to pin it
    }
    this.#markInside(entry, false);
    this.#marks[entry] = 0;
    this.#cookies[entry] = NO_COOKIE;
  }

  /** Makes the packets of the entry pass through the pipeline at once. */
  takeBack(entry: number): void {
    if (this.#table === null || !this.#hasIndex(entry)) return;
    this.#pin(entry, true);
    this.#markInside(entry, true);
    this.#table.free(this.#index(entry), this.#cookies[entry]!, this.#parts.nat.dipPort(entry));
    this.#cookies[entry] = NO_COOKIE;
  }

  /**
   * False for a session that must not be offloaded: its end is still unread in the log, or it is a DNS flow, which
   * would no longer end with its answer.
   */
  mayLeave(entry: number): boolean {
    const { nat } = this.#parts;
    // No port can be pinned in the table of a former process.
    if (this.hasFormer) return nat.direction[entry] !== OUTBOUND || nat.vip(entry) === nat.dip(entry);
    if (this.#table === null || this.#cookies[entry] === NO_COOKIE) return true;
    const isDns = nat.remotePort(entry) === DNS_PORT && nat.protocol(entry) === PROTOCOL_UDP;
    return !isDns && this.#table.stateOf(this.#index(entry), this.#cookies[entry]!, nat.dipPort(entry)) === "open";
  }

  /** Call this when the entry becomes an offloaded flow. Its session goes on until the next `flush`. */
  leaves(entry: number): void {
    if (this.#table === null || !this.#hasIndex(entry)) return;
    this.#pin(entry, true);
    this.#marks[entry]! |= LEAVING;
    this.changed(entry);
  }

  /** Passes all changes of entries to the kernel. Call this after each batch of packets, and after offloaded flows. */
  flush(nowMs: number): void {
    const table = this.#table;
    if (table === null) return;
    for (let entry = this.#changed.pop(); entry !== undefined; entry = this.#changed.pop())
      if ((this.#marks[entry]! & CHANGED) !== 0) this.#settle(table, entry, nowMs);
    for (let index = this.#claimed.pop(); index !== undefined; index = this.#claimed.pop()) table.pin(index, -1);
  }

  // ---- control ----

  /** Claims a range (B1). False: a session may have a port of it. */
  claimRange(vip: number, protocol: number, range: number): boolean {
    const set = this.#policies?.withdraw(vip, protocol, range) ?? NO_SET;
    if (set === NO_SET) return true;
    const mayBeUnlogged = this.#unloggedBefore !== this.#table!.unlogged || this.#leftRanges.has(rangeKey(set, range));
    return !mayBeUnlogged && !this.#kernel!.mayHaveUnread(set, range); // with a set, the table and the kernel exist
  }

  /** While suspended, the pipeline gets all packets of sessions. */
  suspend(isSuspended: boolean): void {
    this.#isSuspended = isSuspended;
    if (isSuspended) this.#kernel?.suspend();
  }

  /**
   * Returns the open sessions of a former process, once (B4). Call it before each tick and batch of packets, when the
   * log has been read.
   */
  takeFormer(): readonly OpenSession[] {
    const kernel = this.#kernel;
    if (kernel === null || this.#former !== null) return NO_SESSIONS;
    const { tables, rules } = this.#parts;
    // The kernel could mistake a reply for a new session if it lacks the reply's endpoint.
    const mayGoOn = tables.index() === 0 && rules.hasAllEndpoints && !this.#isSuspended;
    if (mayGoOn && kernel.formerLeaseMs() > TAKE_OVER_MS) return NO_SESSIONS;
    return (this.#former = kernel.takeFormer());
  }

  /** Creates entries for unlogged sessions when due (B3). Call it before each batch, after reading the log. */
  adoptUnlogged(nowMs: number): void {
    const table = this.#table;
    if (table === null) return;
    const hasWork = this.#unloggedBefore !== table.unlogged || this.#hasOrphans || this.#leftRanges.size > 0;
    if (nowMs - this.#searchedAtMs >= (hasWork ? SEARCH_MS.min : SEARCH_MS.max)) this.#search(table, nowMs);
  }

  /** Call this with every tick, after the kernel's log has been read. */
  tick(nowMs: number, circumstances: Circumstances): void {
    const kernel = this.#kernel;
    if (kernel === null) return;
    if (this.#former?.length !== 0) {
      this.#former &&= NO_SESSIONS;
      return; // the log may still have cookies of the former sessions
    }
    const table = this.#table ?? this.#open(kernel);
    if (table === null) return;
    this.adoptUnlogged(nowMs);
    this.#takeStats(kernel);
    this.flush(nowMs);
    this.#policies!.update(circumstances);
    if (this.#isSuspended || this.#parts.nat.isNearlyFull) kernel.suspend();
    else kernel.renew();
  }

  /** Opens the kernel's SNAT table. Returns null while no backend has outbound NAT. */
  #open(kernel: KernelPorts): SnatTable | null {
    const { nat, tables } = this.#parts;
    if (this.#outboundVersion === tables.outboundVersion) return null;
    this.#outboundVersion = tables.outboundVersion;
    if (tables.dipSlots().every((slot) => tables.outboundVips(tables.dipId(slot)).length === 0)) return null;
    this.#table = kernel.open();
    this.#cookies = nat.records.column(Uint32Array);
    this.#marks = nat.records.column(Uint8Array);
    this.#policies = new SnatPolicies(kernel, this.#parts);
    this.#policies.onRemoval = (sets) => {
      for (const [entry, cookie] of this.#cookies.subarray(0, nat.end).entries())
        if (cookie !== NO_COOKIE && sets.has(setOfCookie(cookie))) this.takeBack(entry);
    };
    for (let entry = 0; entry < nat.end; entry++) if (nat.isLive(entry)) this.changed(entry);
    return this.#table;
  }

  /** Adopts sessions without an entry (B3). Opening and closing ones stay with the kernel until they time out. */
  #search(table: SnatTable, nowMs: number): void {
    this.#unloggedBefore = table.unlogged;
    this.#hasOrphans = false;
    this.#leftRanges = new Set();
    this.#searchedAtMs = nowMs;
    const { nat } = this.#parts;
    const owned = new Set<number>();
    this.#cookies.subarray(0, nat.end).forEach((cookie, entry) => {
      if (cookie !== NO_COOKIE && table.stateOf(this.#index(entry), cookie, nat.dipPort(entry)) === "open")
        owned.add(this.#index(entry));
    });
    for (const session of table.openSessions()) {
      if (owned.has(session.index)) continue;
      const mayAdopt = session.phase === "established" && table.beginLog(session);
      const entry = mayAdopt ? this.adopt(session, nowMs) : NOT_FOUND;
      if (entry !== NOT_FOUND) this.tracked(entry, session.cookie);
      else if (mayAdopt || session.idleMs > NAT_TIMEOUTS.closingMs)
        table.free(session.index, session.cookie, session.dipPort);
      else if (!session.isLogged)
        this.#leftRanges.add(rangeKey(setOfCookie(session.cookie), session.vipPort >>> RANGE_SHIFT));
    }
  }

  #takeStats(kernel: KernelPorts): void {
    const { tables, counters } = this.#parts;
    for (const [set, { dipId, vipId }] of this.#policies!.sets) {
      const stats = kernel.takeStats(set);
      const slot = stats === null ? NOT_FOUND : tables.findDip(dipId);
      if (stats === null || slot === NOT_FOUND) continue;
      const counter = counters.counterOf(vipId, dipId, OF_SNAT);
      counters.countFromKernel(slot, counter, REMOTE, stats.packetsIn, stats.bytesIn);
      counters.countFromKernel(slot, counter, BACKEND, stats.packetsOut, stats.bytesOut);
      counters.countEvents(counter, BEGUN, stats.begun);
    }
  }

  // ---- the forms of an entry ----

  #settle(table: SnatTable, entry: number, nowMs: number): void {
    const { nat, direct } = this.#parts;
    const isLeaving = (this.#marks[entry]! & LEAVING) !== 0;
    this.#marks[entry]! &= ~(CHANGED | LEAVING);
    if (!this.#hasIndex(entry)) {
      this.#markInside(entry, true);
      return;
    }
    const index = this.#index(entry);
    const state = table.stateOf(index, this.#cookies[entry]!, nat.dipPort(entry));
    const isDirect = direct.isUnconfirmed(entry) || direct.isDirect(entry, nowMs);
    const isAlone = !nat.sharesPort(entry) && !nat.hasSibling(entry) && !isAborted(nat, entry);
    const hasEnded = isOver(nat, entry);
    if (
      isAlone &&
      (hasEnded ? state === "lingering" && !nat.isDetached(entry) : !isLeaving && !isDirect && isTranslated(state))
    ) {
      this.#pin(entry, false);
      this.#markInside(entry, false);
    } else if (!isAlone || !hasEnded || !this.#offer(table, entry, index, nowMs)) this.takeBack(entry);
  }

  /** Offers an ended flow's port to new sessions. Returns false if the entry's index must stay pinned instead. */
  #offer(table: SnatTable, entry: number, index: number, nowMs: number): boolean {
    const { nat, tables, addresses, offload } = this.#parts;
    const set = this.#policies!.find(tables.dipId(nat.dipSlot(entry)), nat.vip(entry), nat.protocol(entry));
    if (set === NO_SET) return false;
    offload.forget(entry); // an offloaded flow would get the answers to the next flow on the port
    const cookie = table.offer(index, this.#cookies[entry]!, {
      ...offerOf(nat, entry, nowMs),
      set,
      remote: addresses.wordsOf(nat.remote(entry)),
      remotePort: nat.remotePort(entry),
      backendPort: nat.dipPort(entry),
      vipPort: nat.vipPort(entry),
    });
    // A newer session may have the port already.
    if (cookie === NO_COOKIE && !table.hasPort(index, set, nat.vipPort(entry))) return false;
    this.#cookies[entry] = cookie;
    this.#pin(entry, false);
    this.#markInside(entry, cookie !== NO_COOKIE);
    return true;
  }

  #pin(entry: number, isPinned: boolean): void {
    if (this.#setMark(entry, PINNED, isPinned)) this.#table!.pin(this.#index(entry), isPinned ? 1 : -1);
  }

  /** Marks a UDP flow, so that the kernel does not begin a new session for the backend's next datagram. */
  #markInside(entry: number, isMarked: boolean): void {
    const { nat, addresses } = this.#parts;
    if (nat.protocol(entry) !== PROTOCOL_UDP || !this.#setMark(entry, MARKED_INSIDE, isMarked)) return;
    const [dip, remote] = [addresses.folded(nat.dip(entry)), addresses.folded(nat.remote(entry))];
    this.#table!.markInside(mixWords(dip, remote, nat.dipPort(entry), nat.remotePortInside(entry)), isMarked ? 1 : -1);
  }

  /** Sets or clears a mark. Returns true if the mark has changed. */
  #setMark(entry: number, mark: number, isSet: boolean): boolean {
    if (((this.#marks[entry]! & mark) !== 0) === isSet) return false;
    this.#marks[entry]! ^= mark;
    return true;
  }

  #hasIndex(entry: number): boolean {
    const { nat } = this.#parts;
    return nat.hasPort(entry) && hasPorts(nat.protocol(entry));
  }

  #index(entry: number): number {
    const { nat } = this.#parts;
    return this.#indexOf(
      nat.remote(entry),
      nat.remotePort(entry),
      nat.vip(entry),
      nat.vipPort(entry),
      nat.protocol(entry),
    );
  }

  /** As `first_index` in `host-snat.h`. */
  #indexOf(remote: number, remotePort: number, vip: number, vipPort: number, protocol: number): number {
    const { addresses } = this.#parts;
    const sharedBy = protocol === PROTOCOL_TCP ? remotePort : 0;
    return (
      (mixWords(addresses.folded(remote), addresses.folded(vip), sharedBy, protocol) + vipPort) & (SNAT_SESSIONS - 1)
    );
  }
}

const isTranslated = (state: SessionState): boolean => state === "open" || state === "lingering";
const rangeKey = (set: number, range: number): number => (set << 16) | range;
