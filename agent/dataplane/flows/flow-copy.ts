/**
 * Copy of the open flows for the next agent process, which creates NAT entries from it (`inherited-flows.ts`). Flows
 * whose rule has changed, and SNAT flows, cannot be found by the present rules alone.
 *
 *     NAT entries --a part with each tick--> copy --changed records--> file --next start--> NAT entries
 *
 * The copy has one record for each NAT entry, at the same index. A record without DIP is empty.
 *
 * (O1) The packet path does not update the copy. Each entry is compared once per second, so flows of the last second
 *      may be missing.
 * (O2) A record has a checksum over its words, the format and the cluster. Records that fail it are ignored.
 * (O3) Sequence numbers change with every packet. They are copied only for quiet flows: the next segments of a busy
 *      flow show them again.
 * (O4) The copy is not updated before all flows of the former process have entries or are given up.
 * (O5) A connection may have ended since its record was written. For offloaded ones, the kernel's tables decide.
 *      One that the agent has just taken back looks ended there. Only a carried one still has keys, for its source.
 */
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { MAPPED_WORD } from "../../../lib/packet/header.js";
import { PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { SourcePorts } from "../carrier/source-ports.js";
import { type Addresses, isIpv6Number, NO_ADDRESS } from "../tables/addresses.js";
import type { FlowOffload } from "../offload/flow-offload.js";
import type { NatFlow } from "./nat-flow.js";
import { CLOSING, KEEPALIVE, UDP_UNANSWERED } from "./nat-queues.js";
import type { NatState } from "./nat-state.js";
import type { HostTables } from "../tables/tables.js";
import { endOfRemote, FIN_INSIDE, FIN_OUTSIDE, restoreTcp, SEEN_OUTSIDE } from "./tcp-track.js";

// Words of a record. Addresses have four words.
const CHECKSUM = 0;
const DIP = 1;
/**
 * `protocol | direction << 8 | isFloating << 9 | isUnanswered << 10 | isInKernel << 11 | acks << 16 | tcpFlags << 24`,
 * and in bits 12 to 14 the index of a carried flow's source
 */
const STATE = 2;
/** Two ports per word. */
const DIP_AND_VIP_PORT = 3;
const REMOTE_PORTS = 4;
const REMOTE = 5;
const VIP = 9;
const FIN_NUMBERS = 13;
const ACK_NUMBERS = 15;
/** `window | windowScale << 16` */
const WINDOW = 17;
const WORDS = 18;
const WORD_BYTES = 4;

const IS_FLOATING = 0x200;
const IS_UNANSWERED = 0x400;
const IS_IN_KERNEL = 0x800;
const SOURCE_SHIFT = 12;
/** Number of updates, one per tick of 20 ms, in which all entries are compared once (O1). */
const PARTS = 50;
/** Time in ms without a packet after which a flow is quiet (O3). */
const QUIET_MS = 2_000;
const NONE: readonly number[] = [];

/** Bytes of the copy that have changed. */
export interface ChangedPart {
  readonly offset: number;
  readonly bytes: Uint8Array;
}

export interface FlowCopyParts {
  readonly nat: NatState;
  readonly tables: HostTables;
  readonly addresses: Addresses;
  readonly offload: Pick<FlowOffload, "isInKernel">;
  readonly sources: SourcePorts;
}

export class FlowCopy {
  /** True if there was a copy of a former process. */
  tookOver = false;
  readonly #parts: FlowCopyParts;
  /** Records as they are in the file, or will be after the parts returned by `update`. */
  #words: Int32Array = new Int32Array(0);
  /** Start value of checksums (O2). */
  #seed = 0;
  /** Copy of the former process; null: all its flows have been handled (O4). */
  #former: Int32Array | null = null;
  #next = 0;
  /** Exclusive upper bound of the records with a flow. `#endOfRound`: the bound found so far in this round. */
  #end = 1;
  #endOfRound = 1;
  #isNew = false;

  constructor(parts: FlowCopyParts) {
    this.#parts = parts;
  }

  /**
   * Initializes the copy from the file's `bytes`. `seed` identifies the format and the cluster (O2). Returns the flows
   * of the former process as indexes for `read`. They are kept until `forgetFormer`.
   */
  begin(bytes: Uint8Array, seed: number): readonly number[] {
    const { nat } = this.#parts;
    const records = Math.ceil(bytes.length / (WORDS * WORD_BYTES));
    const former = new Int32Array(records * WORDS);
    new Uint8Array(former.buffer).set(bytes);
    this.#words = records > nat.capacity ? new Int32Array(former.length) : nat.records.column(Int32Array, WORDS);
    this.#end = Math.max(1, records);
    this.#seed = seed;
    this.#isNew = bytes.length === 0;
    this.tookOver = !this.#isNew;
    const flows: number[] = [];
    for (let at = 0; at < former.length; at += WORDS) {
      if (former[at + DIP] === 0) continue;
      this.#words.set(former.subarray(at, at + WORDS), at);
      if (former[at + CHECKSUM] === this.#checksum(former, at)) flows.push(at);
    }
    if (flows.length === 0) return NONE;
    this.#former = former;
    return flows;
  }

  /** True if the file has no flow in these records, or will have none after the parts returned by `update`. */
  isEmpty(first: number, end: number): boolean {
    for (let entry = first; entry < Math.min(end, this.#end); entry++)
      if (this.#words[entry * WORDS + DIP]) return false;
    return true;
  }

  /** Ends the use of the former process's copy. From then on this process's flows are copied (O4). */
  forgetFormer(): void {
    this.#former = null;
  }

  /**
   * Fills `flow` from a record of the former process, and returns its direction. The caller releases the addresses of
   * the remote and the VIP. `NOT_FOUND`: the DIP is not in the tables, or there is no room for the addresses.
   */
  read(at: number, flow: NatFlow): number {
    const { tables, addresses, sources } = this.#parts;
    const words = this.#former!; // kept until `forgetFormer`
    const slot = tables.findDip(words[at + DIP]!);
    if (slot === NOT_FOUND) return NOT_FOUND;
    const source = sources.addressesOf(slot)[(words[at + STATE]! >>> SOURCE_SHIFT) & 7];
    if (source === undefined && tables.carriers.has(slot)) return NOT_FOUND;
    const remote = this.#take(words, at + REMOTE);
    const vip = this.#take(words, at + VIP);
    if (remote === NO_ADDRESS || vip === NO_ADDRESS) {
      if (remote !== NO_ADDRESS) addresses.release(remote);
      if (vip !== NO_ADDRESS) addresses.release(vip);
      return NOT_FOUND;
    }
    const state = words[at + STATE]!;
    flow.slot = slot;
    flow.protocol = state & 0xff;
    flow.setInside((state & IS_FLOATING) === 0 ? tables.address[slot]! : vip, words[at + DIP_AND_VIP_PORT]! >>> 16);
    flow.setRemote(remote, words[at + REMOTE_PORTS]! >>> 16);
    flow.setSource(source ?? remote, words[at + REMOTE_PORTS]! & 0xffff);
    flow.setVip(vip, words[at + DIP_AND_VIP_PORT]! & 0xffff);
    return (state >>> 8) & 1;
  }

  /** True if the record is that of a UDP flow that the backend has not answered. */
  isUnanswered(at: number): boolean {
    return (this.#former![at + STATE]! & IS_UNANSWERED) !== 0; // kept until `forgetFormer`
  }

  /** True if the record's connection was offloaded, or about to be (O5). */
  wasInKernel(at: number): boolean {
    return (this.#former![at + STATE]! & IS_IN_KERNEL) !== 0; // kept until `forgetFormer`
  }

  /** True if the record's backend has no agent. */
  isCarried(at: number): boolean {
    const { tables } = this.#parts;
    return tables.carriers.has(tables.findDip(this.#former![at + DIP]!)); // kept until `forgetFormer`
  }

  /** Sets the TCP state of an entry that was created from the record. */
  adopt(at: number, entry: number): void {
    const { nat } = this.#parts;
    const words = this.#former!; // kept until `forgetFormer`
    const state = words[at + STATE]!;
    restoreTcp(nat, entry, state >>> 24, (state >>> 16) & 0xff, words[at + FIN_NUMBERS + 1]!);
    nat.finInside[entry] = words[at + FIN_NUMBERS]!;
    nat.ackInside[entry] = words[at + ACK_NUMBERS]!;
    nat.ackOutside[entry] = words[at + ACK_NUMBERS + 1]!;
    if (nat.acks[entry] === 0) return;
    nat.window[entry] = words[at + WINDOW]! & 0xffff;
    nat.windowScale[entry] = words[at + WINDOW]! >>> 16;
  }

  /**
   * Compares the next part of the entries with the copy. Returns the bytes that have changed, or null. Call it every 20
   * ms. `isLast`: all entries are compared, because the process ends.
   */
  update(nowMs: number, isLast = false): ChangedPart | null {
    const { nat } = this.#parts;
    const count = (this.#end = Math.max(this.#end, nat.end));
    if (this.#words.length === 0 || this.#former !== null) return null;
    const first = isLast ? 0 : this.#next;
    const end = isLast ? count : Math.min(count, first + Math.ceil(count / PARTS));
    this.#next = end === count ? 0 : end;
    // A new file gets its first record at once, so that the next process finds a copy, even one without flows.
    let [from, to] = this.#isNew && first === 0 ? [0, 1] : [count, 0];
    this.#isNew &&= first !== 0;
    for (let entry = first; entry < end; entry++) {
      const isOpen = entry < nat.end && this.#isOpen(entry);
      if (isOpen) this.#endOfRound = Math.max(this.#endOfRound, entry + 1);
      const isChanged = isOpen ? this.#write(entry, nowMs, isLast) : this.#clear(entry);
      if (!isChanged) continue;
      from = Math.min(from, entry);
      to = entry + 1;
    }
    if (end === count) [this.#end, this.#endOfRound] = [this.#endOfRound, 1];
    if (from >= to) return null;
    const bytes = new Uint8Array(this.#words.slice(from * WORDS, to * WORDS).buffer);
    return { offset: from * WORDS * WORD_BYTES, bytes };
  }

  /** True for flows that continue after a restart: established, closing and unanswered ones, but no pings. */
  #isOpen(entry: number): boolean {
    const { nat } = this.#parts;
    if (!nat.isLive(entry) || nat.isDetached(entry)) return false;
    const protocol = nat.protocol(entry);
    if (protocol === PROTOCOL_ICMP || protocol === PROTOCOL_ICMPV6) return false;
    const state = nat.state(entry);
    return state === nat.idleQueue[entry] || state === KEEPALIVE || state === CLOSING || state === UDP_UNANSWERED;
  }

  #clear(entry: number): boolean {
    const at = entry * WORDS;
    if (this.#words[at + DIP] === 0) return false;
    this.#words.fill(0, at, at + WORDS);
    return true;
  }

  /** Writes the record of an entry. Returns true if it has changed. */
  #write(entry: number, nowMs: number, isLast: boolean): boolean {
    const { nat, tables, offload, sources } = this.#parts;
    const at = entry * WORDS;
    const isQuiet = nat.queues.idleMs(entry, nowMs) >= QUIET_MS; // (O3)
    const flags = nat.tcpFlags[entry]!; // an entry in use
    const knowsEnd = isQuiet || (flags & FIN_OUTSIDE) !== 0;
    const isFloating = nat.dip(entry) !== tables.address[nat.dipSlot(entry)];
    // An offloaded flow does not identify its backend if that has a floating IP and shares its locator.
    const isTold = !isFloating || !tables.locators.isShared(nat.dipSlot(entry));
    const isInKernel = isTold && nat.protocol(entry) === PROTOCOL_TCP && offload.isInKernel(entry, nowMs, isLast);
    const state =
      nat.protocol(entry) |
      (nat.direction[entry]! << 8) |
      (isFloating ? IS_FLOATING : 0) |
      (nat.state(entry) === UDP_UNANSWERED ? IS_UNANSWERED : 0) |
      (isInKernel ? IS_IN_KERNEL : 0) |
      (Math.max(0, sources.addressesOf(nat.dipSlot(entry)).indexOf(nat.remoteInside(entry))) << SOURCE_SHIFT) |
      (isQuiet ? nat.acks[entry]! << 16 : 0) |
      ((knowsEnd ? flags : flags & ~SEEN_OUTSIDE) << 24);
    let changes = this.#put(at + DIP, tables.dipId(nat.dipSlot(entry)));
    changes |= this.#put(at + STATE, state);
    changes |= this.#put(at + DIP_AND_VIP_PORT, (nat.dipPort(entry) << 16) | nat.vipPort(entry));
    changes |= this.#put(at + REMOTE_PORTS, (nat.remotePort(entry) << 16) | nat.remotePortInside(entry));
    changes |= this.#putAddress(at + REMOTE, nat.remote(entry));
    changes |= this.#putAddress(at + VIP, nat.vip(entry));
    changes |= this.#put(at + FIN_NUMBERS, isQuiet || (flags & FIN_INSIDE) !== 0 ? nat.finInside[entry]! : 0);
    changes |= this.#put(at + FIN_NUMBERS + 1, knowsEnd ? endOfRemote(nat, entry) : 0);
    changes |= this.#put(at + ACK_NUMBERS, isQuiet ? nat.ackInside[entry]! : 0);
    changes |= this.#put(at + ACK_NUMBERS + 1, isQuiet ? nat.ackOutside[entry]! : 0);
    changes |= this.#put(at + WINDOW, isQuiet ? nat.window[entry]! | (nat.windowScale[entry]! << 16) : 0);
    if (changes === 0) return false;
    this.#words[at + CHECKSUM] = this.#checksum(this.#words, at);
    return true;
  }

  /** Returns the bits in which the word has changed. */
  #put(at: number, word: number): number {
    const change = this.#words[at]! ^ word;
    if (change !== 0) this.#words[at] = word;
    return change;
  }

  #putAddress(at: number, address: number): number {
    if (!isIpv6Number(address))
      return this.#put(at, 0) | this.#put(at + 1, 0) | this.#put(at + 2, MAPPED_WORD) | this.#put(at + 3, address);
    const { words } = this.#parts.addresses;
    const from = this.#parts.addresses.wordsAt(address);
    let changes = 0;
    for (let word = 0; word < 4; word++) changes |= this.#put(at + word, words[from + word]!);
    return changes;
  }

  #take(words: Int32Array, at: number): number {
    return this.#parts.addresses.takeWords(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!);
  }

  /** Checksum of the record at `at`: multiplicative hash of its words (O2). */
  #checksum(words: Int32Array, at: number): number {
    let sum = this.#seed | 0;
    for (let word = at + DIP; word < at + WORDS; word++) {
      sum = Math.imul(sum ^ words[word]!, 0x9e37_79b1);
      sum ^= sum >>> 15;
    }
    return sum;
  }
}
