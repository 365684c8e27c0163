/** The tables by which the kernel chooses among backends that share a locator (`host-maglev.h`). */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { MaglevParams, KernelEndpoint } from "../../lib/dataplane/offloaded-flow.js";
import { createShared } from "../../lib/linux/bpf/on-demand.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { tagOf } from "../../lib/packet/backend-tag.js";
import { nameOfKey } from "./host-programs.js";

const { maglev_params: PARAMS } = HOST_BPF.structs;
const { maglev_params: PARAMS_MAP, slot_owners: OWNERS } = HOST_BPF.maps;

/** The Maglev table for one locator and VIP port. `key`: a `struct endpoint_key` with the locator. */
export interface MaglevRecord {
  readonly key: DataView;
  readonly maglev: MaglevParams;
}

export class MaglevMaps {
  readonly #params: BpfMap;
  readonly #slotOwners: BpfMap;
  readonly #tagged: BpfMap;
  /** Content of the map `tagged`: backend number by tag; 0: several backends have the tag. */
  #tags = new Map<number, number>();
  /** Memory of `slot_owners`. Null until the first Maglev table is written: most hosts never need one. */
  #owners: Uint16Array | null = null;
  /** Entries of `maglev_params` by `nameOfKey` of their key. `value` is `nameOfKey` of the value. */
  readonly #stored = new Map<string, { readonly key: DataView; readonly value: string }>();

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#params = new BpfMap(maps.get("maglev_params")!); // all are there
    this.#slotOwners = new BpfMap(maps.get("slot_owners")!);
    this.#tagged = new BpfMap(maps.get("tagged")!);
  }

  /** Sets the backends that a SYN's backend tag can name. If two share a tag, the agent handles their flows. */
  setTags(endpoints: readonly KernelEndpoint[]): void {
    const tags = new Map<number, number>();
    for (const { dipId, backend } of endpoints)
      tags.set(tagOf(dipId), (tags.get(tagOf(dipId)) ?? backend) === backend ? backend : 0);
    for (const tag of this.#tags.keys()) if (!tags.has(tag)) this.#tagged.delete(Uint32Array.of(tag));
    for (const [tag, backend] of tags)
      if (this.#tags.get(tag) !== backend) this.#tagged.set(Uint32Array.of(tag), Uint32Array.of(backend));
    this.#tags = tags;
  }

  /**
   * Replaces all Maglev parameters and tables. The agent handles the flows of records that do not fit. During the
   * update the kernel may read another pool's slots, and then finds no endpoint, or another member of the rule.
   */
  replace(records: readonly MaglevRecord[]): void {
    const distinct = new Map(records.map((record) => [nameOfKey(record.key), record])); // members repeat their keys
    const wanted = new Map([...distinct].slice(-PARAMS_MAP.entries));
    for (const [name, { key }] of this.#stored) if (!wanted.has(name)) this.#remove(name, key);
    const firstSlots = new Map<Uint16Array, number>();
    let usedSlots = 0;
    for (const [name, { maglev, key }] of wanted) {
      const owners = (this.#owners ??= new Uint16Array(createShared(this.#slotOwners, 0, OWNERS)));
      if (!firstSlots.has(maglev.owners) && usedSlots + maglev.owners.length <= owners.length) {
        owners.set(maglev.owners, usedSlots);
        firstSlots.set(maglev.owners, usedSlots);
        usedSlots += maglev.owners.length;
      }
      const first = firstSlots.get(maglev.owners);
      if (first === undefined) this.#remove(name, key);
      else this.#put(name, key, valueOf(maglev, first));
    }
  }

  #put(name: string, key: DataView, value: DataView): void {
    if (this.#stored.get(name)?.value === nameOfKey(value)) return;
    this.#params.set(key, value);
    this.#stored.set(name, { key, value: nameOfKey(value) });
  }

  #remove(name: string, key: DataView): void {
    if (this.#stored.delete(name)) this.#params.delete(key);
  }
}

function valueOf({ hashKey, distribution, owners, readsTags }: MaglevParams, first: number): DataView {
  const bytes = new Uint8Array(PARAMS.sizeof);
  bytes.set(hashKey, PARAMS.hash_key);
  const value = new DataView(bytes.buffer);
  value.setUint32(PARAMS.distribution, distribution, true);
  value.setUint32(PARAMS.first, first, true);
  value.setUint32(PARAMS.size, owners.length, true);
  value.setUint32(PARAMS.reads_tags, Number(readsTags), true);
  return value;
}
