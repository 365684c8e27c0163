/**
 * The contract between a host's pipeline and the kernel for *SNAT sessions*, the outbound flows that the kernel begins
 * (`agent/kernel/bpf/host-snat.h`).
 *
 * Each logged packet has a 32-bit *cookie*. For a session, it has 6 bits of generation, 9 of port set, and 16 of VIP
 * port. For a packet translated by an endpoint, bit 31 is set, followed by 2 bits for `otherPortOf`, one for
 * `isOfEstablished`, and 28 for the DIP's id. Packets from the wire to an offloaded flow have the cookie 0.
 */
import type { AddressWords } from "../packet/ipv6.js";
import type { Acl } from "./acl.js";
import { HOST_BPF } from "./kernel-layouts.js";
import type { EndpointStats, KernelEndpoint, OffloadedFlow } from "./offloaded-flow.js";

const { lengths } = HOST_BPF;
export const SNAT_SESSIONS: number = lengths.snat_table.sessions;
export const PORT_SETS: number = lengths.snat_table.sets;
/** Limits: ranges in all port sets together, then `classes` and `groups` of a `SnatPolicy`, and `sets` per group. */
export const OFFERED_RANGES: number = lengths.snat_table.offered;
export const PORT_CLASSES: number = lengths.snat_policy.classes;
export const VIP_GROUPS: number = lengths.snat_policy.groups;
export const GROUP_VIPS: number = lengths.vip_group.sets;
export const NO_SET = 0xffff;

export const NO_COOKIE = 0;
export const COOKIE_GENERATIONS = 64;
export const cookieOfSession = (generation: number, set: number, port: number): number =>
  ((generation % COOKIE_GENERATIONS) << 25) | (set << 16) | port;
export const setOfCookie = (cookie: number): number => (cookie >>> 16) % PORT_SETS;
export const portOfCookie = (cookie: number): number => cookie & 0xffff;
const OF_DIP = 0x8000_0000;
const DIP_BITS = 28;
export const cookieOfDip = (dipId: number): number => OF_DIP + (dipId < 2 ** DIP_BITS ? dipId : 0);
/** Returns the id of the DIP that a cookie names; 0: none. */
export const dipOfCookie = (cookie: number): number => (cookie < OF_DIP ? 0 : cookie & (2 ** DIP_BITS - 1));
/** Returns the `number` argument for `otherPortOf`, 0..3, from a cookie that names a DIP. */
export const otherOfCookie = (cookie: number): number => (cookie >>> (DIP_BITS + 1)) & 3;
/** For a cookie that names a DIP: true on the first logged segment of a connection whose handshake is complete. */
export const isOfEstablished = (cookie: number): boolean => ((cookie >>> DIP_BITS) & 1) === 1;
/** For a backend's reset: true if the kernel has returned the SYN to the MUX instead (`host-returns.h`). */
export const isOfReturn = (cookie: number): boolean => cookie >= OF_DIP && isOfEstablished(cookie);
export const isOfSession = (cookie: number): boolean => cookie !== NO_COOKIE && cookie < OF_DIP;

/** Distance between substitute ports. Near ports would be the client's next ones, or those of its TIME-WAITs. */
const OTHER_PORT_STEP = 16_001;
/** Returns the `number`-th substitute for a client's port that is in use at the backend. Number 0: the port itself. */
export const otherPortOf = (port: number, number: number): number =>
  number === 0 ? port : 1_024 + ((port - 1_024 + number * OTHER_PORT_STEP + 64_512) % 64_512);

/** Parameters shared by all SNAT sessions of one backend, VIP and protocol. */
export type KernelPortSet = Pick<KernelEndpoint, "dipId" | "protocol" | "locator" | "dip" | "vip" | "mssBytes">;

/** Selects the new outbound flows of a backend and protocol that the kernel begins. The agent gets the others. */
export interface SnatPolicy {
  readonly dipId: number;
  readonly protocol: number;
  /** Allows the remote addresses for which SNAT is needed. */
  readonly outside: Acl;
  readonly remotePortMax: number;
  /** ACLs of the security groups, each for the remote ports from `firstPort` on. Sorted by port, beginning at 0. */
  readonly classes: readonly { readonly firstPort: number; readonly acl: Acl }[];
  /**
   * Groups of outbound VIPs. A flow uses the first group whose ACL gives its remote address the highest rank. `sets`
   * has the port set of each VIP, or `NO_SET`. `firstIndexFor` selects the one that the flow tries first.
   */
  readonly groups: readonly { readonly acl: Acl; readonly sets: readonly number[] }[];
}

export interface OpenSession extends OffloadedFlow {
  readonly index: number;
  readonly cookie: number;
  /** Time in ms since its newest packet. */
  readonly idleMs: number;
  readonly isLogged: boolean;
  /** UDP sessions are always "established". */
  readonly phase: "opening" | "established" | "closing";
}

/** Conditions under which a new session may reuse the port of an ended flow (`agent/dataplane/snat/reuse-terms.ts`). */
export interface Offer {
  readonly set: number;
  readonly remote: AddressWords;
  readonly remotePort: number;
  readonly backendPort: number;
  readonly vipPort: number;
  /**
   * Which flows from any backend port may reuse the VIP port after `waitMs`. "newer": only SYNs whose numbers are above
   * `sequence` and `timestamp`.
   */
  readonly followers: "none" | "newer" | "all";
  readonly waitMs: number;
  readonly sequence: number;
  readonly timestamp: number;
  /** True if any SYN from the same backend port may reuse the VIP port at once. */
  readonly isForSamePort: boolean;
}

/** "lingering": the kernel saw it end. "over": reset, or offered for reuse. "gone": no longer in the table. */
export type SessionState = "open" | "lingering" | "over" | "gone";

/** The session table shared with the kernel. `cookie` and `backendPort` identify the session expected at `index`. */
export interface SnatTable {
  /** Changes the entry's reference count. The kernel gives no new session an entry whose count is above 0. */
  pin(index: number, count: 1 | -1): void;
  /**
   * Changes the count of `mark`, a hash of the addresses and ports of a UDP flow as its backend sees them. The kernel
   * begins no session for a flow whose mark has a count above 0.
   */
  markInside(mark: number, count: 1 | -1): void;
  stateOf(index: number, cookie: number, backendPort: number): SessionState;
  /** Frees the entry if it still has this session. */
  free(index: number, cookie: number, backendPort: number): void;
  /** True if the entry's session uses or still reserves the port, or if the kernel is writing the entry. */
  hasPort(index: number, set: number, vipPort: number): boolean;
  /** Writes an offer over this session, or into a free entry. Returns the new cookie; `NO_COOKIE`: entry in use. */
  offer(index: number, cookie: number, offer: Offer): number;
  /** Number of sessions that the kernel has begun without logging them. It wraps around. */
  readonly unlogged: number;
  /** Scans the whole table, which takes about 1 ms. */
  openSessions(): readonly OpenSession[];
  /** Makes the kernel log the further packets of the session. False: it is no longer established. */
  beginLog(session: OpenSession): boolean;
}

/** Packets and flows of a port set that the kernel has not logged. */
export type PortSetStats = Omit<EndpointStats, "denied" | "limited">;

/** The kernel's side of outbound NAT. In all methods, `set` is below `PORT_SETS`. */
export interface KernelPorts {
  /** Time in ms for which the kernel may still use the policies and ports of a previous agent process. */
  formerLeaseMs(): number;
  /** Ends the kernel's use of a former process's table, and returns its open sessions. Call it before `open`. */
  takeFormer(): readonly OpenSession[];
  /** Returns the table, which is empty. Call it once, before the other methods. */
  open(): SnatTable;
  /** Lets the kernel begin sessions for another 100 s. Also applies changed paths to the backends. */
  renew(): void;
  /** Makes the agent get all packets of sessions until the next `renew`. */
  suspend(): void;
  setPortSet(set: number, description: KernelPortSet): void;
  /** Removes port sets with their sessions. */
  removePortSets(sets: ReadonlySet<number>): void;
  /** Replaces the ranges in which sessions may begin, by set. Those beyond `OFFERED_RANGES` are left out. */
  setRanges(ranges: ReadonlyMap<number, readonly number[]>): void;
  /** Stops new sessions in the range, until the next `setRanges`. */
  withdrawRange(set: number, range: number): void;
  /** True if a session may have begun in the range since the log was last read. */
  mayHaveUnread(set: number, range: number): boolean;
  setPolicies(policies: readonly SnatPolicy[]): void;
  /** Returns what the kernel has counted since the last call; null: nothing. */
  takeStats(set: number): PortSetStats | null;
}
