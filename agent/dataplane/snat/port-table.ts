/**
 * The VIP's ports towards one destination, in memory that the kernel's programs change at the same time.
 * `lib/linux/bpf/host-outbound.h` has the layout, and the invariants (T1) and (T2) that both sides keep.
 *
 *     port of the VIP      -> port of the machine, who may take it, number of unread packets
 *     port of the machine  -> port of the VIP that it had last
 */
import { HOST_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { inWords, WORD_BYTES } from "../../../lib/dataplane/struct-layout.js";

const { structs, enums, lengths } = HOST_BPF;
const TABLE = inWords(structs.port_table);
const NUMBERS = inWords(structs.tcp_numbers);
const { MACHINE_PORT, UNREAD } = enums.port_word;
const { KERNEL_CHOOSING, AGENT_CHOOSING } = enums.machine_word;
export const { TRANSLATED, FOR_ANY, FOR_NEWER, FOR_SAME } = enums.port_word;
export const { OTHER_FLOW } = enums.machine_word;
const FLAGS = TRANSLATED | FOR_ANY | FOR_NEWER | FOR_SAME;

export const PORTS: number = lengths.port_table.by_vip_port;

/** In all methods, `port` is a port of the VIP. */
export class PortTable {
  readonly #words: Uint32Array;
  readonly #ranges: Uint16Array;

  /** Clears the memory, which the kernel does not use yet. */
  constructor(words: Uint32Array) {
    this.#words = words.fill(0, 0, TABLE.closed);
    const rangesAt = words.byteOffset + TABLE.ranges * WORD_BYTES;
    this.#ranges = new Uint16Array(words.buffer, rangesAt, lengths.port_table.ranges);
  }

  /** Sets the ranges in which the kernel searches. Only the words of their ports say which ones it may take. */
  setRanges(ranges: readonly number[]): void {
    this.#ranges.set(ranges);
    Atomics.store(this.#words, TABLE.range_count, ranges.length);
  }

  /** Port of the machine whose flow has the port; 0: none. */
  machinePortOf(port: number): number {
    return this.#word(port) & MACHINE_PORT;
  }

  /** True if a flow has the port, and no other port of the machine may take it. */
  isReserved(port: number): boolean {
    const word = this.#word(port);
    return (word & MACHINE_PORT) !== 0 && (word & (FOR_ANY | FOR_NEWER)) === 0;
  }

  /** True if the kernel has logged packets on the port that the agent has not read. */
  hasUnread(port: number): boolean {
    return this.#word(port) >= UNREAD;
  }

  /** Counts one of these packets as read. */
  packetRead(port: number): void {
    Atomics.sub(this.#words, TABLE.by_vip_port + port, UNREAD);
  }

  /** Sets the word of a port. False: it has unread packets, and stays as it is (T2). */
  setPort(port: number, word: number): boolean {
    const before = this.#word(port);
    return before < UNREAD && Atomics.compareExchange(this.#words, TABLE.by_vip_port + port, before, word) === before;
  }

  /** Sets the numbers that a SYN must exceed, before the port is offered with `FOR_NEWER`. */
  setNumbers(port: number, sequence: number, timestamp: number): void {
    const at = TABLE.closed + port * NUMBERS.words;
    this.#words[at + NUMBERS.sequence] = sequence;
    this.#words[at + NUMBERS.timestamp] = timestamp;
  }

  /** Makes the kernel leave the port and its packets to the agent, until the next `setPort`. */
  withhold(port: number): void {
    Atomics.and(this.#words, TABLE.by_vip_port + port, ~FLAGS);
  }

  /** The same if the agent knows all packets of the port. False: it does not, and nothing has changed. */
  claimPort(port: number): boolean {
    return this.setPort(port, this.machinePortOf(port));
  }

  /** Keeps the kernel from beginning a flow, until the next `setMachinePort`. False as there. */
  claimMachinePort(machinePort: number): boolean {
    return this.setMachinePort(machinePort, AGENT_CHOOSING);
  }

  /** Sets the word of a machine's port. False: the kernel knows more about its flow, and it stays as it is. */
  setMachinePort(machinePort: number, word: number): boolean {
    const at = TABLE.by_machine_port + machinePort;
    const before = Atomics.load(this.#words, at);
    if (before === KERNEL_CHOOSING) return false;
    if (before < PORTS && this.machinePortOf(before) === machinePort && this.hasUnread(before)) return false;
    return Atomics.compareExchange(this.#words, at, before, word) === before;
  }

  #word(port: number): number {
    return Atomics.load(this.#words, TABLE.by_vip_port + port);
  }
}
