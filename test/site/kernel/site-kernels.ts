/** The eBPF programs of all MUXes and hosts of a virtual site. They need root. */
import assert from "node:assert/strict";
import type { AgentConfig } from "../../../agent/config.js";
import type { Env } from "../../../lib/runtime/env.js";
import type { MuxConfig } from "../../../mux/config.js";
import type { LoadOptions } from "../../../mux/kernel/load-programs.js";
import type { MachineKernel } from "../../kit/fake-datagrams.js";
import { HostKernel } from "./host-kernel.js";
import { MuxKernel } from "./mux-kernel.js";
import { ObjectLoan } from "./object-loan.js";

export class SiteKernels {
  readonly #machineOf: (env: Env) => MachineKernel;
  readonly #objects = new ObjectLoan();
  /** By the address at which they get packets from the router. Also below. */
  readonly #muxes = new Map<string, MuxKernel>();
  readonly #hosts = new Map<string, HostKernel>();
  /** Programs of earlier agents. They run until the next agent has started. */
  readonly #replaced: HostKernel[] = [];

  constructor(machineOf: (env: Env) => MachineKernel) {
    this.#machineOf = machineOf;
  }

  /** Every other MUX has XDP. */
  ofMux(env: Env, { io }: MuxConfig, options: LoadOptions): MuxKernel {
    assert(io.kind === "fabric");
    this.#muxes.get(io.listen)?.close();
    const place = [...new Set([...this.#muxes.keys(), io.listen])].indexOf(io.listen);
    const hook = place % 2 === 0 ? "xdp" : "tc";
    const machine = this.#machineOf(env);
    const kernel = new MuxKernel({ ...options, env, objects: this.#objects, machine, config: io, hook });
    this.#muxes.set(io.listen, kernel);
    return kernel;
  }

  /** Returns the programs of the MUX that gets its packets at this address. */
  muxAt(address: string): MuxKernel {
    return this.#muxes.get(address)!; // the caller names a MUX that was started
  }

  ofHost(env: Env, { io, dips }: AgentConfig): HostKernel {
    assert(io.kind === "fabric");
    const machine = this.#machineOf(env);
    const before = this.#hosts.get(io.listen);
    if (before !== undefined) this.#replaced.push(before);
    const former = machine.intercepts(io.listen) ? (before ?? null) : null;
    const kernel = new HostKernel({ env, objects: this.#objects, machine, config: io, dips, former });
    this.#hosts.set(io.listen, kernel);
    return kernel;
  }

  /** Call it when no packet is under way any more. */
  close(): void {
    for (const kernel of [...this.#muxes.values(), ...this.#hosts.values(), ...this.#replaced.splice(0)])
      kernel.close();
    this.#muxes.clear();
    this.#hosts.clear();
    this.#objects.giveBack();
  }
}
