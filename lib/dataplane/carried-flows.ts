/**
 * The contract between a host's pipeline, its I/O and its kernel for *carried* flows, those of backends without an
 * agent. Such a backend sees a *source* of the host in place of the client: one of its addresses, and a port.
 */
import type { IpAddress } from "../core/brands.js";
import type { AddressWords } from "../packet/ipv6.js";
import type { FlowSource, OffloadedFlow } from "./offloaded-flow.js";

export interface PortRun {
  readonly first: number;
  readonly count: number;
}

/** Maximum number of source addresses for one backend. */
export const SOURCES_MAX = 8;

/** Source ports above the tunnel's port (4754) and below Linux's default ephemeral range. */
export const DEFAULT_CARRIER_PORTS: PortRun = { first: 4_755, count: 32_768 - 4_755 };

/** How this host reaches its agentless backends. Immutable: a change creates a new plan. */
export interface CarrierPlan {
  /** Range of source ports, the same for all source addresses. */
  readonly ports: PortRun;
  /** Source addresses by backend. */
  readonly sources: ReadonlyMap<IpAddress, readonly IpAddress[]>;
  /** For each backend without a source address, the reason, such as "its carrier has no route to it". */
  readonly faults: ReadonlyMap<IpAddress, string>;
}

export const NO_CARRIER_PLAN: CarrierPlan = { ports: DEFAULT_CARRIER_PORTS, sources: new Map(), faults: new Map() };

/** The first sixteenth of the ports is for health checks, and the rest for flows. */
export const checkPortsOf = ({ first, count }: PortRun): PortRun => ({ first, count: count >>> 4 });
export const flowPortsOf = ({ first, count }: PortRun): PortRun => ({
  first: first + (count >>> 4),
  count: count - (count >>> 4),
});

export const isInRun = ({ first, count }: PortRun, port: number): boolean => port >= first && port < first + count;

export type CarriedFlow = OffloadedFlow & { readonly source: FlowSource };

/** Packs a source into 32 bits as the kernel does: address index, port in network order (`host-sources.h`). */
export const sourceWord = ({ port, index }: FlowSource): number => (index << 16) | ((port & 0xff) << 8) | (port >> 8);
export const indexOfSource = (word: number): number => (word >>> 16) & 0xff;
export const portOfSource = (word: number): number => ((word & 0xff) << 8) | ((word >>> 8) & 0xff);

/** The backend's side of a carried flow. */
export type CarriedEnds = Pick<CarriedFlow, "protocol" | "dip" | "dipPort" | "source">;

/** The client's side, and the carrier DIP. */
export type ClientEnds = Pick<OffloadedFlow, "remote" | "remotePort" | "vip" | "vipPort"> & { readonly dipId: number };

/** The kernel's table of sources. The kernel allocates sources too, and forwards replies only to those it has. */
export interface KernelSources {
  /** Sets the port range of all source addresses. */
  setPorts(ports: PortRun): void;
  /** Returns the source that the kernel has allocated to the client's flow, packed by `sourceWord`; 0: none. */
  given(flow: OffloadedFlow, addresses: readonly AddressWords[]): number;
  /**
   * Claims the flow's source, and deletes the kernel's pending entry for it. Returns false if the source is in use.
   * `isKnown`: the caller knows that the source's previous flow has ended.
   */
  take(flow: CarriedFlow, isKnown: boolean): boolean;
  /** True if the kernel has since given this source to another client, or this client another source. */
  isOutdated(flow: CarriedFlow): boolean;
  /** Reserves the source of a flow of the pipeline, until `release` or `KernelFlows.add`. False: the map is full. */
  hold(flow: CarriedFlow): boolean;
  release(flow: CarriedFlow): void;
  /** Returns the flows whose sources a previous agent process has reserved. It reads the whole map. */
  heldByFormer(): readonly OffloadedFlow[];
  /** Releases the sources that a previous agent process reserved and this process has not. */
  releaseFormer(): void;
  /** Lets the backend's replies reach the agent without `hold`. False: a flow of the server itself uses these ports. */
  expectAnswers(ends: CarriedEnds): boolean;
  /** Returns the client of a recent flow that the kernel began without logging it, or null. */
  unlogged(ends: CarriedEnds): ClientEnds | null;
}
