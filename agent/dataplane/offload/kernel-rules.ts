/**
 * Synchronizes the kernel's rules for inbound flows with the host's tables: endpoints, MUXes and leases.
 *
 * The kernel drops the packets of a fenced endpoint once its lease has expired, whatever this process does.
 */
import { hasManyPorts } from "../../../lib/dataplane/host-items.js";
import type { BackendPort, KernelFlows, UnloggedFlow } from "../../../lib/dataplane/offloaded-flow.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";
import type { SourcePorts } from "../carrier/source-ports.js";
import type { Addresses } from "../tables/addresses.js";
import type { HostTables } from "../tables/tables.js";
import { KernelEndpoints } from "./kernel-endpoints.js";
import type { KernelStats } from "./kernel-stats.js";
import { RemovedEndpoints } from "./removed-endpoints.js";

export interface KernelRuleParts {
  readonly tables: HostTables;
  readonly addresses: Addresses;
  readonly kernelStats: KernelStats;
  readonly sources: SourcePorts;
}

export class KernelRules {
  readonly removed = new RemovedEndpoints();
  readonly #kernel: KernelFlows | null;
  readonly #parts: KernelRuleParts;
  readonly #endpoints = new KernelEndpoints();
  #fabricMtuBytes: number;
  #isSuspended = false;
  #muxes = "";
  /** Versions of the tables and of the security groups from which the kernel's endpoints were selected. */
  #selectionVersion = 0;
  #securityVersion = 0;
  /** Version of the kernel's leases. It is 0 until the first rules, so a former process's leases stay in force. */
  #leaseVersion = 0;

  /** `kernel`: null if the kernel translates nothing. */
  constructor(kernel: KernelFlows | null, parts: KernelRuleParts, fabricMtuBytes: number) {
    this.#kernel = kernel;
    this.#parts = parts;
    if (kernel !== null) kernel.backendIds = parts.tables.portDips.backendIds;
    this.#fabricMtuBytes = fabricMtuBytes;
  }

  get hasAllEndpoints(): boolean {
    return this.#kernel?.hasAllEndpoints === true;
  }

  /** While suspended, the kernel begins no inbound flows: the pipeline gets all first packets. */
  suspend(isSuspended: boolean, nowMs: number): void {
    this.#isSuspended = isSuspended;
    this.#updateEndpoints(nowMs);
  }

  setFabricMtu(bytes: number, nowMs: number): void {
    this.#fabricMtuBytes = bytes;
    this.#updateEndpoints(nowMs);
  }

  /** See `KernelFlows.setRoom`. */
  setRoom(member: string, connections: number): void {
    this.#kernel?.setRoom(member, connections);
  }

  /** See `KernelFlows.findUnlogged`. */
  findUnlogged(backend: BackendPort, client: AddressWords, clientPort: number, ack?: number): UnloggedFlow | null {
    return this.#kernel?.findUnlogged(backend, client, clientPort, ack) ?? null;
  }

  tick(nowMs: number): void {
    this.removed.tick(nowMs);
    if (this.#kernel !== null && nowMs >= this.#endpoints.dueMs) this.#updateEndpoints(nowMs);
  }

  /** Passes the addresses of the MUXes and the endpoints to the kernel if they have changed. */
  tablesChanged(nowMs: number): void {
    if (this.#kernel === null) return;
    const { tables, addresses } = this.#parts;
    if (tables.selectionVersion !== this.#selectionVersion || tables.security.version !== this.#securityVersion)
      this.#updateEndpoints(nowMs);
    const muxes = tables.muxAddresses();
    const name = muxes.join();
    if (name === this.#muxes) return;
    this.#muxes = name;
    this.#kernel.setMuxes(muxes.map((mux) => addresses.wordsOf(mux)));
  }

  /** Passes the leases to the kernel if they may have changed. Call `forget` for flows of closed gates first. */
  followLeases(): void {
    const { tables, addresses } = this.#parts;
    const { gates, endpoints } = tables;
    const version = tables.selectionVersion + gates.leaseVersion;
    if (this.#kernel === null || version === this.#leaseVersion) return;
    this.#leaseVersion = version;
    const leases = [...endpoints.gated].flatMap(([endpoint, item]) => {
      const { poolId, dipId, protocol, port } = item;
      if (hasManyPorts(item) || endpoints.gate(endpoint) === "closed" || !gates.isFenced(poolId, dipId)) return [];
      return {
        vip: addresses.wordsOf(endpoints.vip(endpoint)),
        protocol,
        port,
        untilMs: gates.openUntilMs(poolId, dipId),
      };
    });
    this.#kernel.setLeases(leases);
  }

  #updateEndpoints(nowMs: number): void {
    const { tables, kernelStats, sources } = this.#parts;
    this.#selectionVersion = tables.selectionVersion;
    this.#securityVersion = tables.security.version;
    kernelStats.take(nowMs);
    const endpoints = this.#endpoints.select(tables, this.#fabricMtuBytes, nowMs, (slot) => sources.addressesOf(slot));
    this.removed.follow(endpoints, nowMs);
    if (this.#isSuspended) this.#kernel?.setEndpoints([]);
    else this.#kernel?.setEndpoints(endpoints, this.#endpoints.hasAll);
  }
}
