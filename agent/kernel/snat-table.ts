/** The table of SNAT sessions. The eBPF programs change its memory concurrently: see (T1), (T2) in `host-snat.h`. */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import {
  SNAT_SESSIONS,
  type SessionState,
  type SnatTable,
  NO_SET,
  NO_COOKIE,
  type Offer,
  type OpenSession,
  cookieOfSession,
} from "../../lib/dataplane/kernel-ports.js";
import { NAT_TIMEOUTS } from "../../lib/dataplane/layouts.js";
import { readAddress, writeAddress } from "../../lib/packet/address-words.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { idleMs, type KernelClock, seenNow, toSeen } from "./seen-clock.js";

const { structs, enums, lengths } = HOST_BPF;
const { snat_table: TABLE, snat_session: SESSION, port_set: SET, tcp_numbers: NUMBERS, flow: FLOW } = structs;
const {
  SESSION_FREE,
  SESSION_BUSY,
  SESSION_OPEN,
  SESSION_OVER,
  SESSION_STATE,
  SESSION_LOGGED,
  SESSION_ANSWERED,
  SESSION_LINGERS,
} = enums.session_word;
const { FIN_OF, FOR_ANY, FOR_NEWER, FOR_SAME, GENERATION } = enums.session_word;
const FINS = FIN_OF | (FIN_OF << 1);
/** Longest hold of a closed session's port, in units of 2^20 ns, as in `is_free` of host-snat.h. */
const HOLD_SEEN_MAX = 63_000;
const OFFERS = { none: 0, newer: FOR_NEWER, all: FOR_ANY };

const offsetOf = (index: number): number => TABLE.sessions + index * SESSION.sizeof;
const generationOf = (word: number): number => word & -GENERATION;

export class SharedSnatTable implements SnatTable {
  readonly #clock: KernelClock;
  readonly #view: DataView;
  readonly #words: Int32Array;
  readonly #pins: Uint16Array;
  readonly #insideMarks: Uint16Array;

  constructor(memory: ArrayBuffer, clock: KernelClock) {
    this.#clock = clock;
    this.#view = new DataView(memory);
    this.#words = new Int32Array(memory);
    this.#pins = new Uint16Array(memory, TABLE.pins, SNAT_SESSIONS);
    this.#insideMarks = new Uint16Array(memory, TABLE.inside_marks, lengths.snat_table.inside_marks);
  }

  get unlogged(): number {
    return this.#words[TABLE.unlogged / 4]!;
  }

  pin(index: number, count: 1 | -1): void {
    Atomics.add(this.#pins, index, count);
  }

  markInside(mark: number, count: 1 | -1): void {
    this.#insideMarks[mark & (this.#insideMarks.length - 1)]! += count;
  }

  stateOf(index: number, cookie: number, backendPort: number): SessionState {
    const at = offsetOf(index);
    const word = this.#word(at);
    if (!this.#has(at, word, cookie, backendPort)) return "gone";
    if ((word & SESSION_STATE) === SESSION_OPEN) return "open";
    return (word & SESSION_LINGERS) === 0 ? "over" : "lingering";
  }

  free(index: number, cookie: number, backendPort: number): void {
    const at = offsetOf(index);
    for (let word = this.#word(at); this.#has(at, word, cookie, backendPort); word = this.#word(at))
      if (this.#swap(at, word, generationOf(word))) return;
  }

  /** Frees all sessions of these port sets. The kernel must have stopped using the sets. */
  freeSets(sets: ReadonlySet<number>): void {
    for (let at = TABLE.sessions; at < TABLE.sizeof; at += SESSION.sizeof) {
      const word = this.#words[at / 4]!;
      if ((word & SESSION_STATE) >= SESSION_OPEN && sets.has(this.#short(at + SESSION.set)))
        this.#swap(at, word, generationOf(word));
    }
  }

  /**
   * Empties the table of a former process, except for closed sessions: their remotes may be in TIME-WAIT. Those belong
   * to no port set until `giveHolds`. Returns their indexes by former set.
   */
  keepHolds(): ReadonlyMap<number, readonly number[]> {
    const holds = new Map<number, number[]>();
    for (let index = 0; index < SNAT_SESSIONS; index++) {
      const at = offsetOf(index);
      const word = this.#word(at);
      if (word === 0) continue;
      const isHeld = (word & SESSION_STATE) === SESSION_OVER && !this.#isFree(at, word);
      Atomics.store(this.#words, at / 4, isHeld ? word & ~(SESSION_LINGERS | SESSION_LOGGED) : 0);
      if (!isHeld) continue;
      const set = this.#short(at + SESSION.set);
      (holds.get(set) ?? holds.set(set, []).get(set)!).push(index);
      this.#view.setUint16(at + SESSION.set, NO_SET, true);
    }
    this.#words.fill(0, 0, TABLE.sessions / 4);
    return holds;
  }

  giveHolds(indexes: readonly number[], set: number): void {
    for (const at of indexes.map(offsetOf))
      if (this.#short(at + SESSION.set) === NO_SET) this.#view.setUint16(at + SESSION.set, set, true);
  }

  hasPort(index: number, set: number, vipPort: number): boolean {
    const at = offsetOf(index);
    const word = this.#word(at);
    if ((word & SESSION_STATE) === SESSION_BUSY) return true;
    return (
      !this.#isFree(at, word) && this.#short(at + SESSION.set) === set && this.#short(at + SESSION.vip_port) === vipPort
    );
  }

  offer(index: number, cookie: number, offer: Offer): number {
    const at = offsetOf(index);
    const word = this.#word(at);
    const generation = (generationOf(word) + GENERATION) | 0;
    const mayTake = this.#has(at, word, cookie, offer.backendPort) || this.#isFree(at, word);
    if (!mayTake || !this.#swap(at, word, generation | SESSION_BUSY)) return NO_COOKIE;
    const view = this.#view;
    const now = seenNow(this.#clock);
    view.setUint32(at + SESSION.seen, now + toSeen(offer.waitMs), true);
    view.setUint32(at + SESSION.free_at, now + toSeen(NAT_TIMEOUTS.closedByRemoteMs), true); // the longest hold
    writeAddress(view, at + SESSION.remote, offer.remote);
    view.setUint16(at + SESSION.remote_port, offer.remotePort, true);
    view.setUint16(at + SESSION.backend_port, offer.backendPort, true);
    view.setUint16(at + SESSION.vip_port, offer.vipPort, true);
    view.setUint16(at + SESSION.set, offer.set, true);
    view.setUint32(at + SESSION.backend + NUMBERS.sequence, offer.sequence, true);
    view.setUint32(at + SESSION.backend + NUMBERS.timestamp, offer.timestamp, true);
    const offered = generation | SESSION_OVER | OFFERS[offer.followers] | (offer.isForSamePort ? FOR_SAME : 0);
    Atomics.store(this.#words, at / 4, offered);
    return this.#cookie(at, offered);
  }

  openSessions(): readonly OpenSession[] {
    const now = seenNow(this.#clock);
    const sessions: OpenSession[] = [];
    for (let index = 0; index < SNAT_SESSIONS; index++) {
      const word = this.#words[offsetOf(index) / 4]!;
      if ((word & SESSION_STATE) === SESSION_OPEN) sessions.push(this.#read(index, word, now));
    }
    return sessions;
  }

  beginLog({ index, cookie, dipPort }: OpenSession): boolean {
    const at = offsetOf(index);
    const word = this.#word(at);
    const isEstablished = (word & (SESSION_STATE | FINS)) === SESSION_OPEN && this.#has(at, word, cookie, dipPort);
    return isEstablished && this.#swap(at, word, word | SESSION_LOGGED);
  }

  #read(index: number, word: number, now: number): OpenSession {
    const view = this.#view;
    const at = offsetOf(index);
    const set = TABLE.sets + this.#short(at + SESSION.set) * SET.sizeof;
    const protocol = view.getUint32(set + SET.protocol, true);
    const isAnswered = protocol !== PROTOCOL_TCP || (word & SESSION_ANSWERED) !== 0;
    return {
      index,
      cookie: this.#cookie(at, word),
      idleMs: idleMs(now, view.getUint32(at + SESSION.seen, true)),
      isLogged: (word & SESSION_LOGGED) !== 0,
      phase: (word & FINS) !== 0 ? "closing" : isAnswered ? "established" : "opening",
      protocol,
      locator: readAddress(view, set + SET.locator),
      dip: readAddress(view, set + SET.in + FLOW.address),
      dipPort: this.#short(at + SESSION.backend_port),
      remote: readAddress(view, at + SESSION.remote),
      remotePort: this.#short(at + SESSION.remote_port),
      vip: readAddress(view, set + SET.vip),
      vipPort: this.#short(at + SESSION.vip_port),
    };
  }

  #has(at: number, word: number, cookie: number, backendPort: number): boolean {
    if ((word & SESSION_STATE) < SESSION_OPEN) return false;
    return this.#cookie(at, word) === cookie && this.#short(at + SESSION.backend_port) === backendPort;
  }

  #isFree(at: number, word: number): boolean {
    if ((word & SESSION_STATE) !== SESSION_OVER) return (word & SESSION_STATE) === SESSION_FREE;
    return (this.#view.getUint32(at + SESSION.free_at, true) - seenNow(this.#clock) - 1) >>> 0 > HOLD_SEEN_MAX;
  }

  #cookie(at: number, word: number): number {
    return cookieOfSession(
      (generationOf(word) >>> 0) / GENERATION,
      this.#short(at + SESSION.set),
      this.#short(at + SESSION.vip_port),
    );
  }

  #word(at: number): number {
    return Atomics.load(this.#words, at / 4);
  }

  #swap(at: number, before: number, after: number): boolean {
    return Atomics.compareExchange(this.#words, at / 4, before, after) === before;
  }

  #short(at: number): number {
    return this.#view.getUint16(at, true);
  }
}
