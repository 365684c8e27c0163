/**
 * Counts the open connections of members that have a limit, or whose pool chooses by least connections. A connection is
 * open from the ACK that matches the backend's SYN-ACK until the backend's FIN, or a reset.
 *
 * (O1) A handshake briefly reserves one connection of the limit, so that the excess of a burst goes to other members.
 * (O2) Handshakes that never complete must not keep clients out. When they do, reservations are ignored for a while.
 *      The limit still holds, because the final ACK of a handshake is dropped until the member has room.
 * (O3) The kernel begins and completes handshakes by itself while their member has room. When a reservation
 *      expires, the pipeline takes its handshake over.
 */
import type { MemberLoad } from "../../../lib/dataplane/member-reports.js";
import type { FlowOffload } from "../offload/flow-offload.js";
import type { KernelRules } from "../offload/kernel-rules.js";
import type { NatState } from "../flows/nat-state.js";
import { isServed } from "../flows/tcp-track.js";
import type { HostParts } from "../host-parts.js";
import { memberName, type Service, type Services } from "./services.js";

/** Lifetime in ms of a reservation (O1). It is longer than the round trip to most clients. */
const RESERVED_MS = 250;
const FLOOD_MS = 10_000;
/** Intervals in ms of load reports while connections change, and otherwise. `REPEATS` reports follow a change. */
const BUSY_REPORT_MS = 200;
const IDLE_REPORT_MS = 4_000;
const REPEATS = 3;
const OF_NO_MEMBER = 0xffff;

interface Member {
  /** Index in `#members`, plus 1. */
  readonly number: number;
  readonly name: string;
  readonly service: Service;
  open: number;
  /** End of the reservation in ms, by NAT entry. */
  readonly reserved: Map<number, number>;
  /** Time in ms at which reservations last kept a client out. */
  crowdedAtMs: number;
  floodedUntilMs: number;
}

export class OpenConnections {
  readonly #nat: NatState;
  readonly #services: Services;
  readonly #offload: FlowOffload;
  readonly #rules: KernelRules;
  /** By NAT entry: the `number` of the member that it counts for, `OF_NO_MEMBER`, or 0 if it is not open. */
  readonly #countedFor: Uint16Array;
  #followed: Services["all"] | null = null;
  #members: readonly Member[] = [];
  #ofService = new Map<Service | undefined, Member>();
  #limited: readonly Member[] = [];
  #reportedAtMs = -Infinity;
  #reportsLeft = 0;

  constructor({ nat, offload, rules }: HostParts, services: Services) {
    this.#rules = rules;
    this.#offload = offload;
    this.#nat = nat;
    this.#services = services;
    this.#countedFor = nat.records.column(Uint16Array);
  }

  get hasLimits(): boolean {
    return this.#limited.length > 0;
  }

  /** Returns false if the member has no room for the connection that the entry's SYN begins. */
  reserve(service: Service, entry: number, nowMs: number): boolean {
    const member = this.#limitedOf(service);
    if (member === undefined || member.reserved.has(entry)) return true;
    const room = service.maxConnections - member.open;
    if (room > member.reserved.size) {
      member.reserved.set(entry, nowMs + RESERVED_MS); // (O1)
      this.#giveRoom(member, nowMs);
      return true;
    }
    if (room > 0) member.crowdedAtMs = nowMs;
    return room > 0 && nowMs < member.floodedUntilMs; // (O2)
  }

  /** Notes a SYN for which the kernel has found room (O3). */
  trackReserved(service: Service, entry: number, nowMs: number): void {
    const reserved = this.#limitedOf(service)?.reserved;
    if (reserved?.has(entry) === false) reserved.set(entry, nowMs + RESERVED_MS);
  }

  /** True if the other connections and reservations of the entry's member have reached its limit. */
  isFullFor(entry: number, nowMs: number): boolean {
    const member = this.#countedFor[entry] === 0 ? this.#memberOf(entry) : undefined;
    if (member === undefined) return false;
    const reserved = nowMs < member.floodedUntilMs ? 0 : member.reserved.size - Number(member.reserved.has(entry));
    return member.open + reserved >= member.service.maxConnections;
  }

  /** Call this when a TCP entry's state changes. `isGone`: the entry is about to be removed. */
  update(entry: number, isGone: boolean): void {
    if (this.#members.length === 0) return;
    const before = this.#countedFor[entry]!; // an entry of the table
    const isOpen = !isGone && isServed(this.#nat, entry);
    if (this.hasLimits && before === 0 && (isOpen || isGone || this.#nat.isClosed(entry)))
      this.#memberOf(entry)?.reserved.delete(entry);
    if (isOpen === (before !== 0)) return;
    const member = isOpen ? this.#memberOf(entry) : this.#members[before - 1];
    this.#countedFor[entry] = isOpen ? (member?.number ?? OF_NO_MEMBER) : 0;
    if (member === undefined) return;
    member.open += isOpen ? 1 : -1;
    this.#reportsLeft = REPEATS;
  }

  /** Counts all connections again if the services have changed. */
  follow(): void {
    const services = this.#services.all;
    if (services === this.#followed) return;
    this.#followed = services;
    if (this.#members.length > 0) this.#countedFor.fill(0, 0, this.#nat.end);
    const before = new Map(this.#members.map((member) => [member.name, member]));
    const members = new Map<string, Member>();
    this.#ofService = new Map();
    for (const service of services.values()) {
      if (!service.leastConnections && service.maxConnections === Infinity) continue;
      const name = memberName(service.poolId, service.item.dipId);
      const past = before.get(name) ?? { reserved: new Map(), crowdedAtMs: -Infinity, floodedUntilMs: -Infinity };
      const member = members.getOrInsert(name, { ...past, number: members.size + 1, name, service, open: 0 });
      this.#ofService.set(service, member);
    }
    this.#members = [...members.values()];
    this.#limited = this.#members.filter(({ service }) => service.maxConnections !== Infinity);
    this.#reportsLeft = REPEATS;
    for (let entry = 0; members.size > 0 && entry < this.#nat.end; entry++)
      if (this.#nat.isLive(entry)) this.update(entry, false);
  }

  /** Expires reservations, and returns the loads to report to the MUXes now. */
  tick(nowMs: number): readonly MemberLoad[] {
    for (const member of this.#limited) {
      this.#endReservations(member, nowMs);
      this.#giveRoom(member, nowMs);
    }
    if (nowMs - this.#reportedAtMs < (this.#reportsLeft > 0 ? BUSY_REPORT_MS : IDLE_REPORT_MS)) return [];
    this.#reportedAtMs = nowMs;
    this.#reportsLeft--;
    return this.#members
      .filter(({ service }) => service.leastConnections)
      .map(({ service, open }) => ({ poolId: service.poolId, dipId: service.item.dipId, open }));
  }

  #memberOf(entry: number): Member | undefined {
    return this.#ofService.get(this.#services.ofEntry(entry));
  }

  #limitedOf(service: Service): Member | undefined {
    this.#reportsLeft = REPEATS;
    return service.maxConnections === Infinity ? undefined : this.#ofService.get(service);
  }

  #giveRoom({ name, service, open, reserved, floodedUntilMs }: Member, nowMs: number): void {
    this.#rules.setRoom(name, nowMs < floodedUntilMs ? 0 : service.maxConnections - open - reserved.size);
  }

  #endReservations(member: Member, nowMs: number): void {
    for (const [entry, untilMs] of member.reserved) {
      if (nowMs < untilMs) return; // the remaining reservations are newer
      member.reserved.delete(entry);
      this.#offload.takeBack(entry); // (O3)
      if (nowMs - member.crowdedAtMs <= 2 * RESERVED_MS) member.floodedUntilMs = nowMs + FLOOD_MS; // (O2)
    }
  }
}
