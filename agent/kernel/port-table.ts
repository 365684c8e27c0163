/** A port table in memory that the kernel's programs change at the same time, by (T1) and (T2) of `host-outbound.h`. */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { FOR_ANY, FOR_NEWER, FOR_SAME, PORTS, type PortTable, TRANSLATED } from "../../lib/dataplane/kernel-ports.js";
import { inWords, WORD_BYTES } from "../../lib/dataplane/struct-layout.js";

const { structs, enums, lengths } = HOST_BPF;
const TABLE = inWords(structs.port_table);
const NUMBERS = inWords(structs.tcp_numbers);
const { MACHINE_PORT, UNREAD } = enums.port_word;
const { KERNEL_CHOOSING, AGENT_CHOOSING } = enums.machine_word;
const FLAGS = TRANSLATED | FOR_ANY | FOR_NEWER | FOR_SAME;

export class SharedPortTable implements PortTable {
  readonly #words: Uint32Array;
  readonly #ranges: Uint16Array;

  /** Clears the memory, which the kernel does not use yet. */
  constructor(words: Uint32Array) {
    this.#words = words.fill(0, 0, TABLE.closed);
    const rangesAt = words.byteOffset + TABLE.ranges * WORD_BYTES;
    this.#ranges = new Uint16Array(words.buffer, rangesAt, lengths.port_table.ranges);
  }

  setRanges(ranges: readonly number[]): void {
    this.#ranges.set(ranges);
    Atomics.store(this.#words, TABLE.range_count, ranges.length);
  }

  machinePortOf(port: number): number {
    return this.#word(port) & MACHINE_PORT;
  }

  isReserved(port: number): boolean {
    const word = this.#word(port);
    return (word & MACHINE_PORT) !== 0 && (word & (FOR_ANY | FOR_NEWER)) === 0;
  }

  hasUnread(port: number): boolean {
    return this.#word(port) >= UNREAD;
  }

  packetsRead(port: number, count: number): void {
    Atomics.sub(this.#words, TABLE.by_vip_port + port, count * UNREAD);
  }

  setPort(port: number, word: number): boolean {
    const before = this.#word(port);
    return before < UNREAD && Atomics.compareExchange(this.#words, TABLE.by_vip_port + port, before, word) === before;
  }

  setNumbers(port: number, sequence: number, timestamp: number): void {
    const at = TABLE.closed + port * NUMBERS.words;
    this.#words[at + NUMBERS.sequence] = sequence;
    this.#words[at + NUMBERS.timestamp] = timestamp;
  }

  withhold(port: number): void {
    Atomics.and(this.#words, TABLE.by_vip_port + port, ~FLAGS);
  }

  claimPort(port: number): boolean {
    return this.setPort(port, this.machinePortOf(port));
  }

  claimMachinePort(machinePort: number): boolean {
    return this.setMachinePort(machinePort, AGENT_CHOOSING);
  }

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
