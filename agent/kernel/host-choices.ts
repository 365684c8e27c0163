/** The tables by which the kernel chooses among machines that share a locator (`host-choices.h`). */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { KernelChoice, KernelEndpoint } from "../../lib/dataplane/known-flow.js";
import { createShared } from "../../lib/linux/bpf/on-demand.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { tagOf } from "../../lib/packet/syn-note.js";
import { nameOfKey } from "./host-programs.js";

const { choice: CHOICE } = HOST_BPF.structs;
const { choices: CHOICES, slot_owners: OWNERS } = HOST_BPF.maps;

/** `key`: a `struct endpoint_key` with the locator. */
export interface ChoiceRecord {
  readonly key: DataView;
  readonly choice: KernelChoice;
}

export class HostChoices {
  readonly #choices: BpfMap;
  readonly #slotOwners: BpfMap;
  readonly #tagged: BpfMap;
  /** Content of that map. */
  #tags = new Map<number, number>();
  /** Null until there is a choice: most hosts never need it. */
  #owners: Uint16Array | null = null;
  /** Keys in the kernel with the names of their values, by their own names. */
  readonly #stored = new Map<string, { readonly key: DataView; readonly value: string }>();

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#choices = new BpfMap(maps.get("choices")!); // all are there
    this.#slotOwners = new BpfMap(maps.get("slot_owners")!);
    this.#tagged = new BpfMap(maps.get("tagged")!);
  }

  /** Sets the machines that the note on a SYN can name. The agent gets the flows of two that have the same tag. */
  setTags(endpoints: readonly KernelEndpoint[]): void {
    const tags = new Map<number, number>();
    for (const { dipId, machine } of endpoints)
      tags.set(tagOf(dipId), (tags.get(tagOf(dipId)) ?? machine) === machine ? machine : 0);
    for (const tag of this.#tags.keys()) if (!tags.has(tag)) this.#tagged.delete(Uint32Array.of(tag));
    for (const [tag, machine] of tags)
      if (this.#tags.get(tag) !== machine) this.#tagged.set(Uint32Array.of(tag), Uint32Array.of(machine));
    this.#tags = tags;
  }

  /**
   * Replaces all choices. The agent gets the flows of the first ones if there is no room. Meanwhile the kernel may read
   * slots of another pool. It then finds no endpoint, or that of another member of the rule.
   */
  replace(records: readonly ChoiceRecord[]): void {
    const distinct = new Map(records.map((record) => [nameOfKey(record.key), record])); // members repeat their keys
    const wanted = new Map([...distinct].slice(-CHOICES.entries));
    for (const [name, { key }] of this.#stored) if (!wanted.has(name)) this.#remove(name, key);
    const firstSlots = new Map<Uint16Array, number>();
    let usedSlots = 0;
    for (const [name, { choice, key }] of wanted) {
      const owners = (this.#owners ??= new Uint16Array(createShared(this.#slotOwners, 0, OWNERS)));
      if (!firstSlots.has(choice.owners) && usedSlots + choice.owners.length <= owners.length) {
        owners.set(choice.owners, usedSlots);
        firstSlots.set(choice.owners, usedSlots);
        usedSlots += choice.owners.length;
      }
      const first = firstSlots.get(choice.owners);
      if (first === undefined) this.#remove(name, key);
      else this.#put(name, key, valueOf(choice, first));
    }
  }

  #put(name: string, key: DataView, value: DataView): void {
    if (this.#stored.get(name)?.value === nameOfKey(value)) return;
    this.#choices.set(key, value);
    this.#stored.set(name, { key, value: nameOfKey(value) });
  }

  #remove(name: string, key: DataView): void {
    if (this.#stored.delete(name)) this.#choices.delete(key);
  }
}

function valueOf({ hashKey, distribution, owners, readsNotes }: KernelChoice, first: number): DataView {
  const bytes = new Uint8Array(CHOICE.sizeof);
  bytes.set(hashKey, CHOICE.hash_key);
  const value = new DataView(bytes.buffer);
  value.setUint32(CHOICE.distribution, distribution, true);
  value.setUint32(CHOICE.first, first, true);
  value.setUint32(CHOICE.size, owners.length, true);
  value.setUint32(CHOICE.reads_notes, Number(readsNotes), true);
  return value;
}
