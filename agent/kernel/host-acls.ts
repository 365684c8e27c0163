/**
 * ACLs in the kernel's map (`host-acls.h`). A changed ACL gets a new number, and an old ACL is deleted shortest
 * prefix first. An ACL that is half written or half deleted therefore lets no flow pass that it denies.
 */
import { type Acl, OPEN } from "../../lib/dataplane/acl.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { prefixKey } from "./host-programs.js";

const { acl_key: KEY, prefix: PREFIX, address: ADDRESS } = HOST_BPF.structs;
/** Number of the ACL `OPEN`. */
const OPEN_NUMBER = 0;
const NUMBER_BITS = 32;

interface Stored {
  readonly number: number;
  /** Keys of the ACL's entries in the kernel's map, shortest prefixes first. */
  readonly keys: readonly DataView[];
}

export class HostAcls {
  readonly #map: BpfMap;
  /** ACLs by their text. */
  readonly #stored = new Map<string, Stored>();
  #lastNumber = OPEN_NUMBER;

  constructor(map: BpfMap) {
    this.#map = map;
  }

  /**
   * Replaces all ACLs, and returns their numbers. Equal ACLs keep their number. Together they may have
   * `ACL_ENTRIES_MAX` prefixes. `beforeRemoval` is called once before any ACL is deleted.
   */
  replace(acls: Iterable<Acl>, beforeRemoval?: () => void): ReadonlyMap<Acl, number> {
    const names = new Map([...new Set(acls)].map((acl) => [acl, JSON.stringify(acl)]));
    names.delete(OPEN);
    const wanted = new Set(names.values());
    if ([...this.#stored.keys()].some((name) => !wanted.has(name))) beforeRemoval?.();
    for (const [name, { keys }] of this.#stored) {
      if (wanted.has(name)) continue;
      for (const key of keys) this.#map.delete(key);
      this.#stored.delete(name);
    }
    const numbers = new Map([[OPEN, OPEN_NUMBER]]);
    for (const [acl, name] of names) {
      const stored = this.#stored.getOrInsertComputed(name, () => this.#write(acl));
      numbers.set(acl, stored.number);
    }
    return numbers;
  }

  #write(acl: Acl): Stored {
    const number = ++this.#lastNumber;
    const keys = acl.map(({ prefix, allows, rank = 1 }) => {
      const key = keyOf(number, prefix);
      this.#map.set(key, Uint32Array.of(allows ? rank : 0));
      return key;
    });
    return { number, keys: keys.sort((a, b) => a.getUint32(KEY.bits, true) - b.getUint32(KEY.bits, true)) };
  }
}

function keyOf(acl: number, prefix: string): DataView {
  const peers = prefixKey(prefix);
  const key = new DataView(new ArrayBuffer(KEY.sizeof));
  key.setUint32(KEY.bits, NUMBER_BITS + peers.getUint32(PREFIX.bits, true), true);
  key.setUint32(KEY.acl, acl, true);
  new Uint8Array(key.buffer).set(new Uint8Array(peers.buffer, PREFIX.address, ADDRESS.sizeof), KEY.peer);
  return key;
}
