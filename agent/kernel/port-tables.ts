/** Busy destinations in the kernel's maps, and the memory of their port tables (`host-outbound.h`). */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { type KernelDestination, type KernelPorts, type PortTable } from "../../lib/dataplane/kernel-ports.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { nameOfKey } from "./host-programs.js";
import type { FlowEntry, FlowMaps, MachineInterfaces } from "./flow-maps.js";
import { SharedPortTable } from "./port-table.js";
import { type KernelClock, seenNow, SYSTEM_CLOCK } from "./seen-clock.js";
import { createShared } from "../../lib/linux/bpf/on-demand.js";

const { destination: DESTINATION } = HOST_BPF.structs;
const TABLE = inWords(HOST_BPF.structs.port_table);

interface OpenTable {
  readonly dipId: number;
  readonly machine: MachineInterfaces | undefined;
  readonly entries: readonly FlowEntry[];
  readonly words: Uint32Array;
}

export class PortTables implements KernelPorts {
  readonly #destinations: BpfMap;
  readonly #tables: BpfMap;
  readonly #flows: Pick<FlowMaps, "machine" | "entriesOf">;
  readonly #clock: KernelClock;
  readonly #open = new Map<number, OpenTable>();
  /** Memory of the tables that have ever been opened, by index. Most hosts never need one. */
  readonly #memory: Uint32Array[] = [];

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>, flows: Pick<FlowMaps, "machine" | "entriesOf">, clock = SYSTEM_CLOCK) {
    this.#clock = clock;
    this.#destinations = new BpfMap(maps.get("destinations")!);
    this.#tables = new BpfMap(maps.get("port_tables")!);
    this.#flows = flows;
  }

  open(index: number, destination: KernelDestination): PortTable | null {
    const { dipId, mssBytes } = destination;
    const entries = this.#flows.entriesOf(dipId, { ...destination, dipPort: 0, vipPort: 0 }, DESTINATION.sizeof);
    // Answers to machines that share locator, VIP and destination have one key, which leads to one table.
    const taken = new Set([...this.#open.values()].flatMap((table) => table.entries.map(({ key }) => nameOfKey(key))));
    if (entries.length === 0 || entries.some(({ key }) => taken.has(nameOfKey(key)))) return null;
    const words = (this.#memory[index] ??= new Uint32Array(
      createShared(this.#tables, index, HOST_BPF.maps.port_tables),
    ));
    for (const { key, value } of entries) {
      value.setUint32(DESTINATION.table, index, true);
      value.setUint32(DESTINATION.mss, mssBytes, true);
      this.#destinations.set(key, value);
    }
    this.#open.set(index, { dipId, machine: this.#flows.machine(dipId), entries, words });
    return new SharedPortTable(words);
  }

  renew(index: number): boolean {
    const table = this.#open.get(index);
    if (table === undefined || table.machine !== this.#flows.machine(table.dipId)) return false;
    Atomics.store(table.words, TABLE.renewed, seenNow(this.#clock) || 1); // never 0
    return true;
  }

  close(index: number): void {
    const table = this.#open.get(index);
    if (table === undefined) return;
    Atomics.store(table.words, TABLE.renewed, 0);
    for (const { key } of table.entries) this.#destinations.delete(key);
    this.#open.delete(index);
  }
}
