/**
 * Reuses loaded programs from test to test, because the kernel's verifier takes longer than most tests. A program is
 * bound to its maps, so these are emptied instead.
 */
import { readFileSync } from "node:fs";
import { clearMap, drainMap } from "../../../agent/kernel/bpf-batch.js";
import type { BpfMap } from "../../../lib/linux/bpf/bpf.js";
import { mapMemory } from "../../../lib/linux/system.js";
import { FIRST_RANDOM, SimulatedObject } from "./simulated-object.js";

type Arguments = ConstructorParameters<typeof SimulatedObject>;

/** Values of `enum bpf_map_type`, and a flag of maps. */
const [HASH, ARRAY, PROG_ARRAY, PERCPU_ARRAY, LRU_HASH, ARRAY_OF_MAPS] = [1, 2, 3, 6, 9, 12];
const BPF_F_MMAPABLE = 1 << 10;
/** Number of objects that wait for their next use. A host's maps take some tens of MB. */
const IDLE_MAX = 32;

const possibleProcessors = (): number =>
  Number(/(\d+)\s*$/.exec(readFileSync("/sys/devices/system/cpu/possible", "latin1"))![1]) + 1;

function infoOf(fd: number): Readonly<Record<"id" | "type" | "keyBytes" | "valueBytes" | "entries" | "flags", number>> {
  const text = readFileSync(`/proc/self/fdinfo/${fd}`, "utf8");
  const field = (name: string): number => Number(new RegExp(`^${name}:\\s+(\\w+)`, "m").exec(text)![1]);
  return {
    id: field("map_id"),
    type: field("map_type"),
    keyBytes: field("key_size"),
    valueBytes: field("value_size"),
    entries: field("max_entries"),
    flags: field("map_flags"),
  };
}

function empty(map: BpfMap): void {
  const info = infoOf(map.fd);
  const { type, entries } = info;
  const stride = 8 * Math.ceil(info.valueBytes / 8);
  if ((info.flags & BPF_F_MMAPABLE) !== 0) {
    const memory = mapMemory(entries * stride, map.fd);
    new Uint8Array(memory.bytes).fill(0);
    memory.free();
  } else if (type === ARRAY || type === PERCPU_ARRAY) {
    const zeros = new Uint8Array(stride * possibleProcessors());
    for (let index = 0; index < entries; index++) map.set(Uint32Array.of(index), zeros);
  } else if (type === PROG_ARRAY || type === ARRAY_OF_MAPS) {
    // Deleting an inner map waits for an RCU grace period.
    for (let index = 0; index < entries; index++)
      if (map.get(Uint32Array.of(index), new Uint32Array(1))) map.delete(Uint32Array.of(index));
  } else if (type === HASH || type === LRU_HASH) drainMap(map.fd, info, () => undefined);
  else clearMap(map, info);
}

class ReusedObject extends SimulatedObject {
  static #made = 0;
  readonly number = ReusedObject.#made++;
  readonly key: string;

  constructor(key: string, ...args: Arguments) {
    super(...args);
    this.key = key;
  }

  /** It stays open, because another object of its loan may share its maps. */
  override close(): void {}

  discard(): void {
    super.close();
  }
}

/** The one that has waited longest is first. */
const idle: ReusedObject[] = [];

/** The objects of one site or test. */
export class ObjectLoan {
  readonly #objects: ReusedObject[] = [];

  /** As `new SimulatedObject`. */
  open(...args: Arguments): SimulatedObject {
    const [name, constants = [], shared = new Map<string, number>(), sizes = {}] = args;
    const key = JSON.stringify([name, [...constants], [...shared].map(([map, fd]) => [map, infoOf(fd).id]), sizes]);
    // Always the oldest of equal objects, so that those which share its maps are found again, too.
    const [found] = idle.filter((object) => object.key === key).sort((a, b) => a.number - b.number);
    if (found !== undefined) {
      idle.splice(idle.indexOf(found), 1);
      for (const map of found.maps.keys()) if (!shared.has(map) && !map.startsWith(".rodata")) empty(found.map(map));
      if (!shared.has(".data")) found.seed(FIRST_RANDOM);
    }
    const object = found ?? new ReusedObject(key, ...args);
    this.#objects.push(object);
    return object;
  }

  /** Call it when nothing runs the programs or writes their maps any more. */
  giveBack(): void {
    idle.push(...this.#objects.splice(0));
    for (const object of idle.splice(0, Math.max(0, idle.length - IDLE_MAX))) object.discard();
  }
}
