/**
 * [pure] Path MTUs of tunnels (RFC 1191, RFC 8201; for tunnels RFC 2003 §5.1, RFC 2473 §7.1). A *report* is the ICMP
 * "too big" of a router on the path to a host. It goes to the outer source, so every process that encapsulates learns
 * path MTUs: a MUX for packets to hosts and peers, a host for FastPath and second chance. The inner sender gets a
 * report, less the outer header, when it next sends a packet that does not fit.
 *
 *     packet longer than PATH_MTU_LEAST is sent         -> store destination, longest packet, time
 *     report quotes a packet no longer than that one    -> use its MTU for the destination, for ten minutes
 *
 * (M1) A report is accepted only if it answers a packet that was sent. The quoted source and destination must be those
 * of a tunnel in use, and a packet of the quoted length must have been sent there in the last seconds. Callers check
 * more if the packet contains a secret.
 * (M2) A learned MTU is at least 576 for IPv4 and 1,280 for IPv6, and never stops packets for which `isShortest` is
 * true, because their senders cannot send shorter ones. Only expiry raises it (RFC 1191 §6.3, RFC 8201 §4).
 * (M3) The memory is limited: if there are too many destinations, the one learned first is removed. Nothing is
 * allocated per packet.
 */
import { DROP } from "./drop-reasons.js";
import { mixWords } from "./flow-hash.js";
import { RecordTable } from "./record-table.js";
import { NOT_FOUND } from "./word-index.js";
import { NO_FAULT } from "../packet/fault.js";
import type { PacketHeader } from "../packet/header.js";
import { hasGoodIcmpChecksum, tooBigMtu } from "../packet/icmp.js";
import { isAboutReceiver, parseQuotedTunnel, quotedBytes } from "../packet/quoted.js";
import { IPV6_MTU_MIN_BYTES } from "../packet/ipv6.js";

/** Packets up to this length in bytes fit every path, and are neither looked up nor stored. */
export const PATH_MTU_LEAST = 576;

/**
 * Lifetime in ms of a learned MTU. After ten minutes a longer packet tries the path again (RFC 1191 §6.3, RFC 8201
 * §5.3).
 */
const LEARNED_MS = 600_000;

const EXPIRE_EVERY_MS = 1_000;

/** Period in ms over which the longest packet to a destination is stored. A report arrives within one round trip. */
const SENT_PERIOD_MS = 5_000;

/** Words of a record: four of the destination, the longest packet, and the start of the period. */
const SENT_WORDS = 6;
const LONGEST = 4;
const SINCE = 5;

/** MTUs to try next if an old router does not report its MTU (RFC 1191 §7). */
const PLATEAUS = [32_000, 17_914, 8_166, 4_352, 2_002, 1_492, 1_006];

/**
 * True for an inner IPv6 packet of 1,280 bytes or less: no report may ask its sender for less (RFC 8201 §4). It is sent
 * whatever MTU was learned, so that a forged report cannot stop a flow.
 */
export const isShortest = ({ family, totalBytes }: PacketHeader): boolean =>
  family === 6 && totalBytes <= IPV6_MTU_MIN_BYTES;

export class PathMtus {
  readonly #records: RecordTable;
  readonly #mtu: Uint16Array;
  readonly #learnedAt: Int32Array;
  readonly #sent: Int32Array;
  readonly #sentMask: number;
  #fabricMtu: number;
  #hand = 0;
  #expiredAt = 0;
  /** Number of accepted reports since the start. */
  learned = 0;
  /**
   * Called with the four words of the destination when the MTU of its path changes. For code that forwards packets
   * without calling this object.
   */
  onChange: ((a: number, b: number, c: number, d: number, mtu: number) => void) | null = null;

  /**
   * Stores the MTUs of up to `capacity` destinations (40 bytes each), and the longest packets of twice as many (24
   * bytes each). `capacity` is a power of two.
   */
  constructor(capacity: number, fabricMtuBytes: number) {
    this.#records = new RecordTable(capacity);
    this.#mtu = new Uint16Array(capacity);
    this.#learnedAt = new Int32Array(capacity);
    this.#sent = new Int32Array(2 * capacity * SENT_WORDS);
    this.#sentMask = 2 * capacity - 1;
    this.#fabricMtu = fabricMtuBytes;
  }

  /** Sets the MTU of all paths without a learned one. */
  setFabricMtu(bytes: number): void {
    this.#fabricMtu = bytes;
  }

  /** Number of destinations with a learned MTU. */
  get size(): number {
    return this.#records.size;
  }

  /**
   * Returns the maximum packet length, with the outer header, to the destination in the four words at `at`. `nowMs` may
   * be modulo 2^32, here and below.
   */
  of(words: Int32Array, at: number, nowMs: number): number {
    return this.#of(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!, nowMs | 0);
  }

  /**
   * As `of`, and stores the length if a packet of `totalBytes` fits, since it will be sent. Only for packets longer
   * than `PATH_MTU_LEAST`.
   */
  admit(words: Int32Array, at: number, totalBytes: number, nowMs: number): number {
    const mtu = this.of(words, at, nowMs);
    if (totalBytes <= mtu) this.sent(words, at, totalBytes, nowMs);
    return mtu;
  }

  /** Stores the length of a packet that is sent without `admit`: a fragment of one that does not fit. */
  sent(words: Int32Array, at: number, totalBytes: number, nowMs: number): void {
    this.#trackSent(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!, totalBytes, nowMs | 0);
  }

  /**
   * Parses the outer packet that the "too big" report in `header` quotes, into `quoted`. `header` must be parsed, with
   * its transport. Returns `NO_FAULT` if the receiver of the report has sent that packet, else the number of a drop
   * reason.
   */
  read(view: DataView, header: PacketHeader, quoted: PacketHeader): number {
    if (!hasGoodIcmpChecksum(view, header)) return DROP.path_mtu_invalid;
    if (parseQuotedTunnel(view, header, quoted) !== NO_FAULT) return DROP.path_mtu_unmatched;
    return isAboutReceiver(header, quoted) ? NO_FAULT : DROP.path_mtu_unmatched;
  }

  /** Accepts the report that `read` has parsed and returns `NO_FAULT`, or returns the number of a drop reason. */
  learn(view: DataView, header: PacketHeader, quoted: PacketHeader, nowMs: number): number {
    const now = nowMs | 0;
    const { destination0, destination1, destination2, destination3 } = quoted;
    const sentBytes = quotedBytes(view, quoted);
    if (!this.#wasSent(destination0, destination1, destination2, destination3, sentBytes, now))
      return DROP.path_mtu_unmatched; // (M1)
    const mtu = usableMtu(header.family, tooBigMtu(view, header), sentBytes);
    if (mtu === 0) return DROP.path_mtu_invalid;
    const known = this.#of(destination0, destination1, destination2, destination3, now);
    const isNew = this.#records.find(destination0, destination1, destination2, destination3) === NOT_FOUND;
    if (isNew && this.#records.size === this.#records.capacity) this.#forgetOne();
    const record = this.#records.upsert(destination0, destination1, destination2, destination3);
    this.#mtu[record] = Math.min(mtu, known); // (M2)
    this.#learnedAt[record] = now;
    this.learned++;
    this.onChange?.(destination0, destination1, destination2, destination3, this.#mtu[record]);
    return NO_FAULT;
  }

  /** Removes MTUs that were learned ten minutes ago. Call it from time to time. */
  expire(nowMs: number): void {
    if (this.#records.size === 0 || (nowMs - this.#expiredAt) >>> 0 < EXPIRE_EVERY_MS) return;
    this.#expiredAt = nowMs | 0;
    for (let record = 0; record < this.#records.capacity; record++)
      if (this.#records.isUsed(record) && this.#isOld(record, nowMs | 0)) this.#remove(record);
  }

  #of(a: number, b: number, c: number, d: number, now: number): number {
    if (this.#records.size === 0) return this.#fabricMtu;
    const record = this.#records.find(a, b, c, d);
    return record === NOT_FOUND || this.#isOld(record, now) ? this.#fabricMtu : this.#mtu[record]!;
  }

  #isOld(record: number, now: number): boolean {
    return ((now - this.#learnedAt[record]!) | 0) >= LEARNED_MS;
  }

  /** Evicts one learned MTU, in round-robin order (M3). */
  #forgetOne(): void {
    this.#remove(this.#hand);
    this.#hand = (this.#hand + 1) % this.#records.capacity;
  }

  #remove(record: number): void {
    const word = (which: number): number => this.#records.keyWord(record, which);
    const [a, b, c, d] = [word(0), word(1), word(2), word(3)];
    this.#records.remove(record);
    this.onChange?.(a, b, c, d, this.#fabricMtu);
  }

  #sentAt(a: number, b: number, c: number, d: number): number {
    return (mixWords(a, b, c, d) & this.#sentMask) * SENT_WORDS;
  }

  #isSentTo(at: number, a: number, b: number, c: number, d: number): boolean {
    const sent = this.#sent;
    return sent[at + 3] === d && sent[at + 2] === c && sent[at + 1] === b && sent[at] === a;
  }

  #trackSent(a: number, b: number, c: number, d: number, totalBytes: number, now: number): void {
    const sent = this.#sent;
    const at = this.#sentAt(a, b, c, d);
    const age = (now - sent[at + SINCE]!) | 0;
    if (this.#isSentTo(at, a, b, c, d) && age >= 0 && age < SENT_PERIOD_MS) {
      if (totalBytes > sent[at + LONGEST]!) sent[at + LONGEST] = totalBytes;
      return;
    }
    sent[at] = a;
    sent[at + 1] = b;
    sent[at + 2] = c;
    sent[at + 3] = d;
    sent[at + LONGEST] = totalBytes;
    sent[at + SINCE] = now;
  }

  #wasSent(a: number, b: number, c: number, d: number, totalBytes: number, now: number): boolean {
    const at = this.#sentAt(a, b, c, d);
    const age = (now - this.#sent[at + SINCE]!) | 0;
    // Below 0: the record is weeks old, and the 32-bit clock has wrapped since.
    const isLate = age < 0 || age >= 2 * SENT_PERIOD_MS;
    return !isLate && this.#isSentTo(at, a, b, c, d) && totalBytes <= this.#sent[at + LONGEST]!;
  }
}

/** Returns the MTU to use if a report names the MTU `named` for a packet of `sentBytes`; 0: ignore the report. */
function usableMtu(family: number, named: number, sentBytes: number): number {
  if (named >= sentBytes) return 0; // the packet would have fitted
  if (family === 6) return named < IPV6_MTU_MIN_BYTES ? 0 : named; // RFC 8201 §4
  if (sentBytes <= PATH_MTU_LEAST) return 0;
  const mtu = named === 0 ? (PLATEAUS.find((plateau) => plateau < sentBytes) ?? PATH_MTU_LEAST) : named;
  return Math.max(PATH_MTU_LEAST, mtu);
}
