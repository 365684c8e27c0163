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

/** The ports between that of the tunnel and those that Linux gives to sockets by default. */
export const DEFAULT_CARRIER_PORTS: PortRun = { first: 4_755, count: 32_768 - 4_755 };

/** How this host reaches the backends that it carries. It is replaced as a whole, and never changed. */
export interface CarrierPlan {
  /** Ports of all source addresses. */
  readonly ports: PortRun;
  /** Source addresses by backend. */
  readonly sources: ReadonlyMap<IpAddress, readonly IpAddress[]>;
  /** Reasons for the backends that have no source, such as "its carrier has no route to it". */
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

/** The kernel writes a source as one word, with the port in network order (`agent/kernel/bpf/host-sources.h`). */
export const sourceWord = ({ port, index }: FlowSource): number => (index << 16) | ((port & 0xff) << 8) | (port >> 8);
export const indexOfSource = (word: number): number => (word >>> 16) & 0xff;
export const portOfSource = (word: number): number => ((word & 0xff) << 8) | ((word >>> 8) & 0xff);

/** The backend's side of a carried flow. */
export type CarriedEnds = Pick<CarriedFlow, "protocol" | "dip" | "dipPort" | "source">;

/** The client's side, and the carrier DIP. */
export type ClientEnds = Pick<OffloadedFlow, "remote" | "remotePort" | "vip" | "vipPort"> & { readonly dipId: number };

/** The kernel's side of the sources. It chooses them, too, and passes a backend's packets on only if it knows them. */
export interface KernelSources {
  /** Sets the ports of all sources. */
  setPorts(ports: PortRun): void;
  /** Returns the word of the source that the kernel has given to the client's flow; 0: none. */
  given(flow: OffloadedFlow, addresses: readonly AddressWords[]): number;
  /** Returns false if the source is in use. Else the kernel forgets its former flow. `isKnown`: that has ended. */
  take(flow: CarriedFlow, isKnown: boolean): boolean;
  /** True if the kernel has given the source to another client, or the client another one. The log tells later. */
  isOutdated(flow: CarriedFlow): boolean;
  /** Keeps the source for a flow whose packets pass the pipeline, until `release` or `KernelFlows.add`. */
  hold(flow: CarriedFlow): void;
  release(flow: CarriedFlow): void;
  /** Releases the sources that a former process has held, and this one does not. */
  releaseFormer(): void;
  /** Lets the backend's packets reach the agent, without a hold. False: a flow of the server has these ports. */
  expectAnswers(ends: CarriedEnds): boolean;
  /** Returns the client of a flow that the kernel has begun lately without the log, or null. */
  unlogged(ends: CarriedEnds): ClientEnds | null;
}
