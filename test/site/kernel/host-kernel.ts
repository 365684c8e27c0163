/**
 * The eBPF programs of a Host Agent in a virtual site. Each packet of the host runs through them by BPF_PROG_TEST_RUN,
 * and the agent gets only what they hand over.
 *
 *     router --> ananta_wire  --> backend          agent --> ananta_sending --> router
 *     backend -> ananta_cable --> router         router --> ananta_calling --> router, for carried backends
 *                     `---------> agent
 *
 * As on a server, the programs work while the agent is paused or has ended, and the next agent takes their maps over.
 * A loss of power ends them.
 */
import assert from "node:assert/strict";
import { type DipConfig, type FabricIoConfig, isServer } from "../../../agent/config.js";
import { addressFlags } from "../../../agent/io/address-flags.js";
import { carriedIn } from "../../../agent/io/carried-backends.js";
import { DipsOfPort } from "../../../agent/io/dips-of-port.js";
import { HostFabricIo } from "../../../agent/io/host-fabric-io.js";
import type { PacketIo, PacketIoCounters } from "../../../agent/io/packet-io.js";
import { CarriedFlows } from "../../../agent/kernel/carried-flows.js";
import { FlowMaps } from "../../../agent/kernel/flow-maps.js";
import {
  CARRIED,
  ipv6Flag,
  KEPT_MAPS,
  mapsOf,
  SHARED_MAPS,
  writeAddresses,
} from "../../../agent/kernel/host-programs.js";
import { HostRouteMaps } from "../../../agent/kernel/host-route-maps.js";
import { LoggedPackets } from "../../../agent/kernel/logged-packets.js";
import { NewConnections } from "../../../agent/kernel/new-connections.js";
import { PacketLog } from "../../../agent/kernel/packet-log.js";
import { PortTables } from "../../../agent/kernel/port-tables.js";
import type { KernelClock } from "../../../agent/kernel/seen-clock.js";
import { entriesFor } from "../../../agent/kernel/table-share.js";
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { decodeFrame, PacketFramer } from "../../../lib/dataplane/fabric-frame.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { HOST_BPF, LOCAL_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { FIRST_RECORDS } from "../../../lib/dataplane/offloaded-flow.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { structOf } from "../../../lib/dataplane/struct-layout.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import type { DatagramNetwork, Env } from "../../../lib/runtime/env.js";
import type { MachineKernel } from "../../kit/fake-datagrams.js";
import { LOOPBACK, ProgramRun } from "../../linux/run-program.js";
import { vethAt, FIRST_VETH } from "./veths.js";
import { forwardedByKernel } from "./forwarded.js";
import type { ObjectLoan } from "./object-loan.js";
import { type SimulatedObject, virtualKernelClock } from "./simulated-object.js";

/**
 * A test run does not tell by which interface a packet leaves. So the Ethernet destination that the programs write says
 * it: the first byte is one of these, and the last four of a backend's are the index of its interface.
 */
const TO_ROUTER = 2;
const TO_BACKEND = 6;
const ROUTER_HOP = {
  kind: "by-frame",
  interface: LOOPBACK,
  to: [TO_ROUTER << 24, 0, 0, 0],
  mtuBytes: 0xffff,
  weight: 1,
} as const;

interface Veth {
  readonly nic: string;
  readonly index: number;
  readonly dips: DipsOfPort;
}

export interface HostKernelOptions {
  readonly env: Env;
  readonly objects: ObjectLoan;
  readonly machine: MachineKernel;
  readonly config: FabricIoConfig;
  readonly dips: readonly DipConfig[];
  /** Programs of the former agent, if they are still attached. */
  readonly former: HostKernel | null;
}

export class HostKernel implements PacketIo {
  readonly kernel: FlowMaps;
  readonly kernelPorts: PortTables;
  readonly kernelSources: CarriedFlows;
  cutsSegments = true;
  readonly #options: HostKernelOptions;
  readonly #clock: KernelClock;
  readonly #object: SimulatedObject;
  /** The programs for the server itself. Null: it is no DIP. */
  readonly #local: SimulatedObject | null;
  #dips: readonly DipConfig[] = [];
  #carried: readonly IpAddress[] = [];
  readonly #runs = new Map<string, ProgramRun>();
  readonly #routes: HostRouteMaps;
  readonly #logged: LoggedPackets;
  /** Takes the place of the agent's tap device. */
  readonly #tap: HostFabricIo;
  readonly #framer = new PacketFramer();
  /** By the address of the backend's NIC. An interface keeps its index when the agent restarts. */
  readonly #veths = new Map<string, Veth>();
  readonly #inOrder: Veth[] = [];
  readonly #dipIds = new Map<DipConfig, DipId>();

  constructor(options: HostKernelOptions) {
    const { env, objects, config, dips, former } = (this.#options = options);
    const clock = (this.#clock = virtualKernelClock(() => env.clock.nowMs()));
    const kept = former === null ? new Map<string, number>() : mapsOf(former.#object, [...KEPT_MAPS]);
    this.#object = objects.open("host", structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() }), kept, {
      pending_flows: entriesFor(HOST_BPF.maps.pending_flows, 0),
    });
    this.#object.seed(new DataView(env.entropy(4).buffer).getUint32(0));
    const maps = mapsOf(this.#object, SHARED_MAPS);
    const connections = new NewConnections(maps);
    this.kernel = new FlowMaps({ maps, tookOver: former !== null }, connections, clock, FIRST_RECORDS);
    this.kernelPorts = new PortTables(maps, this.kernel, clock);
    this.kernelSources = new CarriedFlows(maps, () => this.kernel.flush(), clock);
    const constants = structOf(LOCAL_BPF.constants, { uplink: LOOPBACK, tap: 0, ipv6_flag: ipv6Flag() });
    this.#local = dips.some(isServer) ? objects.open("local", constants, maps) : null;
    this.#logged = new LoggedPackets(new PacketLog(maps), (index) => this.#vethAt(index)?.dips, clock);
    this.#routes = new HostRouteMaps(maps);
    this.#routes.replace({ routes: new Map([["::/0", [ROUTER_HOP]]]), intoServer: ROUTER_HOP });
    this.#tap = new HostFabricIo(env.clock, this.#throughSending(env.datagrams), config);
    for (const nic of former === null ? [] : former.#veths.keys()) this.#vethOf(nic);
    if (former !== null) this.#carried = former.#carried;
    this.setDips(dips);
  }

  get counters(): PacketIoCounters {
    return this.#tap.counters;
  }

  async start(receive: (batch: PacketBatch) => void): Promise<void> {
    const { machine, config } = this.#options;
    await this.#tap.start(receive);
    machine.intercept(
      config.listen,
      this.#onPackets((packet) => this.#fromWire(packet)),
    );
    machine.intercept(
      config.vmListen,
      this.#onPackets((packet, nic) => this.#fromBackend(packet, nic)),
    );
  }

  connect(dip: DipConfig, dipId: DipId): void {
    if (dip.nic === null) return; // the server itself has no services
    this.#tap.connect(dip, dipId);
    this.#disconnect((other, otherId) => (other === dip) !== (otherId === dipId));
    this.#dipIds.set(dip, dipId);
    const { index, dips } = this.#vethOf(dip.nic);
    dips.set(dip.address, dipId);
    const frame = [(TO_BACKEND << 24) | (index >>> 16), index << 16, 0] as const;
    this.kernel.connect(dipId, { from: index, to: index, address: addressWords(dip.address)!, frame });
  }

  setDips(dips: readonly DipConfig[]): void {
    this.#disconnect((dip) => !dips.includes(dip));
    this.kernel.flush();
    this.#dips = dips;
    this.#writeAddresses();
  }

  tablesChanged(items: Iterable<HostItem>): void {
    if (this.#local === null) return;
    this.#carried = carriedIn(items);
    this.#writeAddresses();
  }

  #writeAddresses(): void {
    const flags = new Map(addressFlags(this.#dips, [], [], () => []));
    for (const backend of this.#carried) flags.set(backend, (flags.get(backend) ?? 0) | CARRIED);
    writeAddresses(this.#object.map("addresses"), flags);
  }

  catchUp(track: (batch: PacketBatch, ageMs: number) => void): void {
    this.#logged.pass(track);
  }

  send(batch: PacketBatch): void {
    this.#tap.send(batch);
  }

  stop(): void {
    this.#tap.stop();
  }

  /** The programs must not be attached any more. */
  close(): void {
    for (const run of this.#runs.values()) run.close();
  }

  /** Returns true if the agent does not get the packet. Also below. */
  #fromWire(packet: Uint8Array): boolean {
    const { machine, config } = this.#options;
    let run = this.#run("ananta_wire");
    this.#routes.setTap(machine.holds(config.listen) ? FIRST_VETH : 0);
    let result = run.tc(packet);
    if (result.action === "next" && this.#local !== null) result = (run = this.#run("ananta_calling")).tc(packet);
    if (result.action !== "redirect") return result.action !== "hand-over";
    if (run.destinationKind === TO_BACKEND) {
      this.#send(result.packet, config.vmListen, this.#vethAt(run.destinationId)!.nic);
      return true;
    }
    if (result.mark !== 0) {
      this.#send(result.packet, config.listen, config.router); // only carried flows have a mark here
      return true;
    }
    // The programs have answered a probe, and the agent gets a copy of it.
    machine.send(this.#framer.frame(result.packet), config.listen, config.router);
    return false;
  }

  #fromBackend(packet: Uint8Array, nic: string): boolean {
    const { config } = this.#options;
    const veth = this.#veths.get(nic);
    if (veth === undefined) return false;
    const result = this.#run("ananta_cable", veth.index).tc(packet);
    if (result.action === "redirect") this.#send(result.packet, config.listen, config.router);
    return result.action !== "hand-over";
  }

  #send(packet: Uint8Array, from: string, to: string): void {
    forwardedByKernel.hosts++;
    this.#options.machine.send(this.#framer.frame(packet), from, to);
  }

  #onPackets(handle: (packet: Uint8Array, from: string) => boolean): (bytes: Uint8Array, from: string) => boolean {
    return (bytes, from) => {
      const frame = decodeFrame(bytes);
      return frame?.kind === "packet" && handle(frame.packet, from);
    };
  }

  /** Lets the agent's packets to the router pass the program that routes them. It notes the answers to probes. */
  #throughSending(datagrams: DatagramNetwork): DatagramNetwork {
    const { config } = this.#options;
    return {
      bind: async (address) => {
        const socket = await datagrams.bind(address);
        const send = (bytes: Uint8Array, to: string): void => {
          const frame = decodeFrame(bytes);
          assert(frame?.kind === "packet");
          const { action, packet } = this.#run("ananta_sending").tc(frame.packet);
          if (action === "redirect") socket.send(this.#framer.frame(packet), to);
        };
        return address === config.listen ? { ...socket, send } : socket;
      },
    };
  }

  #run(program: string, interfaceIndex = LOOPBACK): ProgramRun {
    const object = (program === "ananta_calling" && this.#local) || this.#object;
    const run = this.#runs.get(program) ?? new ProgramRun(object.program(program));
    this.#runs.set(program, run);
    run.interface = interfaceIndex;
    object.follow(this.#clock);
    return run;
  }

  #vethOf(nic: string): Veth {
    const veth = this.#veths.get(nic) ?? { nic, index: vethAt(this.#veths.size), dips: new DipsOfPort() };
    this.#veths.set(nic, veth);
    this.#inOrder[veth.index - FIRST_VETH] = veth;
    return veth;
  }

  #vethAt(index: number): Veth | undefined {
    return this.#inOrder[index - FIRST_VETH];
  }

  #disconnect(isOver: (dip: DipConfig, dipId: DipId) => boolean): void {
    for (const [dip, dipId] of this.#dipIds) {
      if (!isOver(dip, dipId)) continue;
      this.kernel.disconnect(dipId);
      this.#veths.get(dip.nic ?? "")?.dips.delete(dipId);
      this.#dipIds.delete(dip);
    }
  }
}
