/** Leases of fenced members in the kernel's map (`host-leases.h`). */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { PortLease } from "../../lib/dataplane/offloaded-flow.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { writeAddress } from "../../lib/packet/address-words.js";
import { readMap } from "./bpf-batch.js";
import { copyOf, nameOfKey } from "./host-programs.js";
import type { KernelClock } from "./seen-clock.js";

const KEY = HOST_BPF.structs.lease_key;

type LeasedPort = Omit<PortLease, "untilMs">;

function keyOf({ vip, protocol, port }: LeasedPort): DataView {
  const key = new DataView(new ArrayBuffer(KEY.sizeof));
  writeAddress(key, KEY.vip, vip);
  key.setUint16(KEY.port, port);
  key.setUint16(KEY.protocol, protocol, true);
  return key;
}

export class LeaseMap {
  readonly #map: BpfMap;
  readonly #clock: KernelClock;
  /** Keys in the map, by `nameOfKey`. Initially those that a former process has left. */
  #keys = new Map<string, DataView>();

  constructor(fd: number, clock: KernelClock) {
    this.#clock = clock;
    this.#map = new BpfMap(fd);
    readMap(fd, HOST_BPF.maps.leases, (key) => this.#keys.set(nameOfKey(key), copyOf(key)));
  }

  has(port: LeasedPort): boolean {
    return this.#keys.size > 0 && this.#keys.has(nameOfKey(keyOf(port)));
  }

  replace(leases: readonly PortLease[]): void {
    // The kernel's clock is read first. A pause between the two readings then shortens the leases.
    const originNs = this.#clock.nowNs() - BigInt(Math.ceil(this.#clock.nowMs() * 1e6));
    const before = this.#keys;
    this.#keys = new Map();
    for (const { untilMs, ...port } of leases) {
      const key = keyOf(port);
      const untilNs = untilMs === -Infinity ? 0n : originNs + BigInt(Math.floor(untilMs * 1e6));
      this.#map.set(key, BigUint64Array.of(untilNs));
      this.#keys.set(nameOfKey(key), key);
    }
    for (const [name, key] of before) if (!this.#keys.has(name)) this.#map.delete(key);
  }
}
