/**
 * The contract between a host's pipeline and the kernel for offloaded flows: the pipeline has decided on them, and the
 * kernel translates their packets by itself. The state of a flow is a record in shared memory, laid out as `struct
 * record` in `agent/kernel/bpf/host.h`.
 */
import type { AddressWords } from "../packet/ipv6.js";
import type { Acl } from "./acl.js";
import { HOST_BPF } from "./kernel-layouts.js";
import { inWords } from "./struct-layout.js";

/** A flow of a backend of this host, with what both directions need. */
export interface OffloadedFlow {
  readonly protocol: number;
  /** Outer destination of packets from the network. Null: they arrive without an outer header. */
  readonly locator: AddressWords | null;
  readonly dip: AddressWords;
  readonly dipPort: number;
  readonly remote: AddressWords;
  readonly remotePort: number;
  readonly vip: AddressWords;
  readonly vipPort: number;
  /** Present if the host carries the flow: the end that its backend sees in place of the remote. */
  readonly source?: FlowSource | undefined;
}

export interface FlowSource {
  readonly address: AddressWords;
  readonly port: number;
  /** Place of the address among the sources for its backend (`carried-flows.ts`). */
  readonly index: number;
}

/** An endpoint whose new flows the kernel translates from the first packet on. */
export interface KernelEndpoint {
  readonly dipId: number;
  readonly vipId: number;
  readonly protocol: number;
  readonly locator: AddressWords;
  readonly vip: AddressWords;
  readonly vipPort: number;
  /** Destination that the backend sees: its own address, or the VIP with floating IP. */
  readonly dip: AddressWords;
  readonly dipPort: number;
  /** Maximum length of a segment that fits the tunnel to the DIP. */
  readonly mssBytes: number;
  /** Security groups of the VIP and of the backend, and the networks of the VIP's region. A client must pass all. */
  readonly vipAcl: Acl;
  readonly backendAcl: Acl;
  readonly regionAcl: Acl;
  /** Null: no other DIP of the locator has this port of the VIP. */
  readonly maglev: MaglevParams | null;
  /** Number of the DIP in `maglev`. */
  readonly backend: number;
  /** The pipeline gets the backend's refusals. */
  readonly redispatches: boolean;
  /** Name of the member for `setRoom` if it has a largest number of connections, else null. */
  readonly limitedAs: string | null;
  /** It takes no packet without a lease. */
  readonly isFenced: boolean;
  /** Another endpoint leads to the same port of the backend. */
  readonly sharesPort: boolean;
  /** It is for all ports of a VIP that also has SNAT ports. */
  readonly sharesVip: boolean;
  /** Present for a backend without an agent. `dropsHairpin`: the pipeline gets the backend's own flows to the VIP. */
  readonly carried?: { readonly sources: readonly AddressWords[]; readonly dropsHairpin: boolean };
  /**
   * Present for a part of a range, or of all ports: its number of ports from `vipPort` on, and the first port of the
   * whole. All parts share their stats, and so its limits.
   */
  readonly range?: { readonly portCount: number; readonly start: number };
}

/** The choice among DIPs that share a locator and a port of a VIP. */
export interface MaglevParams {
  /** Key and distribution of the flow hash. */
  readonly hashKey: Uint8Array;
  readonly distribution: number;
  /** Number of the DIP that owns each Maglev slot; 0: the pipeline chooses. Rules of one pool share the array. */
  readonly owners: Uint16Array;
  /** The backend tag on a SYN may name another DIP. */
  readonly readsTags: boolean;
}

/** Packets of an endpoint that the kernel has kept from the pipeline (`agent/kernel/bpf/host-floods.h`). */
export interface EndpointStats {
  /** Packets that it has translated and not logged, to the backend and from it, and their bytes. */
  readonly packetsIn: number;
  readonly packetsOut: number;
  readonly bytesIn: number;
  readonly bytesOut: number;
  /** Number of flows that have begun with these packets. */
  readonly begun: number;
  /** Numbers of dropped packets: of clients that a security group denies, and of others. */
  readonly denied: number;
  readonly limited: number;
}

/** Maximum number of these endpoints. Each part of a range is one. */
export const KERNEL_ENDPOINTS_MAX: number = HOST_BPF.maps.vip_endpoints.entries;

/** Number of records that are always usable. */
export const FIRST_RECORDS: number = HOST_BPF.maps.records.entries;

/** The kernel's table of offloaded flows. */
export interface KernelFlows {
  /** Backends by the ids of their port DIPs, which use their interfaces. The host's tables keep it up to date. */
  backendIds?: ReadonlyMap<number, number>;
  /** True if the flows of a former process were still there when this process started. */
  readonly tookOver: boolean;
  /** True if the last `setEndpoints` had all endpoints, and the kernel can translate each. */
  readonly hasAllEndpoints: boolean;
  /** Records of `RECORD_WORDS` words each, in memory shared with the kernel's program. */
  readonly records: Uint32Array;
  /**
   * Makes so many records usable, or returns the memory of all beyond `FIRST_RECORDS`. Returns false if memory
   * is short.
   */
  fit(records: number): boolean;
  /**
   * Adds a flow with the next `flush`. It is known while its record has this version. Returns false if the backend is
   * not reachable this way.
   */
  add(record: number, version: number, dipId: number, flow: OffloadedFlow): boolean;
  /** Passes added flows to the kernel, with one system call for many. */
  flush(): void;
  /** Removes an added flow. The caller has incremented the record's version before. */
  forget(record: number, dipId: number, flow: OffloadedFlow): void;
  /**
   * Makes the packets of a new connection pass through the pipeline, although the kernel has translated them so far.
   */
  endConnection(dipId: number, flow: OffloadedFlow): void;
  /** Removes all flows whose record has another version. Examines every flow. */
  clean(): void;
  /** Replaces the endpoints whose new flows the kernel translates. `hasAll`: the host has no others. */
  setEndpoints(endpoints: readonly KernelEndpoint[], hasAll?: boolean): void;
  /**
   * Lets the kernel begin so many connections to a member, and one more for each that it sees end. Call it after the
   * log has been read, and after each `setEndpoints`.
   */
  setRoom(limitedAs: string, connections: number): void;
  /** Shows the kernel that all flows of the log have been added that are due. It stops translating the other ones. */
  markCaughtUp(): void;
  /**
   * Returns the open connections that have begun without the log since the last call. Their further segments are
   * logged. Null: none has begun, so there was no search. Call it after the log has been read.
   */
  takeUnlogged(): readonly UnloggedFlow[] | null;
  /** Reports what the kernel has counted since the last call. Call it also before `setEndpoints`. */
  takeStats(take: (endpoint: KernelEndpoint, stats: EndpointStats) => void): void;
  /** Replaces the leases. The kernel drops the packets of offloaded flows to a port whose lease has ended. */
  setLeases(leases: readonly PortLease[]): void;
  /** True if the flow's port has a lease, which may have ended. At first the leases are those of a former process. */
  hasLease(flow: VipPort): boolean;
  /** Sets the outer sources whose packets are translated. */
  setMuxes(muxes: readonly AddressWords[]): void;
  /** Returns the time in ms since the newest packet of the record's flow. */
  idleMs(record: number): number;
  /** Returns flows that a former process has added, longest idle first. */
  inherited(): readonly InheritedFlow[];
}

export type VipPort = Pick<OffloadedFlow, "vip" | "protocol" | "vipPort">;

export interface PortLease {
  readonly vip: AddressWords;
  readonly protocol: number;
  readonly port: number;
  /** End of the lease in ms, by the clock of this process. */
  readonly untilMs: number;
}

export interface UnloggedFlow extends Omit<OffloadedFlow, "protocol" | "locator"> {
  readonly dipId: number;
  readonly remotePortInside: number;
  /** Numbers behind the last bytes that both ends have sent. */
  readonly nextOfRemote: number;
  readonly nextOfBackend: number;
}

export interface InheritedFlow {
  read(): OffloadedFlow;
  readonly record: number;
  /** The kernel knows the flow for as long as its record has this version. */
  readonly version: number;
  /** Time in ms since its newest packet. */
  readonly idleMs: number;
}

const RECORD = inWords(HOST_BPF.structs.record);
// Size of a record, and offsets in it, in words. Counters have two words: first the remote end's, then the backend's.
export const RECORD_WORDS = RECORD.words;
export const RECORD_VERSION = RECORD.version;
export const RECORD_SEEN = RECORD.seen;
export const RECORD_ACKNOWLEDGED = RECORD.acknowledged;
export const RECORD_PACKETS = RECORD.packets;
export const RECORD_BYTES = RECORD.bytes;
/** `direction | tcpFlags << 8 | acks << 16`, followed by the sequence numbers of both FINs. */
export const RECORD_SAVED = RECORD.saved;
export const RECORD_COOKIE = RECORD.saved + 3;
/** Bits of that word: the side has closed the connection, and the log has had no room to report it. */
export const LOST_END_OF_REMOTE = 1 << 29;
export const LOST_END_OF_BACKEND = 1 << 30;
export const LOST_ENDS = LOST_END_OF_REMOTE | LOST_END_OF_BACKEND;
