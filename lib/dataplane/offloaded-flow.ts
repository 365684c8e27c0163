/**
 * The contract between a host's pipeline and the kernel for offloaded flows: the pipeline has admitted them, and the
 * kernel translates their packets by itself. The state of a flow is a record in shared memory, laid out as
 * `struct record` in `agent/kernel/bpf/host.h`.
 */
import type { AddressWords } from "../packet/ipv6.js";
import type { Acl } from "./acl.js";
import { HOST_BPF } from "./kernel-layouts.js";
import { inWords } from "./struct-layout.js";

/** The addresses and ports that are needed to translate a backend's flow in both directions. */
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
  /** Present for a carried flow: the address and port that the backend sees instead of the remote's. */
  readonly source?: FlowSource | undefined;
}

export interface FlowSource {
  readonly address: AddressWords;
  readonly port: number;
  /** Index of `address` in the list of source addresses for the backend (`carried-flows.ts`). */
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
  /** Null: no other DIP at this locator serves this port of the VIP, so there is nothing to choose. */
  readonly maglev: MaglevParams | null;
  /** Number that represents this DIP in `maglev.owners`. */
  readonly backend: number;
  /** True: the backend's refusals of SYNs go to the pipeline, for redispatch. */
  readonly redispatches: boolean;
  /** Key of the member for `setRoom` if it has `maxConnections`, else null. */
  readonly limitedAs: string | null;
  /** True: the endpoint accepts packets only while its port has a lease (`setLeases`). */
  readonly isFenced: boolean;
  /** Another endpoint leads to the same port of the backend. */
  readonly sharesPort: boolean;
  /** True for an all-ports endpoint of a VIP that also has SNAT ports. */
  readonly sharesVip: boolean;
  /** Present for a backend without an agent. `dropsHairpin`: the pipeline gets the backend's own flows to the VIP. */
  readonly carried?: { readonly sources: readonly AddressWords[]; readonly dropsHairpin: boolean };
  /**
   * Present for one part of a port range or all-ports rule. The part has `portCount` ports from `vipPort` on, and
   * `start` is the first port of the whole range. All parts share one set of stats and rate limits.
   */
  readonly range?: { readonly portCount: number; readonly start: number };
}

/** Parameters with which the kernel chooses among DIPs that share a locator and a port of a VIP. */
export interface MaglevParams {
  /** Key and distribution of the flow hash. */
  readonly hashKey: Uint8Array;
  readonly distribution: number;
  /** Number of the DIP that owns each Maglev slot; 0: the pipeline chooses. Rules of one pool share the array. */
  readonly owners: Uint16Array;
  /** True: a backend tag on a SYN may override the owner of the slot. */
  readonly readsTags: boolean;
}

/** Counts of an endpoint's packets that the pipeline has not seen (`agent/kernel/bpf/host-floods.h`). */
export interface EndpointStats {
  /** Packets that the kernel has translated without logging them, to the backend and from it, and their bytes. */
  readonly packetsIn: number;
  readonly packetsOut: number;
  readonly bytesIn: number;
  readonly bytesOut: number;
  /** Number of flows that have begun with these packets. */
  readonly begun: number;
  /** Dropped packets: `denied` by a security group, and `limited` by the flood limit. */
  readonly denied: number;
  readonly limited: number;
}

/** Maximum number of `KernelEndpoint`s. Each part of a port range counts as one. */
export const KERNEL_ENDPOINTS_MAX: number = HOST_BPF.maps.vip_endpoints.entries;

/** Number of flow records in the kernel's first array, which always exists. `fit` adds further arrays. */
export const FIRST_RECORDS: number = HOST_BPF.maps.records.entries;

/** The kernel's table of offloaded flows. */
export interface KernelFlows {
  /** Maps each port DIP to the DIP of its backend, whose interface it uses. The host's tables keep it up to date. */
  backendIds?: ReadonlyMap<number, number>;
  /** True if the flows of a former process were still there when this process started. */
  readonly tookOver: boolean;
  /** True if the last `setEndpoints` had all endpoints, and the kernel can translate each. */
  readonly hasAllEndpoints: boolean;
  /** Records of `RECORD_WORDS` words each, in memory shared with the kernel's program. */
  readonly records: Uint32Array;
  /** Grows the table to `records` records, or shrinks it to `FIRST_RECORDS` if that suffices. False: out of memory. */
  fit(records: number): boolean;
  /**
   * Adds a flow with the next `flush`. It stays offloaded while its record has this version. Returns false if the
   * kernel cannot forward to the backend.
   */
  add(record: number, version: number, dipId: number, flow: OffloadedFlow): boolean;
  /** Passes added flows to the kernel, with one system call for many. */
  flush(): void;
  /** Removes an added flow. The caller has incremented the record's version before. */
  forget(record: number, dipId: number, flow: OffloadedFlow): void;
  /** Stops translating a new connection that the kernel began itself, so that its packets go through the pipeline. */
  endConnection(dipId: number, flow: OffloadedFlow): void;
  /** Removes all flows whose version no longer matches their record's. Scans every flow. */
  clean(): void;
  /** Replaces the endpoints whose new flows the kernel translates. `hasAll`: the host has no others. */
  setEndpoints(endpoints: readonly KernelEndpoint[], hasAll?: boolean): void;
  /**
   * Lets the kernel begin `connections` more connections to a member, plus one for each that it sees end. Call it after
   * the log has been read, and after each `setEndpoints`.
   */
  setRoom(limitedAs: string, connections: number): void;
  /** Signals that all due flows of the log have been added. The kernel stops translating the other pending flows. */
  markCaughtUp(): void;
  /**
   * Returns the open connections that have begun without being logged since the last call. Their further segments are
   * logged. Null: there are none, so the table was not scanned. Call it after the log has been read.
   * The first call also returns the carried connections that a former process may not have offloaded.
   */
  takeUnlogged(): readonly UnloggedFlow[] | null;
  /**
   * Returns the connection or answered handshake of these ends if it is not logged and not carried; else null.
   * With `ack`: only a handshake whose SYN-ACK this number acknowledges. That one may be logged or carried.
   */
  findUnlogged(backend: BackendPort, client: AddressWords, clientPort: number, ack?: number): UnloggedFlow | null;
  /** Reports what the kernel has counted since the last call. Call it also before `setEndpoints`. */
  takeStats(take: (endpoint: KernelEndpoint, stats: EndpointStats) => void): void;
  /** Replaces the leases. The kernel drops the packets of offloaded flows to a port whose lease has ended. */
  setLeases(leases: readonly PortLease[]): void;
  /** True if the flow's port has a lease, even an expired one. At startup, the leases are the previous agent's. */
  hasLease(flow: VipPort): boolean;
  /** Sets the outer sources whose packets are translated. */
  setMuxes(muxes: readonly AddressWords[]): void;
  /** Returns the time in ms since the newest packet of the record's flow. */
  idleMs(record: number): number;
  /** Returns flows that a former process has added, longest idle first. */
  inherited(): readonly InheritedFlow[];
}

export type BackendPort = Pick<KernelEndpoint, "dipId" | "dip" | "dipPort">;
export type VipPort = Pick<OffloadedFlow, "vip" | "protocol" | "vipPort">;

export interface PortLease {
  readonly vip: AddressWords;
  readonly protocol: number;
  readonly port: number;
  /** End of the lease in ms, on the clock of this process. */
  readonly untilMs: number;
}

export interface UnloggedFlow extends Omit<OffloadedFlow, "protocol" | "locator"> {
  readonly dipId: number;
  readonly remotePortInside: number;
  /** Next TCP sequence number of each end. */
  readonly nextOfRemote: number;
  readonly nextOfBackend: number;
  /** True if the client has not acknowledged the SYN-ACK yet. */
  readonly isHalfOpen: boolean;
}

export interface InheritedFlow {
  read(): OffloadedFlow;
  readonly record: number;
  /** The flow stays offloaded for as long as its record has this version. */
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
/** The agent's TCP state: `direction | tcpFlags << 8 | acks << 16`, then the sequence numbers of both FINs. */
export const RECORD_SAVED = RECORD.saved;
export const RECORD_COOKIE = RECORD.saved + 3;
/** Flags in the word `RECORD_COOKIE`: the remote or backend has closed, but the log was too full to report it. */
export const LOST_END_OF_REMOTE = 1 << 29;
export const LOST_END_OF_BACKEND = 1 << 30;
export const LOST_ENDS = LOST_END_OF_REMOTE | LOST_END_OF_BACKEND;
