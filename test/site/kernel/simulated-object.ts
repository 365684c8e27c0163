/** The programs of a host or MUX, compiled with `simulated.h`: their clock and random numbers follow the test. */
import type { KernelClock } from "../../../agent/kernel/seen-clock.js";
import { BpfObject, programFile } from "../../../lib/linux/bpf/bpf.js";
import { mapMemory, type SharedMemory } from "../../../lib/linux/system.js";

/** Offsets in `simulated` (simulated.h). */
const SIMULATED = { nowNs: 0, random: 8, bytes: 16 };
/** Initial value of `simulated.random`. */
export const FIRST_RANDOM = 1;
/** Time in ns for which the server has run when virtual time begins. The programs take a time of 0 for none. */
const UPTIME_NS = 1_000_000_000_000n;

export const virtualKernelClock = (nowMs: () => number): KernelClock => ({
  nowMs,
  nowNs: () => UPTIME_NS + BigInt(Math.floor(nowMs() * 1e6)),
});

type LoadOptions = ConstructorParameters<typeof BpfObject> extends [string, ...infer Rest] ? Rest : never;

export class SimulatedObject extends BpfObject {
  readonly #memory: SharedMemory;
  readonly #simulated: DataView;

  constructor(name: "host" | "local" | "mux", ...options: LoadOptions) {
    super(programFile(`simulated-${name}.bpf.o`, import.meta.url), ...options);
    this.#memory = mapMemory(SIMULATED.bytes, this.map(".data").fd);
    this.#simulated = new DataView(this.#memory.bytes);
  }

  seed(random: number): void {
    this.#simulated.setUint32(SIMULATED.random, random, true);
  }

  /** Call this before each run of a program. */
  follow(clock: KernelClock): void {
    this.#simulated.setBigUint64(SIMULATED.nowNs, clock.nowNs(), true);
  }

  override close(): void {
    this.#memory.free();
    super.close();
  }
}
