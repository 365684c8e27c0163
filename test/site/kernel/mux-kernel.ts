/**
 * The eBPF programs of a MUX in a virtual site. Each packet runs through them by BPF_PROG_TEST_RUN, and the process
 * gets only what they pass on. As on a server, they work while the process is paused, and end with it.
 */
import assert from "node:assert/strict";
import type { KernelClock } from "../../../agent/kernel/seen-clock.js";
import { decodeFrame, PacketFramer } from "../../../lib/dataplane/fabric-frame.js";
import type { Env } from "../../../lib/runtime/env.js";
import type { FabricIoConfig } from "../../../mux/config.js";
import { NO_ROUTE } from "../../../mux/dataplane/offload/kernel-tables.js";
import type { MuxDataplane } from "../../../mux/dataplane/mux-dataplane.js";
import { largestSizes } from "../../../mux/dataplane/table-sizes.js";
import type { LoadOptions } from "../../../mux/kernel/load-programs.js";
import { MuxProgram } from "../../../mux/kernel/mux-program.js";
import { TableGrowth } from "../../../mux/kernel/table-growth.js";
import type { KernelForwarder } from "../../../mux/mux.js";
import type { MachineKernel } from "../../kit/fake-datagrams.js";
import { TO_ROUTER, XDP } from "../../linux/kernel-bench.js";
import { ProgramRun } from "../../linux/run-program.js";
import { forwardedByKernel } from "./forwarded.js";
import type { ObjectLoan } from "./object-loan.js";
import { SimulatedObject, virtualKernelClock } from "./simulated-object.js";

export interface MuxKernelOptions extends LoadOptions {
  readonly env: Env;
  readonly objects: ObjectLoan;
  readonly machine: MachineKernel;
  readonly config: FabricIoConfig;
  /** "xdp": as at a NIC, where the tc hook gets what XDP passes on. "tc": as at a veth. */
  readonly hook: "xdp" | "tc";
}

export class MuxKernel implements KernelForwarder {
  readonly kernel: MuxProgram;
  readonly #options: MuxKernelOptions;
  readonly #framer = new PacketFramer();
  readonly #runs = new Map<string, ProgramRun>();
  readonly #clock: KernelClock;
  #growth: TableGrowth | null = null;

  constructor(options: MuxKernelOptions) {
    const { address, addressIpv6, layout, objects } = (this.#options = options);
    this.kernel = new MuxProgram({
      address,
      addressIpv6,
      open: (...args) => objects.open("mux", ...args),
      queueCount: 1,
      largest: largestSizes(layout),
    });
    for (const own of [address, addressIpv6]) if (own) this.kernel.listOwn(own, false);
    this.kernel.hops.set(NO_ROUTE, [TO_ROUTER]);
    this.#clock = virtualKernelClock(() => options.env.clock.nowMs());
  }

  serve({ kernelTables }: MuxDataplane): void {
    const { env, machine, config } = this.#options;
    this.#growth = new TableGrowth({
      clock: env.clock,
      log: env.log,
      program: this.kernel,
      tables: kernelTables!, // the data plane has got `kernel`
      attached: () => ({ balancers: [], use: () => this.#forgetPrograms() }),
      bytesMax: Infinity,
    });
    machine.intercept(config.listen, (bytes) => {
      const frame = decodeFrame(bytes);
      if (frame?.kind !== "packet" || !machine.holds(config.listen)) return false;
      const result = this.receive(frame.packet);
      if (result instanceof Uint8Array) machine.send(this.#framer.frame(result), config.listen, config.router);
      return result !== "for the process";
    });
  }

  tick(): void {
    this.kernel.markAlive(this.#clock.nowNs());
    this.#growth?.look();
  }

  close(): void {
    this.#growth?.stop();
    this.#forgetPrograms();
  }

  /** Runs the programs on a packet. Returns its tunnel packet if they forward it. */
  receive(packet: Uint8Array): Uint8Array | "dropped" | "for the process" {
    const result = this.#options.hook === "xdp" ? (this.#atXdp(packet) ?? this.#atTc(packet)) : this.#atTc(packet);
    if (result instanceof Uint8Array) forwardedByKernel.muxes++;
    return result ?? "for the process";
  }

  /** Null: the program passes the packet on. Also below. */
  #atXdp(packet: Uint8Array): Uint8Array | "dropped" | null {
    const { verdict, packet: tunnelled } = this.#run("take").xdp(packet);
    if (verdict === XDP.pass) return null;
    return verdict === XDP.tx ? tunnelled : "dropped";
  }

  #atTc(packet: Uint8Array): Uint8Array | "dropped" | null {
    const { action, packet: result } = this.#run("ananta_mux").tc(packet);
    if (Buffer.compare(result, packet) === 0) return action === "drop" ? "dropped" : null;
    return action === "redirect" ? result : "dropped";
  }

  /** Loads a program with its first packet: the verifier takes longer than many tests. */
  #run(program: string): ProgramRun {
    const { object } = this.kernel;
    assert(object instanceof SimulatedObject);
    const run = this.#runs.get(program) ?? new ProgramRun(object.program(program));
    this.#runs.set(program, run);
    object.follow(this.#clock);
    return run;
  }

  #forgetPrograms(): void {
    for (const run of this.#runs.values()) run.close();
    this.#runs.clear();
  }
}
