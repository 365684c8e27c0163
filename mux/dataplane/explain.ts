/**
 * Explains what the MUX would do with a packet of a flow, without changing any state. For `flow explain` and for tests.
 */
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import type { FlowRecord } from "../../lib/dataplane/contract.js";
import type { DropReason } from "../../lib/dataplane/drop-reasons.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import { RANGE_SHIFT } from "../../lib/dataplane/layouts.js";
import {
  EXACT_RULE,
  INBOUND_NAT,
  kindOf,
  ownerOfPort,
  ruleOf,
  SNAT_RANGE,
  targetOf,
} from "../../lib/dataplane/port-owner.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { addressWords, formatWords } from "../../lib/packet/address-words.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import type { FlowTable } from "./flow-table.js";
import type { SentResets } from "./sent-resets.js";
import type { MuxTables } from "./tables.js";

export interface MuxExplanation {
  readonly tuple: FiveTuple;
  readonly vipId: VipId | null;
  /** Pool of the rule that applies. */
  readonly poolId: PoolId | null;
  /** Number of the SNAT range of the destination port, if a DIP owns it and no rule takes precedence. */
  readonly snatRange: number | null;
  /** Entry of the flow table. A stale entry, whose DIP is gone, is not shown. */
  readonly flow: FlowRecord | null;
  readonly dipId: DipId | null;
  /** Destination of the outer header. */
  readonly locator: IpAddress | null;
  readonly drop: DropReason | null;
  /** Explanation of the result for the user, in one sentence. */
  readonly why: string;
}

export interface ExplainOptions {
  readonly nowMs: number;
  /** True: explain a SYN, for which the flow table is not used. Default false. */
  readonly syn?: boolean;
}

/** Returns the flow's entry in readable form. */
export function flowRecord(tables: MuxTables, flows: FlowTable, entry: number, nowMs: number): FlowRecord {
  const { source, ports, protocol, vipId } = flows.key(entry);
  const vip = tables.vips.addressOf(vipId);
  const member = flows.member(entry);
  const isStale = flows.generation(entry) !== tables.members.generation(member, protocol);
  return {
    tuple: {
      protocol,
      source: formatWords(...source),
      sourcePort: ports >>> 16,
      destination: vip ?? ("0.0.0.0" as IpAddress),
      destinationPort: ports & 0xffff,
    },
    vipId: vip === null ? (0 as VipId) : (vipId as VipId),
    dipId: isStale ? (0 as DipId) : (tables.members.dipId(member) as DipId),
    state: isStale ? "stale" : flows.isTrusted(entry) ? "trusted" : "untrusted",
    idleMs: flows.idleMs(entry, nowMs | 0),
  };
}

/** Returns the header that a packet of this flow has after parsing; null if an address is invalid. */
function headerOf(tuple: FiveTuple): PacketHeader | null {
  const [source, destination] = [addressWords(tuple.source), addressWords(tuple.destination)];
  if (source === null || destination === null) return null;
  const header = createPacketHeader();
  type Words = readonly [number, number, number, number];
  [header.source0, header.source1, header.source2, header.source3] = source as unknown as Words;
  [header.destination0, header.destination1, header.destination2, header.destination3] =
    destination as unknown as Words;
  header.protocol = tuple.protocol;
  header.sourcePort = tuple.sourcePort;
  header.destinationPort = tuple.destinationPort;
  return header;
}

const portsOf = (tuple: FiveTuple): number => (tuple.sourcePort << 16) | tuple.destinationPort;

const vipOf = (tables: MuxTables, header: PacketHeader): number =>
  tables.vips.find(header.destination0, header.destination1, header.destination2, header.destination3);

/** Returns the entry of a flow, or `NOT_FOUND`. */
export function findFlow(tables: MuxTables, flows: FlowTable, tuple: FiveTuple): number {
  const header = headerOf(tuple);
  if (tables.hasher === null || header === null) return NOT_FOUND;
  const vipSlot = vipOf(tables, header);
  if (vipSlot === NOT_FOUND) return NOT_FOUND;
  const hash = tables.hasher.header(header, portsOf(tuple), tuple.protocol, DISTRIBUTION_FIVE_TUPLE);
  return flows.find(hash, header, tables.vips.vipId(vipSlot), portsOf(tuple), tuple.protocol);
}

/** History of a flow at this MUX, for `ananta flow why`. */
export interface MuxFlowHistory {
  /** Packets that the pipeline has forwarded; 0: the flow table does not have the flow. */
  readonly packets: number;
  /** Time in ms since this MUX reset the client's connection; null: `SentResets` has no such reset. */
  readonly resetMsAgo: number | null;
}

export function flowHistory(
  tables: MuxTables,
  flows: FlowTable,
  resets: SentResets,
  tuple: FiveTuple,
  nowMs: number,
): MuxFlowHistory {
  const entry = findFlow(tables, flows, tuple);
  const header = headerOf(tuple);
  return {
    packets: entry === NOT_FOUND ? 0 : flows.packets(entry),
    resetMsAgo: header === null ? null : resets.msSince(header, nowMs),
  };
}

export function explainFlow(
  tables: MuxTables,
  flows: FlowTable,
  tuple: FiveTuple,
  options: ExplainOptions,
): MuxExplanation {
  const nothing = { tuple, vipId: null, poolId: null, snatRange: null, flow: null, dipId: null, locator: null };
  const { hasher } = tables;
  if (hasher === null) return { ...nothing, drop: "not_ready", why: "no hash key has been received yet" };
  const header = headerOf(tuple);
  if (header === null) return { ...nothing, drop: "bad_ip_address", why: "the flow's addresses are none" };
  const vipSlot = vipOf(tables, header);
  if (vipSlot === NOT_FOUND) return { ...nothing, drop: "no_vip", why: `${tuple.destination} is no VIP` };
  const vipId = tables.vips.vipId(vipSlot);
  const { protocol, destinationPort } = tuple;
  const to = (dipId: number, base: Partial<MuxExplanation>, why: string): MuxExplanation => {
    const slot = tables.dips.find(dipId);
    const at = { ...nothing, vipId, dipId: dipId as DipId, ...base };
    if (slot === NOT_FOUND) return { ...at, drop: "no_dip", why: `the locator of DIP ${dipId} is not known` };
    const words = tables.dips.locators.subarray(slot * 4, slot * 4 + 4);
    return { ...at, locator: formatWords(words[0]!, words[1]!, words[2]!, words[3]!), drop: null, why };
  };
  const entry = findFlow(tables, flows, tuple);
  const found = entry === NOT_FOUND ? null : flowRecord(tables, flows, entry, options.nowMs);
  const flow = found === null || found.state === "stale" ? null : found;
  const known = options.syn === true ? null : flow;
  const owner = ownerOfPort(tables, vipId, protocol, destinationPort);
  if (kindOf(owner) === INBOUND_NAT)
    return known === null
      ? to(targetOf(owner), { flow }, `inbound NAT of port ${destinationPort}`)
      : to(known.dipId, { flow }, `the flow table has it, ${known.state}`);
  if (kindOf(owner) === SNAT_RANGE) {
    const snatRange = destinationPort >>> RANGE_SHIFT;
    const ports = `${snatRange << RANGE_SHIFT} to ${((snatRange + 1) << RANGE_SHIFT) - 1}`;
    return to(targetOf(owner), { snatRange }, `the DIP owns SNAT ports ${ports}`);
  }
  const [rule, isExact] = [ruleOf(owner), kindOf(owner) === EXACT_RULE];
  if (rule === NOT_FOUND && known !== null)
    return { ...nothing, vipId, flow, drop: "rule_removed", why: `the rule for port ${destinationPort} was removed` };
  if (rule === NOT_FOUND) {
    const why = `neither a rule nor a SNAT range of the VIP has port ${destinationPort}`;
    return { ...nothing, vipId, drop: "no_rule", why };
  }
  const pool = tables.rules.pool(rule);
  const base = { poolId: pool.poolId, flow };
  if (known !== null) return to(known.dipId, base, `the flow table has it, ${known.state}`);
  const ports = portsOf(tuple);
  const hash = tables.slotHash(header, rule, ports, hasher.header(header, ports, protocol, DISTRIBUTION_FIVE_TUPLE));
  const isDispatched = options.syn === true && tables.rules.dispatches(rule);
  const counts = tables.rules.counts(rule) && !tables.floods.has(vipId);
  const member = isDispatched ? tables.dispatchedMember(rule, hash, counts) : tables.memberByHash(rule, hash);
  if (member === NOT_FOUND) {
    const why = "the pool has no member that takes new flows";
    return { ...nothing, ...base, vipId, drop: "no_dip", why };
  }
  const dipId = tables.members.dipId(member);
  if (member === tables.stickyMember(rule, hash)) return to(dipId, base, "the stick table has its client");
  const because = options.syn === true ? "a SYN goes to the map" : "the flow table does not have it";
  const by = counts ? "; a new connection goes to the member with the fewest" : isExact ? "" : " by an all-port rule";
  return to(dipId, base, `${because}: hash 0x${(hash >>> 0).toString(16).padStart(8, "0")}${by}`);
}
