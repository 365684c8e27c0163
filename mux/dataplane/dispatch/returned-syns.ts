/**
 * The MUX's part of redispatch. A host reports that a member does not accept a rule's connections, and returns the SYN
 * (`agent/dataplane/dispatch/redispatch.ts`). The MUX avoids that member for a moment, and tries another:
 *
 *     a candidate that is not avoided -> any member that is not avoided -> an avoided one, which may be back
 *     no member is left, or four have been tried:
 *         one was silent       -> last try at that member: it may only be slow
 *         all are closed       -> last try: the client gets the backend's refusal
 *         else                 -> dropped: the client retransmits, and a backend's restart is over by then
 *
 * Invariants
 * (R1) A SYN is at one member at a time: only the host to which its flow leads can return it.
 * (R2) A SYN goes to hosts at most five times, and the resent SYNs of each pool are rate-limited.
 */
import { CANDIDATES_MAX, listCandidates } from "../../../lib/dataplane/candidates.js";
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../../lib/dataplane/flow-hash.js";
import type { PortReport, PortState } from "../../../lib/dataplane/member-reports.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { TokenBucket } from "../../../lib/dataplane/token-bucket.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../../lib/packet/fault.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { parseIpPacket, startsTcpFlow } from "../../../lib/packet/parse.js";
import { ALL_CLOSED, LAST_TRY, tagOf } from "../../../lib/packet/backend-tag.js";
import { TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import { CLOSED, type FlowTable } from "../flow-table.js";
import type { Handshakes } from "../handshakes.js";
import type { Pool } from "../pool-table.js";
import { RULE_BITS } from "../rule-table.js";
import type { MuxTables } from "../tables.js";

const TRIES_MAX = 4;
/** Maximum number of SYNs of one pool that are sent again per second. Avoidance keeps real clients far below it. */
const RESENT_PER_SECOND = 2_000;
/**
 * Time in ms for which the members tried for a SYN are remembered after it has returned. Must outlast the next try
 * (R2): a host waits up to 0.5 s for its backend, and an idle host notices that timeout 0.4 s late.
 */
const TRIES_MS = 1_500;
/** Replaces `TRIES_MS` for the last try. Short, so that the client's retransmission after 1 s starts afresh. */
const LAST_TRY_MS = 500;
const AVOID_MAX_MS = 5_000;

/** States of the members that have returned a SYN. */
type Tried = Map<number, PortState>;

export interface ReturnedSynsParts {
  readonly tables: MuxTables;
  readonly flows: FlowTable;
  readonly handshakes: Handshakes;
  /** Header of the packet that `send` encapsulates. */
  readonly header: PacketHeader;
  readonly send: (
    batch: PacketBatch,
    dipSlot: number,
    hash: number,
    tag: number,
    now: number,
    out: PacketBatch,
  ) => number;
}

export class ReturnedSyns {
  /** Number of SYNs that went to another member, since the start. */
  redispatched = 0;
  readonly #parts: ReturnedSynsParts;
  /** Members that new connections of a rule avoid at present, by `avoidanceKey`. */
  readonly #avoided = new Map<number, { member: number; ruleBit: number; state: PortState; until: number }>();
  /** Members tried for each returned SYN, by flow hash and sequence number. `isOver`: the last try has begun. */
  readonly #tries = new Map<string, { tried: Tried; isOver: boolean; until: number }>();
  readonly #limits = new WeakMap<Pool, TokenBucket>();

  constructor(parts: ReturnedSynsParts) {
    this.#parts = parts;
  }

  /** Returns `NO_FAULT` or the number of a drop reason. The SYN of the report lies in `batch`. */
  receive(dipId: number, report: PortReport, batch: PacketBatch, now: number, out: PacketBatch): number {
    const { rules, members } = this.#parts.tables;
    const rule = rules.find(report.vipId, PROTOCOL_TCP, report.port);
    const member = rule === NOT_FOUND ? NOT_FOUND : members.find(rules.pool(rule).poolId, dipId);
    if (member === NOT_FOUND || !rules.dispatches(rule)) return report.syn === null ? NO_FAULT : DROP.no_backend_ready;
    this.#avoid(member, rules.ruleBits[rule]!, report, now);
    if (report.syn === null) return NO_FAULT;
    if (!this.#parse(batch, report.syn, report)) return DROP.peer_forged;
    return this.#mayResend(rules.pool(rule), now)
      ? this.#resend(batch, rule, member, report, now, out)
      : DROP.peer_limit;
  }

  tick(now: number): void {
    for (const [key, { until }] of this.#tries) if (((now - until) | 0) >= 0) this.#tries.delete(key);
    for (const [key, { member, ruleBit, until }] of this.#avoided) {
      if (((now - until) | 0) < 0) continue;
      this.#avoided.delete(key);
      this.#parts.tables.loads.setAvoided(member, ruleBit, false);
    }
  }

  #avoid(member: number, ruleBit: number, { state, avoidMs }: PortReport, now: number): void {
    const until = (now + Math.min(avoidMs, AVOID_MAX_MS)) | 0;
    if (avoidMs === 0) this.#avoided.delete(avoidanceKey(member, ruleBit));
    else this.#avoided.set(avoidanceKey(member, ruleBit), { member, ruleBit, state, until });
    this.#parts.tables.loads.setAvoided(member, ruleBit, avoidMs > 0);
  }

  /** Parses the returned SYN into `header`. False: the packet is not a SYN to the report's VIP and port. */
  #parse(batch: PacketBatch, syn: Uint8Array, { vipId, port }: PortReport): boolean {
    const { header, tables } = this.#parts;
    if (parseIpPacket(batch.view, syn.byteOffset, syn.length, header) !== NO_FAULT) return false;
    const vip = tables.vips.find(header.destination0, header.destination1, header.destination2, header.destination3);
    return startsTcpFlow(header) && header.destinationPort === port && vip === tables.vips.findId(vipId);
  }

  #mayResend(pool: Pool, now: number): boolean {
    const limit = this.#limits.getOrInsertComputed(pool, () => new TokenBucket(RESENT_PER_SECOND, RESENT_PER_SECOND));
    return limit.take(now); // (R2)
  }

  #resend(batch: PacketBatch, rule: number, from: number, report: PortReport, now: number, out: PacketBatch): number {
    const { tables, flows, handshakes, header, send } = this.#parts;
    const { rules, members, dips, hasher } = tables;
    const { vipId, state } = report;
    const ports = (header.sourcePort << 16) | header.destinationPort;
    const hash = hasher!.header(header, ports, PROTOCOL_TCP, DISTRIBUTION_FIVE_TUPLE); // packets imply a hasher
    const sequence = batch.view.getInt32(header.transportOffset + TCP_SEQUENCE);
    let entry = flows.find(hash, header, vipId, ports, PROTOCOL_TCP);
    const sentTo = entry === NOT_FOUND ? NOT_FOUND : handshakes.memberOfSyn(entry, header, sequence);
    const isElsewhere = sentTo !== NOT_FOUND && !dips.haveSameLocator(members.dipSlot[sentTo]!, members.dipSlot[from]!);
    // A silent member returns the SYN late. A retransmission may have opened and closed the connection by then.
    const hasEnded =
      entry !== NOT_FOUND && sentTo === NOT_FOUND && flows.has(entry, CLOSED) && flows.isn(entry) === sequence;
    const key = `${hash} ${sequence}`;
    const { tried, isOver } = this.#tries.get(key) ?? { tried: new Map<number, PortState>(), isOver: false };
    if (isElsewhere || hasEnded || isOver || tried.has(from)) return DROP.redispatched; // (R1)
    tried.set(from, state);
    const next = this.#next(rule, tables.slotHash(header, rule, ports, hash), tried);
    const member = next === NOT_FOUND ? this.#lastTry(rule, from, tried) : next;
    const dipSlot = members.dipSlot[member] ?? NOT_FOUND;
    if (dipSlot === NOT_FOUND) {
      this.#tries.delete(key);
      return DROP.no_backend_ready;
    }
    const isLast = next === NOT_FOUND;
    this.#tries.set(key, { tried, isOver: isLast, until: (now + (isLast ? LAST_TRY_MS : TRIES_MS)) | 0 });
    // During a flood, the kernel's report of the SYN may have been lost.
    if (entry === NOT_FOUND)
      entry = flows.insert(hash, header, vipId, ports, PROTOCOL_TCP, from, 0, rules.idleClasses[rule]!, now);
    if (entry === NOT_FOUND || !handshakes.move(entry, header, member, sequence, now)) return DROP.no_backend_ready;
    handshakes.keep(entry, hash, rules.idleClasses[rule]!);
    if (rules.counts(rule)) {
      tables.loads.abandoned(from);
      const [tableHash, generation] = [flows.index.tableHashAt(entry), members.generation(member, PROTOCOL_TCP)];
      tables.synCache.begin(tableHash, sequence, member, generation, flows.member(entry) !== member);
    }
    if (member !== from) this.redispatched++;
    const tag = tagOf(members.dipId(member));
    const lastTag = tried.get(member) === "silent" ? LAST_TRY | tag : ALL_CLOSED;
    return send(batch, dipSlot, hash, isLast ? lastTag : tag, now, out);
  }

  /** Returns the next member to try, or `NOT_FOUND`. */
  #next(rule: number, hash: number, tried: Tried): number {
    if (tried.size >= TRIES_MAX) return NOT_FOUND; // (R2)
    const { rules, loads } = this.#parts.tables;
    const pool = rules.pool(rule);
    const { slots, members } = pool;
    // Other carriers of a backend that was already tried come last: usually the backend is at fault, not its carrier.
    const isNew = (member: number): boolean => ![...tried.keys()].some((other) => pool.isSameMember(member, other));
    const hasNew = pool.carried.size > 0 && members.some(isNew);
    const ruleBit = rules.ruleBits[rule]!;
    const bestOf = (some: readonly number[]): number => {
      const untried = some.filter((member) => (hasNew ? isNew(member) : !tried.has(member)));
      return loads.best(untried, untried.length, hash, ruleBit, rules.counts(rule));
    };
    const list = new Int32Array(CANDIDATES_MAX);
    const candidates = [...list.subarray(0, listCandidates(slots, members, hash, list))];
    const candidate = bestOf(candidates);
    if (candidate !== NOT_FOUND && !this.#avoided.has(avoidanceKey(candidate, ruleBit))) return candidate;
    const first = (hash >>> 0) % members.length;
    return bestOf([...candidates, ...members.subarray(first), ...members.subarray(0, first)]);
  }

  /** Returns the member for the last try. `NOT_FOUND`: the SYN is dropped, and the client retransmits it. */
  #lastTry(rule: number, from: number, tried: Tried): number {
    for (const [member, state] of tried) if (state === "silent") return member;
    const { rules } = this.#parts.tables;
    const pool = rules.pool(rule);
    const { item, members, carried } = pool;
    const isClosed = (member: number): boolean => {
      const state = tried.get(member) ?? this.#avoided.get(avoidanceKey(member, rules.ruleBits[rule]!))?.state;
      return state === "closed" || (state === "restarting" && item?.rejects === true);
    };
    const closed = [...carried.keys()].filter(isClosed);
    const isOut = (member: number): boolean =>
      isClosed(member) || closed.some((other) => pool.isSameMember(member, other));
    return isClosed(from) && members.every(isOut) ? from : NOT_FOUND;
  }
}

const avoidanceKey = (member: number, ruleBit: number): number => member * RULE_BITS + ruleBit - 1;
