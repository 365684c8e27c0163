/**
 * The contract between a host's pipeline and the kernel for *sessions*, the outbound flows that the kernel begins
 * (`agent/kernel/bpf/host-snat.h`).
 *
 * The kernel logs a packet of a session with a *cookie*: 6 bits of its generation, 9 of its port set, and 16 of the
 * VIP's port. A packet that it translates by an endpoint has 2^31, 2 bits for `otherPortOf`, one for `isOfEstablished`,
 * and 28 for the id of the DIP. Packets from the wire to an offloaded flow have the cookie 0.
 */
import type { AddressWords } from "../packet/ipv6.js";
import type { Acl } from "./acl.js";
import { HOST_BPF } from "./kernel-layouts.js";
import type { OffloadedFlow } from "./offloaded-flow.js";

const { lengths } = HOST_BPF;
export const SNAT_SESSIONS: number = lengths.snat_table.sessions;
export const PORT_SETS: number = lengths.snat_table.sets;
/** Maximum numbers of ranges in all port sets, and of the parts of a `SnatPolicy`. */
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
/** 0: the cookie names no DIP. */
export const dipOfCookie = (cookie: number): number => (cookie < OF_DIP ? 0 : cookie & (2 ** DIP_BITS - 1));
/** Number for `otherPortOf` in a cookie that names a DIP. */
export const otherOfCookie = (cookie: number): number => (cookie >>> (DIP_BITS + 1)) & 3;
/** True if such a cookie is that of the first logged segment of a connection whose handshake is complete. */
export const isOfEstablished = (cookie: number): boolean => ((cookie >>> DIP_BITS) & 1) === 1;
/** The same bit in the cookie of a backend's reset: the kernel has returned the SYN instead (`host-returns.h`). */
export const isOfReturn = (cookie: number): boolean => cookie >= OF_DIP && isOfEstablished(cookie);
export const isOfSession = (cookie: number): boolean => cookie !== NO_COOKIE && cookie < OF_DIP;

/** Returns the ports that a backend sees in turn if the client's own one, number 0, is taken in its view. */
export const otherPortOf = (port: number, number: number): number =>
  number === 0 ? port : 1_024 + ((port - 1_024 + number + 64_512) % 64_512);

/** Everything that the sessions of a backend by one VIP have in common. */
export interface KernelPortSet {
  readonly dipId: number;
  readonly protocol: number;
  readonly locator: AddressWords;
  readonly dip: AddressWords;
  readonly vip: AddressWords;
  /** Maximum length of a segment that fits the tunnel to the DIP. */
  readonly mssBytes: number;
}

/** How the kernel decides on the new flows of a backend in one protocol. The agent gets those that do not pass. */
export interface SnatPolicy {
  readonly dipId: number;
  readonly protocol: number;
  /** Passes the remotes that need a VIP. */
  readonly outside: Acl;
  readonly remotePortMax: number;
  /** Security groups by the remote's port, ascending from 0. */
  readonly classes: readonly { readonly firstPort: number; readonly acl: Acl }[];
  /** The first group that ranks a remote highest has it. `sets`: indexes or `NO_SET`, by `firstIndexFor`. */
  readonly groups: readonly { readonly acl: Acl; readonly sets: readonly number[] }[];
}

export interface OpenSession extends OffloadedFlow {
  readonly index: number;
  readonly cookie: number;
  /** Time in ms since its newest packet. */
  readonly idleMs: number;
  readonly isLogged: boolean;
  /** Datagrams are always "established". */
  readonly phase: "opening" | "established" | "closing";
}

/** Terms on which a new session may take the port of a flow that is over (`agent/dataplane/snat/reuse-terms.ts`). */
export interface Offer {
  readonly set: number;
  readonly remote: AddressWords;
  readonly remotePort: number;
  readonly backendPort: number;
  readonly vipPort: number;
  /** Flows from any port of the backend that may follow after `waitMs`. "newer": SYNs above these two numbers. */
  readonly followers: "none" | "newer" | "all";
  readonly waitMs: number;
  readonly sequence: number;
  readonly timestamp: number;
  /** True if every SYN from the same port of the backend may follow at once. */
  readonly isForSamePort: boolean;
}

/**
 * "lingering": the kernel has seen its end. "over": it has been reset or offered. "gone": its place has no such call.
 */
export type SessionState = "open" | "lingering" | "over" | "gone";

/** Places of sessions. `cookie` and `backendPort` name the session that is expected at `index`. */
export interface SnatTable {
  /** Keeps the kernel from taking the place, or undoes one such call with -1. */
  pin(index: number, count: 1 | -1): void;
  /** Keeps the kernel from beginning the UDP flows with this mark, likewise. */
  markInside(mark: number, count: 1 | -1): void;
  stateOf(index: number, cookie: number, backendPort: number): SessionState;
  /** Frees the place if it has this session. */
  free(index: number, cookie: number, backendPort: number): void;
  /** True if a session has the port or holds it, or if the kernel is taking the place. */
  hasPort(index: number, set: number, vipPort: number): boolean;
  /**
   * Replaces the session, or fills a free place. Returns the new cookie; `NO_COOKIE`: another session has the place.
   */
  offer(index: number, cookie: number, offer: Offer): number;
  /** Number of sessions that have begun without the log. It wraps around. */
  readonly unlogged: number;
  /** Examines all places, which takes about a ms. */
  openSessions(): readonly OpenSession[];
  /** Makes the kernel log the further packets of the session. False: it is no longer established. */
  beginLog(session: OpenSession): boolean;
}

/** Packets and flows of a port set that the kernel has not logged. */
export interface PortSetStats {
  readonly begun: number;
  readonly packetsIn: number;
  readonly packetsOut: number;
  readonly bytesIn: number;
  readonly bytesOut: number;
}

/** The kernel's side of outbound NAT. In all methods, `set` is below `PORT_SETS`. */
export interface KernelPorts {
  /** Time in ms for which the kernel goes on with the rules and ports of a former process. */
  formerLeaseMs(): number;
  /** Ends the kernel's use of a former process's table, and returns its open sessions. Call it before `open`. */
  takeFormer(): readonly OpenSession[];
  /** Returns the table, which is empty. Call it once, before the other methods. */
  open(): SnatTable;
  /** Lets the kernel begin sessions for 100 s. Also follows changed ways to the backends. */
  renew(): void;
  /** Makes the agent get all packets of sessions until the next `renew`. */
  suspend(): void;
  setPortSet(set: number, description: KernelPortSet): void;
  /** Removes port sets with their sessions. */
  removePortSets(sets: ReadonlySet<number>): void;
  /** Replaces the ranges in which sessions may begin, by set. Those beyond `OFFERED_RANGES` are left out. */
  setRanges(ranges: ReadonlyMap<number, readonly number[]>): void;
  /** Lets no session begin in the range, until the next `setRanges`. */
  withdrawRange(set: number, range: number): void;
  /** True if a session may have begun in the range since the log was last read. */
  mayHaveUnread(set: number, range: number): boolean;
  setPolicies(policies: readonly SnatPolicy[]): void;
  /** Returns what the kernel has counted since the last call; null: nothing. */
  takeStats(set: number): PortSetStats | null;
}
