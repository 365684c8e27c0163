/**
 * Flows that keep their DIP whatever the rules say: flows of inbound NAT, flows whose rule has been removed, and flows
 * that hosts report or claim (`pinned-flows.ts` and `claimed-flows.ts` in `lib/dataplane/`). They have ordinary entries
 * in the flow table.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import { OPENED_FLOWS, ORPHANED_FLOWS } from "../../lib/dataplane/host-message.js";
import { MEMBER_DRAINING, MEMBER_UP } from "../../lib/dataplane/mux-items.js";
import { ownerOfPort, ruleOf } from "../../lib/dataplane/port-owner.js";
import type { ReportedFlow } from "../../lib/dataplane/pinned-flows.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { startsTcpFlow } from "../../lib/packet/parse.js";
import type { Fastpath } from "./fastpath.js";
import { CLOSED, type FlowTable, HANDED_OVER, HAS_SUCCESSOR, TRUSTED } from "./flow-table.js";
import type { Handshakes } from "./handshakes.js";
import type { Pool } from "./pool-table.js";
import type { MuxTables } from "./tables.js";

/** Idle time in ms after which an entry counts as silent (T4). Its time of last use is up to 500 ms old. */
const SILENT_MS = 1_000;

/** A flow in a message of a host. `entry`: its valid entry in the flow table, or `NOT_FOUND`. */
interface Reported {
  readonly vipSlot: number;
  readonly ports: number;
  readonly hash: number;
  readonly entry: number;
  /** Member of its entry, also of a stale one, or `NOT_FOUND`. */
  readonly storedMember: number;
}

export interface LostFlow {
  readonly flow: ReportedFlow;
  readonly dipSlot: number;
}

export class PinnedFlows {
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #handshakes: Handshakes;
  readonly #fastpath: Pick<Fastpath, "exempt">;
  readonly #flow = createPacketHeader();

  constructor(tables: MuxTables, flows: FlowTable, handshakes: Handshakes, fastpath: Pick<Fastpath, "exempt">) {
    this.#tables = tables;
    this.#flows = flows;
    this.#handshakes = handshakes;
    this.#fastpath = fastpath;
  }

  /**
   * Returns the entry of the packet's flow. `NOT_FOUND`: the flow has no valid entry, or the packet begins a
   * connection. `sequence`: number of a TCP segment.
   */
  find(hash: number, header: PacketHeader, vipId: number, ports: number, sequence: number, now: number): number {
    if (startsTcpFlow(header)) return NOT_FOUND;
    const { protocol, tcpFlags } = header;
    const entry = this.#flows.find(hash, header, vipId, ports, protocol);
    if (entry === NOT_FOUND) return NOT_FOUND;
    if (protocol === PROTOCOL_TCP && this.#handshakes.concerns(entry, tcpFlags))
      this.#handshakes.follow(entry, header, sequence, now);
    if (!this.#handshakes.isValid(entry)) return NOT_FOUND;
    this.#flows.confirm(entry, now);
    this.#fastpath.exempt(entry);
    return entry;
  }

  /**
   * Returns the entry for a packet of inbound NAT. A flow with an entry keeps its DIP, and a new one goes to `dipId`.
   * `NOT_FOUND`: the packet goes to `dipId` without an entry.
   */
  toDip(
    hash: number,
    header: PacketHeader,
    vipId: number,
    ports: number,
    dipId: number,
    sequence: number,
    now: number,
  ): number {
    const entry = this.find(hash, header, vipId, ports, sequence, now);
    if (entry !== NOT_FOUND) return entry;
    return this.#pin(hash, header, vipId, ports, this.#tables.pinnedMember(dipId), sequence, now);
  }

  /** Gives an entry to a packet that begins a connection, or whose flow has no valid one. */
  #pin(
    hash: number,
    header: PacketHeader,
    vipId: number,
    ports: number,
    member: number,
    sequence: number,
    now: number,
  ): number {
    const flows = this.#flows;
    if (member === NOT_FOUND) return NOT_FOUND;
    const { protocol } = header;
    const generation = this.#tables.members.generation(member, protocol);
    const entry = flows.find(hash, header, vipId, ports, protocol);
    if (entry === NOT_FOUND) {
      const added = flows.insert(hash, header, vipId, ports, protocol, member, generation, TRUSTED, now);
      if (added !== NOT_FOUND) flows.setIsn(added, sequence);
      return added;
    }
    if (startsTcpFlow(header)) return this.#handshakes.begin(entry, header, member, sequence, now);
    flows.setIsn(entry, sequence);
    flows.restart(entry, member, generation, now);
    return flows.isLive(entry) ? entry : NOT_FOUND; // the quota was full
  }

  /** Applies a host's pinned, orphaned or opened flows of the DIP. Returns `NO_FAULT` or a drop reason's number. */
  receive(named: readonly ReportedFlow[], dipSlot: number, kind: number, now: number): number {
    let verdict = NO_FAULT;
    for (const flow of named) {
      const found = this.#find(flow);
      if (found === null) continue;
      if (kind === ORPHANED_FLOWS) this.#release(found, dipSlot);
      else if (!this.#learn(found, dipSlot, kind === OPENED_FLOWS, now)) verdict = DROP.peer_forged;
    }
    return verdict;
  }

  /**
   * Assigns UDP flows to the member that claims them (K1, K2 in `claimed-flows.ts`). Returns the flows that DIPs at
   * other locators have lost. `areNew`: also replace entries that already name the member. They are left from earlier
   * flows, and their rule's idle time may end before the host repeats its claim a minute later.
   */
  claim(named: readonly ReportedFlow[], dipSlot: number, areNew: boolean, now: number): readonly LostFlow[] {
    const { vips, dips, members } = this.#tables;
    const lost: LostFlow[] = [];
    for (const flow of named) {
      const found = flow.protocol === PROTOCOL_UDP ? this.#find(flow) : null;
      if (found === null) continue;
      const { vipSlot, ports, hash, storedMember } = found;
      const vipId = vips.vipId(vipSlot);
      const pool = this.#poolOf(vipId, ports);
      const member = pool === null ? NOT_FOUND : members.find(pool.poolId, dips.dipId(dipSlot));
      const state = members.state[member];
      const maySend = state === MEMBER_UP || state === MEMBER_DRAINING;
      if (!maySend && pool?.takesFlows(member) !== true) continue;
      let { entry } = found;
      const loser = entry === NOT_FOUND ? dipSlot : members.dipSlot[storedMember]!; // the entry is valid
      if (!dips.haveSameLocator(loser, dipSlot)) lost.push({ flow, dipSlot: loser });
      if (entry === NOT_FOUND || storedMember !== member || areNew) {
        const former = this.#flows.find(hash, this.#flow, vipId, ports, PROTOCOL_UDP);
        if (former !== NOT_FOUND) this.#flows.release(former);
        entry = this.#pin(hash, this.#flow, vipId, ports, member, 0, now);
      }
      if (entry !== NOT_FOUND) this.#flows.confirm(entry, now);
    }
    return lost;
  }

  /** Looks up a reported flow, and fills `#flow` with its addresses. Null: its VIP is unknown. */
  #find({ remote, vip, remotePort, vipPort, protocol }: ReportedFlow): Reported | null {
    const { vips, hasher } = this.#tables;
    const vipSlot = vips.find(...vip);
    if (vipSlot === NOT_FOUND || hasher === null) return null;
    const header = this.#flow;
    header.protocol = protocol;
    [header.source0, header.source1, header.source2, header.source3] = remote;
    [header.destination0, header.destination1, header.destination2, header.destination3] = vip;
    const ports = (remotePort << 16) | vipPort;
    const hash = hasher.header(header, ports, protocol, DISTRIBUTION_FIVE_TUPLE);
    const entry = this.#flows.find(hash, header, vips.vipId(vipSlot), ports, protocol);
    if (entry === NOT_FOUND) return { vipSlot, ports, hash, entry, storedMember: NOT_FOUND };
    const storedMember = this.#flows.member(entry);
    return { vipSlot, ports, hash, entry: this.#handshakes.isValid(entry) ? entry : NOT_FOUND, storedMember };
  }

  /** Adds or corrects the entry of a pinned or opened flow (T2, T4). False: its VIP is another tenant's (T1). */
  #learn(flow: Reported, dipSlot: number, hasOpened: boolean, now: number): boolean {
    const { vipSlot, ports, hash, entry: known, storedMember } = flow;
    const { vips, dips, members } = this.#tables;
    const [ofVip, ofDip] = [vips.tenantTags[vipSlot]!, dips.tenantTags[dipSlot]!]; // slots in use
    if (ofVip !== ofDip && ofVip !== 0 && ofDip !== 0) return false; // 0: the Managers are of an older build
    const [vipId, dipId] = [vips.vipId(vipSlot), dips.dipId(dipSlot)];
    const pool = this.#flow.protocol === PROTOCOL_TCP ? this.#poolOf(vipId, ports) : null;
    // If the DIP is in the rule's pool, the connection is bound to that member, and ends with its other flows.
    let ofPool = pool === null ? NOT_FOUND : members.find(pool.poolId, dipId);
    if (members.resets[ofPool] === 1) {
      if (!members.hasLeft(ofPool) || storedMember === ofPool) return true;
      ofPool = NOT_FOUND; // the DIP left this pool long ago: the connection is of the rule's former pool
    }
    if (known !== NOT_FOUND) this.#handshakes.answered(known, this.#flow, ofPool, now);
    if (hasOpened && storedMember === NOT_FOUND && this.#needsNoEntry(ofPool, vipId, ports, hash)) return true;
    const isOtherMember = ofPool !== NOT_FOUND && ofPool !== storedMember;
    const entry =
      known === NOT_FOUND || (isOtherMember && (this.#isHearsay(known) || (hasOpened && this.#isFormer(known, now))))
        ? this.#pin(hash, this.#flow, vipId, ports, ofPool === NOT_FOUND ? members.pin(dipId, dipSlot) : ofPool, 0, now)
        : this.#correct(known, dipSlot, now);
    if (entry !== NOT_FOUND) this.#flows.confirm(entry, now); // the flow has had packets, so it is trusted
    return true;
  }

  /** Pool of the rule for `#flow`. Null: no rule owns its port. */
  #poolOf(vipId: number, ports: number): Pool | null {
    const rule = ruleOf(ownerOfPort(this.#tables, vipId, this.#flow.protocol, ports & 0xffff));
    return rule === NOT_FOUND ? null : this.#tables.rules.pool(rule);
  }

  /** True if the entry comes only from a host's report. The client may have reused the ports since. */
  #isHearsay(entry: number): boolean {
    const flows = this.#flows;
    return flows.packets(entry) === 0 && flows.isn(entry) === 0 && !flows.has(entry, HANDED_OVER);
  }

  /** True if the entry may be of an earlier connection than the one that has just opened with its ports (T4). */
  #isFormer(entry: number, now: number): boolean {
    const flows = this.#flows;
    if (flows.successorOf(entry, this.#flow) !== NOT_FOUND) return false;
    return flows.has(entry, CLOSED) || flows.idleMs(entry, now) >= SILENT_MS;
  }

  /** True if `#flow` is at the member that owns its Maglev slot, and the stick table names no other one. */
  #needsNoEntry(member: number, vipId: number, ports: number, hash: number): boolean {
    const tables = this.#tables;
    if (member === NOT_FOUND) return false;
    const rule = ruleOf(ownerOfPort(tables, vipId, PROTOCOL_TCP, ports & 0xffff));
    const slotHash = tables.slotHash(this.#flow, rule, ports, hash);
    return member === tables.rules.pool(rule).select(slotHash) && member === tables.memberByHash(rule, slotHash);
  }

  /**
   * Corrects a valid entry to the DIP in `dipSlot`, if the host chose another DIP of the same locator than this MUX
   * (T2). The flow then ends with the member that really has it. Returns the entry; `NOT_FOUND`: the quota is full.
   */
  #correct(entry: number, dipSlot: number, now: number): number {
    const { members, dips } = this.#tables;
    const flows = this.#flows;
    const stored = flows.member(entry);
    const storedSlot = members.dipSlot[stored]!; // the entry is valid
    if (storedSlot === dipSlot || !dips.haveSameLocator(storedSlot, dipSlot)) return entry;
    const ofPool = members.find(members.poolId(stored), dips.dipId(dipSlot));
    const member = ofPool === NOT_FOUND ? members.pin(dips.dipId(dipSlot), dipSlot) : ofPool;
    if (member === NOT_FOUND) return entry;
    flows.restart(entry, member, members.generation(member, flows.protocol(entry)), now);
    return flows.isLive(entry) ? entry : NOT_FOUND;
  }

  /** Removes the entry of an orphaned flow, so that its next packet selects a member again (T3). */
  #release({ vipSlot, ports, entry }: Reported, dipSlot: number): void {
    const { vips, members, dips } = this.#tables;
    const { protocol } = this.#flow;
    if (entry === NOT_FOUND || this.#flows.has(entry, HAS_SUCCESSOR)) return;
    const member = this.#flows.member(entry);
    if (!dips.haveSameLocator(members.dipSlot[member]!, dipSlot)) return; // the entry is valid
    const dipId = members.dipId(member);
    const pool = this.#poolOf(vips.vipId(vipSlot), ports);
    // Keep a TCP entry whose port has no rule, as second chance needs one; and a UDP entry whose member gets new flows.
    const isOver = protocol === PROTOCOL_TCP ? pool !== null : !pool?.takesFlows(members.find(pool.poolId, dipId));
    if (isOver) this.#flows.release(entry);
  }
}
