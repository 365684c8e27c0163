/**
 * Guards in the kernel's map (`host-guards.h`). A changed guard gets a new number, and an old one loses its shortest
 * prefixes first. A guard that is half written or half deleted therefore lets no flow pass that it denies.
 */
import { type Guard, OPEN } from "../../lib/dataplane/guard.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { prefixKey } from "./host-programs.js";

const { guard_key: KEY, prefix: PREFIX, address: ADDRESS } = HOST_BPF.structs;
/** Number of the guard `OPEN`. */
const OPEN_NUMBER = 0;
const NUMBER_BITS = 32;

interface Stored {
  readonly number: number;
  /** Shortest prefixes first. */
  readonly keys: readonly DataView[];
}

export class HostGuards {
  readonly #map: BpfMap;
  /** Guards by their text. */
  readonly #stored = new Map<string, Stored>();
  #lastNumber = OPEN_NUMBER;

  constructor(map: BpfMap) {
    this.#map = map;
  }

  /**
   * Replaces all guards, and returns their numbers. Equal guards keep their number. Together they may have
   * `GUARD_ENTRIES_MAX` prefixes. `beforeRemoval` is called once if any guard goes.
   */
  replace(guards: Iterable<Guard>, beforeRemoval?: () => void): ReadonlyMap<Guard, number> {
    const names = new Map([...new Set(guards)].map((guard) => [guard, JSON.stringify(guard)]));
    names.delete(OPEN);
    const wanted = new Set(names.values());
    if ([...this.#stored.keys()].some((name) => !wanted.has(name))) beforeRemoval?.();
    for (const [name, { keys }] of this.#stored) {
      if (wanted.has(name)) continue;
      for (const key of keys) this.#map.delete(key);
      this.#stored.delete(name);
    }
    const numbers = new Map([[OPEN, OPEN_NUMBER]]);
    for (const [guard, name] of names) {
      const stored = this.#stored.get(name) ?? this.#write(guard);
      this.#stored.set(name, stored);
      numbers.set(guard, stored.number);
    }
    return numbers;
  }

  #write(guard: Guard): Stored {
    const number = ++this.#lastNumber;
    const keys = guard.map(({ prefix, allows, rank = 1 }) => {
      const key = keyOf(number, prefix);
      this.#map.set(key, Uint32Array.of(allows ? rank : 0));
      return key;
    });
    return { number, keys: keys.sort((a, b) => a.getUint32(KEY.bits, true) - b.getUint32(KEY.bits, true)) };
  }
}

function keyOf(guard: number, prefix: string): DataView {
  const peers = prefixKey(prefix);
  const key = new DataView(new ArrayBuffer(KEY.sizeof));
  key.setUint32(KEY.bits, NUMBER_BITS + peers.getUint32(PREFIX.bits, true), true);
  key.setUint32(KEY.guard, guard, true);
  new Uint8Array(key.buffer).set(new Uint8Array(peers.buffer, PREFIX.address, ADDRESS.sizeof), KEY.peer);
  return key;
}
