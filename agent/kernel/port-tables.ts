/** SNAT policies, port sets and ranges for outbound flows that the kernel begins (`host-outbound.h`, `host-snat.h`). */
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import type { Acl } from "../../lib/dataplane/acl.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import {
  type SnatPolicy,
  type SnatTable,
  type PortSetStats,
  type KernelPorts,
  type KernelPortSet,
  OFFERED_RANGES,
  type OpenSession,
  PORT_SETS,
} from "../../lib/dataplane/kernel-ports.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { createShared, openShared } from "../../lib/linux/bpf/on-demand.js";
import { mapMemory } from "../../lib/linux/system.js";
import { readAddress, writeAddress } from "../../lib/packet/address-words.js";
import { clearMap } from "./bpf-batch.js";
import { SharedSnatTable } from "./snat-table.js";
import type { FlowMaps } from "./flow-maps.js";
import { HostAcls } from "./host-acls.js";
import { nameOfKey } from "./host-programs.js";
import { idleMs, type KernelClock, seenNow, SYSTEM_CLOCK, toSeen } from "./seen-clock.js";

const { structs, lengths, maps: MAPS } = HOST_BPF;
const {
  snat_table: TABLE,
  port_set: SET,
  snat_policy: POLICY,
  snat_policy_key: KEY,
  port_class: CLASS,
  vip_group: GROUP,
} = structs;
const USABLE_WORDS = lengths.port_set.usable;
/** Number of counters in a `struct port_set`. They are contiguous, from `begun` on. */
const COUNTERS = 5;
/** Time in ms for which the kernel begins SNAT sessions after the last `renew`; (T3) in host-snat.h. */
const LEASE_MS = 99_000;
/** Maximum time in ms between a program allocating a SNAT port and logging the flow's first packet. */
const LOGGING_MS = 50;

type Backends = Pick<FlowMaps, "backend" | "backendsVersion" | "hasLostOne" | "writePathTo">;

export class PortTables implements KernelPorts {
  readonly #policies: BpfMap;
  readonly #outer: BpfMap;
  readonly #aclMap: BpfMap;
  readonly #acls: HostAcls;
  readonly #logState: Uint32Array;
  readonly #backends: Backends;
  readonly #clock: KernelClock;
  readonly #sets = new Map<number, KernelPortSet>();
  /** Values of the port sets' counters at the last `takeStats`. */
  readonly #taken = new Uint32Array(PORT_SETS * COUNTERS);
  /** Memory of the SNAT table. Null until `open`, unless a former process has left one. Most hosts never need it. */
  #memory: ArrayBuffer | null;
  #view: DataView = new DataView(new ArrayBuffer(0));
  #words: Uint32Array = new Uint32Array(0);
  #table: SharedSnatTable | null = null;
  #wanted: readonly SnatPolicy[] = [];
  /** Keys in the map `snat_policies`, by `nameOfKey`. */
  #stored = new Map<string, DataView>();
  #backendsVersion = -1;
  /** Indexes of a former process's closed sessions whose ports are still held, by `#nameOf` their port set. */
  #holds = new Map<string, readonly number[]>();

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>, backends: Backends, clock = SYSTEM_CLOCK) {
    this.#clock = clock;
    this.#policies = new BpfMap(maps.get("snat_policies")!); // all are there
    this.#outer = new BpfMap(maps.get("snat_table")!);
    this.#aclMap = new BpfMap(maps.get("snat_acls")!);
    this.#acls = new HostAcls(this.#aclMap);
    this.#logState = new Uint32Array(mapMemory(structs.log_state.sizeof, maps.get("log_state")).bytes);
    this.#backends = backends;
    this.#memory = openShared(this.#outer, MAPS.snat_table);
  }

  formerLeaseMs(): number {
    if (this.#backends.hasLostOne) return 0; // a new backend may reuse the removed backend's address
    const renewed = this.#memory === null ? 0 : new Uint32Array(this.#memory)[TABLE.renewed / 4]!;
    return renewed === 0 ? 0 : Math.max(0, LEASE_MS - idleMs(seenNow(this.#clock), renewed));
  }

  takeFormer(): readonly OpenSession[] {
    if (this.#memory === null) return [];
    this.suspend();
    clearMap(this.#policies, MAPS.snat_policies);
    clearMap(this.#aclMap, MAPS.snat_acls);
    const table = new SharedSnatTable(this.#memory, this.#clock);
    const sessions = table.openSessions();
    // Free the sessions, or the next process would take them over again.
    for (const { index, cookie, dipPort } of sessions) table.free(index, cookie, dipPort);
    return sessions;
  }

  open(): SnatTable {
    const isFormer = this.#memory !== null;
    const memory = (this.#memory ??= createShared(this.#outer, 0, MAPS.snat_table));
    this.#view = new DataView(memory);
    this.#words = new Uint32Array(memory);
    this.#table = new SharedSnatTable(memory, this.#clock);
    if (isFormer) {
      const names = Array.from({ length: PORT_SETS }, (_, set) => this.#nameOf(set));
      this.#holds = new Map([...this.#table.keepHolds()].map(([set, indexes]) => [names[set] ?? "", indexes]));
    }
    return this.#table;
  }

  renew(): void {
    if (this.#backendsVersion !== this.#backends.backendsVersion) {
      this.#backendsVersion = this.#backends.backendsVersion;
      for (const [set, description] of this.#sets) this.#writeSet(set, description);
      this.setPolicies(this.#wanted);
    }
    Atomics.store(this.#words, TABLE.renewed / 4, seenNow(this.#clock) || 1);
  }

  suspend(): void {
    if (this.#memory !== null) Atomics.store(new Uint32Array(this.#memory), TABLE.renewed / 4, 0);
  }

  setPortSet(set: number, description: KernelPortSet): void {
    this.#sets.set(set, description);
    this.#writeSet(set, description);
  }

  removePortSets(sets: ReadonlySet<number>): void {
    for (const set of sets) {
      this.#sets.delete(set);
      this.#store(set, SET.protocol, 0);
      this.#writeRanges(set, 0, []);
    }
    this.#table?.freeSets(sets);
  }

  setRanges(ranges: ReadonlyMap<number, readonly number[]>): void {
    let first = 0;
    for (const [set, all] of ranges) {
      const offered = all.slice(0, OFFERED_RANGES - first);
      this.#writeRanges(set, first, offered);
      first += offered.length;
    }
  }

  withdrawRange(set: number, range: number): void {
    Atomics.and(this.#words, wordOf(set, SET.usable) + (range >>> 5), ~(1 << range));
  }

  mayHaveUnread(set: number, range: number): boolean {
    const mark = (mixWords(set, 0, 0, 0) + range) & (OFFERED_RANGES - 1);
    const takenAt = Atomics.load(this.#words, TABLE.taken_at / 4 + mark);
    const readAt = this.#logState[inWords(structs.log_state).alive]! - toSeen(LOGGING_MS);
    // Times wrap around, so a `takenAt` in the future is really an old time.
    return takenAt !== 0 && (takenAt - readAt) >>> 0 <= (seenNow(this.#clock) + 1 - readAt) >>> 0;
  }

  setPolicies(policies: readonly SnatPolicy[]): void {
    this.#wanted = policies;
    const acls = policies.flatMap(({ outside, classes, groups }) => [
      outside,
      ...[...classes, ...groups].map(({ acl }) => acl),
    ]);
    // Delete the policies before their ACLs: a VIP group without its ACL would lose its destinations to another group.
    const numbers = this.#acls.replace(acls, () => {
      for (const key of this.#stored.values()) this.#policies.delete(key);
    });
    const before = this.#stored;
    this.#stored = new Map();
    for (const policy of policies) {
      const key = this.#keyOf(policy);
      if (key === null) continue;
      this.#policies.set(key, valueOf(policy, numbers));
      this.#stored.set(nameOfKey(key), key);
    }
    for (const [name, key] of before) if (!this.#stored.has(name)) this.#policies.delete(key);
  }

  takeStats(set: number): PortSetStats | null {
    const at = wordOf(set, SET.begun);
    let hasChanged = false;
    for (let counter = 0; counter < COUNTERS; counter++)
      hasChanged ||= this.#words[at + counter] !== this.#taken[set * COUNTERS + counter];
    if (!hasChanged) return null;
    const increase = (counter: number): number => {
      const [before, now] = [this.#taken[set * COUNTERS + counter]!, this.#words[at + counter]!]; // both are in range
      this.#taken[set * COUNTERS + counter] = now;
      return (now - before) >>> 0;
    };
    const [begun, packetsIn, packetsOut] = [increase(0), increase(1), increase(2)];
    return { begun, packetsIn, packetsOut, bytesIn: increase(3), bytesOut: increase(4) };
  }

  /** Returns the policy's key in `snat_policies`; null: its backend is not connected. */
  #keyOf({ dipId, protocol }: SnatPolicy): DataView | null {
    const backend = this.#backends.backend(dipId);
    if (backend === undefined) return null;
    const key = new DataView(new ArrayBuffer(KEY.sizeof));
    writeAddress(key, KEY.dip, backend.address);
    key.setUint32(KEY.from, backend.from, true);
    key.setUint32(KEY.protocol, protocol, true);
    return key;
  }

  /** Writes a port set. If the kernel cannot translate its replies, protocol 0 disables the set. */
  #writeSet(set: number, description: KernelPortSet): void {
    const at = wordOf(set, 0) * 4;
    const from = this.#backends.writePathTo(this.#view, at + SET.in, description);
    writeAddress(this.#view, at + SET.vip, description.vip);
    writeAddress(this.#view, at + SET.locator, description.locator);
    this.#store(set, SET.mss, description.mssBytes);
    this.#store(set, SET.from, from ?? 0);
    this.#store(set, SET.protocol, from === null ? 0 : description.protocol);
    const name = this.#nameOf(set);
    this.#table?.giveHolds(this.#holds.get(name) ?? [], set);
    this.#holds.delete(name);
  }

  /** Returns a name of the set's backend, VIP and protocol that is the same in each process. */
  #nameOf(set: number): string {
    const at = wordOf(set, 0) * 4;
    const addresses = [SET.in + structs.flow.address, SET.vip].map((field) => readAddress(this.#view, at + field));
    return [...addresses, this.#words[wordOf(set, SET.protocol)]].join();
  }

  /** Writes a set's ranges. Meanwhile the kernel may read another set's range, but skips it: it is not in `usable`. */
  #writeRanges(set: number, first: number, ranges: readonly number[]): void {
    const usable = new Uint32Array(USABLE_WORDS);
    for (const range of ranges) usable[range >>> 5]! |= 1 << range;
    this.#words.set(usable, wordOf(set, SET.usable));
    new Uint16Array(this.#words.buffer, TABLE.offered, OFFERED_RANGES).set(ranges, first);
    this.#store(set, SET.first, first);
    this.#store(set, SET.count, ranges.length);
  }

  #store(set: number, field: number, value: number): void {
    Atomics.store(this.#words, wordOf(set, field), value);
  }
}

/** Index of a field of a port set among the words of the table. */
const wordOf = (set: number, field: number): number => (TABLE.sets + set * SET.sizeof + field) / 4;

/** Returns a `struct snat_policy`. `numbers`: the id of each of its ACLs in the kernel's map. */
function valueOf({ outside, remotePortMax, classes, groups }: SnatPolicy, numbers: ReadonlyMap<Acl, number>): DataView {
  const value = new DataView(new ArrayBuffer(POLICY.sizeof));
  const put = (at: number, number: number): void => value.setUint32(at, number, true);
  put(POLICY.outside, numbers.get(outside)!);
  put(POLICY.remote_port_max, remotePortMax);
  put(POLICY.class_count, classes.length);
  put(POLICY.group_count, groups.length);
  for (const [index, { firstPort, acl }] of classes.entries()) {
    const at = POLICY.classes + index * CLASS.sizeof;
    put(at + CLASS.first_port, firstPort);
    put(at + CLASS.acl, numbers.get(acl)!);
  }
  for (const [index, { acl, sets }] of groups.entries()) {
    const at = POLICY.groups + index * GROUP.sizeof;
    put(at + GROUP.acl, numbers.get(acl)!);
    put(at + GROUP.count, sets.length);
    for (const [index, set] of sets.entries()) value.setUint16(at + GROUP.sets + 2 * index, set, true);
  }
  return value;
}
