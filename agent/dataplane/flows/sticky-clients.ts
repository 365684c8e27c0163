/**
 * The host's part of sticky clients (`lib/dataplane/sticky-clients.ts`): it remembers the clients that its members have
 * served, and keeps the stick tables of all MUXes filled.
 */
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { STICKY_CLIENTS, STICKY_REQUEST } from "../../../lib/dataplane/host-message.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import {
  accountOf,
  ClientQuotas,
  lifetimeMsOf,
  readClientList,
  REPORT_MS,
  STICKY_PORT,
  type StickyClient,
  writeClientLists,
} from "../../../lib/dataplane/sticky-clients.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { FROM_MUX, type HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import { SlotHash } from "../tables/slot-hash.js";
import { DONE, type Verdict } from "../verdict.js";
import { HALF_OPEN } from "./nat-queues.js";
import { INBOUND } from "./nat-state.js";
import type { PinnedFlowReporter } from "./pinned-flows.js";
import { hasBothFins, isEstablished, isForeign, isRemnant } from "./tcp-track.js";

/** Maximum number of clients that a host remembers, about 15 MB. It reports further ones only when they connect. */
const CLIENTS_MAX = 200_000;
/** Maximum number of new clients per member and `REPORT_MS`; half for UDP. The rest wait for a full report. */
const NEW_CLIENTS_MAX = 1_024;
/** Pauses in ms before the full reports (all clients) after the start of a MUX, which may lack its tables at first. */
const AFTER_START_MS = [0, 1_000, 4_000] as const;
const AGAIN_MS = 60_000;
/** Number of clients in one step of a full report: eight messages for each MUX. */
const CLIENTS_PER_STEP = 1_024;
/** Pauses in ms before the requests for the clients of a member that is new to this process. */
const REQUESTS_MS = [0, 2_000] as const;
/** Time in ms after a request in which the MUXes' answers are accepted. Answers are not signed. */
const ANSWERS_MS = 10_000;
/** Number of bytes that a client may have acknowledged when its handshake is read from the kernel's log. */
const FIRST_BYTES = 1 << 20;

/** A member of this host in a pool with sticky clients. */
interface Member {
  readonly poolId: number;
  readonly dipId: number;
  affinitySeconds: number;
  /** Time in ms of each client's last reported flow, by its hash. The first map is for TCP, the second for UDP. */
  readonly clients: readonly [Map<number, number>, Map<number, number>];
  /** Clients for the next report, and those of the last one. Each is sent twice, since a message may be lost. */
  fresh: Used[];
  reported: readonly Used[];
  /** Times in ms of the requests that are still to be sent. */
  readonly requestsMs: number[];
  askedMs: number;
}

interface Used extends Omit<StickyClient, "ageMs"> {
  readonly usedMs: number;
}

/** True for a packet to `FASTPATH_ADDRESS` in which a MUX returns clients. */
export const hasStickyClients = ({ protocol, destinationPort }: PacketHeader): boolean =>
  protocol === PROTOCOL_UDP && destinationPort === STICKY_PORT;

const nameOf = (poolId: number, dipId: number): string => `${poolId} ${dipId}`;

export class StickyClients {
  readonly #parts: HostParts;
  readonly #messages: MuxMessages;
  readonly #pinned: Pick<PinnedFlowReporter, "adopted">;
  readonly #hash: SlotHash;
  readonly #quotas = new ClientQuotas(CLIENTS_MAX);
  /** 1 for an entry whose handshake is under way. */
  readonly #isHalfOpen: Uint8Array;
  #members = new Map<string, Member>();
  #byEndpoint = new Map<number, { readonly member: Member; readonly rule: number }>();
  #version = 0;
  /** Members with something to send. */
  readonly #pending = new Set<Member>();
  #reportMs = 0;
  /** MUXes at the last tick. A MUX that rejoins has missed reports, and needs a full one. */
  #muxes: readonly number[] = [];
  /** State of the full report: its remaining steps, its next time, and the number of reports since a MUX started. */
  readonly #all = { steps: null as Iterator<readonly [Member, Used[]]> | null, dueMs: 0, count: 0, newcomers: 0 };

  constructor(parts: HostParts, messages: MuxMessages, pinned: Pick<PinnedFlowReporter, "adopted">) {
    this.#parts = parts;
    this.#messages = messages;
    this.#pinned = pinned;
    this.#hash = new SlotHash(parts.addresses);
    this.#isHalfOpen = parts.nat.records.column(Uint8Array);
  }

  /** True while ticks must be frequent. */
  get isReporting(): boolean {
    return this.#pending.size > 0 || this.#all.steps !== null;
  }

  /** Records the client after the handshake or the second datagram. Only the handshake rules out a forged source. */
  follow(entry: number, nowMs: number): void {
    const { nat } = this.#parts;
    if (this.#members.size === 0 || nat.direction[entry] !== INBOUND) return;
    const protocol = nat.protocol(entry);
    if (protocol === PROTOCOL_TCP && nat.state(entry) === HALF_OPEN) this.#isHalfOpen[entry] = 1;
    else if (protocol === PROTOCOL_TCP ? this.#hasJustOpened(entry) : this.#hasSecondDatagram(entry))
      this.track(entry, nowMs);
  }

  /** True if the handshake has just completed. A short connection may be over before the log is read. */
  #hasJustOpened(entry: number): boolean {
    const { nat } = this.#parts;
    if (this.#isHalfOpen[entry] === 0 || isForeign(nat, entry) || isRemnant(nat, entry)) return false;
    const { history } = nat;
    const isOver = hasBothFins(nat, entry);
    if (!isOver && !isEstablished(nat, entry)) return false;
    // A forged ACK gets a reset or another ACK from the backend, but neither data nor a FIN.
    const fits = !history.hasSynAck(entry) || history.followsSynAck(entry, nat.ackOutside[entry]!, FIRST_BYTES);
    return fits || isOver || history.hasSentData(entry, BACKEND);
  }

  /** True at the second datagram of a UDP flow, which is usually the answer. */
  #hasSecondDatagram(entry: number): boolean {
    const { nat } = this.#parts;
    const datagrams = nat.history.packets(entry, REMOTE) + nat.history.packets(entry, BACKEND);
    return nat.protocol(entry) === PROTOCOL_UDP && datagrams === 2;
  }

  /** Remembers the client of an inbound flow that its member serves. */
  track(entry: number, nowMs: number): void {
    const { nat, tables } = this.#parts;
    const { endpoints, owners, hasher } = tables;
    const [vip, protocol] = [nat.vip(entry), nat.protocol(entry)];
    this.#isHalfOpen[entry] = 0;
    this.followTables(nowMs);
    const endpoint = endpoints.find(vip, protocol, nat.vipPort(entry), tables.dipId(nat.dipSlot(entry)));
    const found = this.#byEndpoint.get(endpoint);
    if (found === undefined || hasher === null) return;
    const { member, rule } = found;
    const isUdp = protocol !== PROTOCOL_TCP;
    // The connection may outlive its stick-table entry and then need pinning. Redispatch pins those of its own rules.
    if (!isUdp && owners.dispatchOf(rule) === undefined) this.#pinned.adopted(entry, nowMs);
    const isHairpin = this.#parts.reserved.isHairpin(nat.remote(entry));
    const client = isHairpin ? tables.address[nat.dipSlot(entry)]! : nat.remote(entry); // a slot in use
    const hash = this.#hash.of(hasher, client, vip, 0, protocol, owners.distribution(rule)) | 0;
    const reportedMs = member.clients[isUdp ? 1 : 0].get(hash) ?? -Infinity;
    if (nowMs - reportedMs < REPORT_MS) return;
    const used = { hash, isUdp, usedMs: nowMs };
    this.#store(member, used);
    if (member.fresh.length < NEW_CLIENTS_MAX / (isUdp ? 2 : 1)) member.fresh.push(used);
    this.#pending.add(member);
  }

  /** Handles a decapsulated packet for which `hasStickyClients` is true. */
  message({ batch, inner, origin }: HostPacket, nowMs: number): Verdict {
    if (origin !== FROM_MUX) return DROP.unknown_encapsulator;
    const bytes = inner.offset + inner.totalBytes - inner.payloadOffset;
    const list = readClientList(new DataView(batch.view.buffer, inner.payloadOffset, bytes));
    const member = list && this.#members.get(nameOf(list.poolId, list.dipId));
    if (!member || nowMs - member.askedMs > ANSWERS_MS) return DONE;
    for (const { ageMs, ...one } of list.clients) this.#store(member, { ...one, usedMs: nowMs - ageMs });
    return DONE;
  }

  /** Finds the members with sticky clients after a change of the tables. */
  followTables(nowMs: number): void {
    const { tables } = this.#parts;
    const { owners, endpoints, addresses } = tables;
    if (this.#version === tables.selectionVersion) return;
    this.#version = tables.selectionVersion;
    const former = this.#members;
    this.#members = new Map();
    this.#byEndpoint = new Map();
    for (const item of owners.hasAffinity ? tables.items() : []) {
      if (item.kind !== "endpoint") continue;
      const { protocol, port, dipId } = item;
      const vip = addresses.find(item.vip);
      const rule = owners.findRule(vip, port, protocol);
      const affinitySeconds = owners.affinitySecondsOf(rule);
      if (affinitySeconds === 0) continue;
      const name = nameOf(owners.poolId(rule), dipId);
      const member = this.#members.get(name) ?? former.get(name) ?? this.#newMember(owners.poolId(rule), dipId, nowMs);
      member.affinitySeconds = affinitySeconds;
      this.#members.set(name, member);
      this.#byEndpoint.set(endpoints.find(vip, protocol, port, dipId), { member, rule });
    }
    for (const [name, member] of former) if (!this.#members.has(name)) this.#forget(member);
    if (this.#members.size === 0) this.#all.steps = null; // `tick` would not finish the report
  }

  tick(nowMs: number, out: PacketBatch): void {
    const all = this.#all;
    const { newcomers } = this.#parts.answers;
    if (this.#members.size === 0) return;
    const [former, muxes] = [this.#muxes, this.#parts.tables.muxAddresses()];
    this.#muxes = muxes;
    if (newcomers !== all.newcomers || muxes.some((mux) => !former.includes(mux)))
      Object.assign(all, { newcomers, steps: null, count: 0, dueMs: nowMs });
    if (nowMs >= this.#reportMs && this.#pending.size > 0) {
      this.#reportMs = nowMs + REPORT_MS;
      for (const member of this.#pending) if (this.#hasRoom(out)) this.#reportNew(member, nowMs, out);
    }
    if (all.steps === null && nowMs >= all.dueMs) {
      all.steps = this.#allClients(nowMs);
      all.dueMs = nowMs + (AFTER_START_MS[++all.count] ?? AGAIN_MS);
    }
    for (let sent = 0; all.steps !== null && sent < CLIENTS_PER_STEP && this.#hasRoom(out);) {
      const step = all.steps.next();
      if (step.done === true) all.steps = null;
      else this.#send(...step.value, nowMs, out);
      sent += step.done === true ? 0 : step.value[1].length;
    }
  }

  #newMember(poolId: number, dipId: number, nowMs: number): Member {
    const requestsMs = REQUESTS_MS.map((ms) => nowMs + ms);
    const clients = [new Map<number, number>(), new Map<number, number>()] as const;
    const member = {
      poolId,
      dipId,
      affinitySeconds: 0,
      clients,
      fresh: [],
      reported: [],
      requestsMs,
      askedMs: -Infinity,
    };
    this.#pending.add(member);
    return member;
  }

  #store({ poolId, clients }: Member, { hash, isUdp, usedMs }: Used): void {
    const own = clients[isUdp ? 1 : 0];
    const before = own.get(hash);
    if (before === undefined ? this.#quotas.take(accountOf(poolId, isUdp)) : before < usedMs) own.set(hash, usedMs);
  }

  #forget(member: Member): void {
    for (const [kind, clients] of member.clients.entries()) {
      for (let left = clients.size; left > 0; left--) this.#quotas.release(accountOf(member.poolId, kind === 1));
      clients.clear();
    }
    this.#pending.delete(member);
  }

  /** True while more than half of the batch is free. Reports leave the rest to other packets. */
  #hasRoom(out: PacketBatch): boolean {
    return out.freePackets > out.offsets.length / 2;
  }

  #reportNew(member: Member, nowMs: number, out: PacketBatch): void {
    const { poolId, dipId, fresh, reported, requestsMs } = member;
    if (reported.length + fresh.length > 0) this.#send(member, [...reported, ...fresh], nowMs, out);
    [member.reported, member.fresh] = [fresh, []];
    if (nowMs >= (requestsMs[0] ?? Infinity)) {
      requestsMs.shift();
      member.askedMs = nowMs;
      const content = new DataView(new ArrayBuffer(4));
      content.setUint32(0, poolId);
      this.#messages.send({ kind: STICKY_REQUEST, dipId, content }, out);
    }
    if (fresh.length === 0 && requestsMs.length === 0) this.#pending.delete(member);
  }

  /** Yields each member's clients in chunks, the last of them empty, and deletes expired clients. */
  *#allClients(nowMs: number): Generator<readonly [Member, Used[]]> {
    for (const member of this.#members.values()) {
      let part: Used[] = [];
      for (const [kind, clients] of member.clients.entries())
        for (const [hash, usedMs] of clients) {
          const isUdp = kind === 1;
          if (nowMs - usedMs < lifetimeMsOf(member.affinitySeconds)) part.push({ hash, isUdp, usedMs });
          else if (clients.delete(hash)) this.#quotas.release(accountOf(member.poolId, isUdp));
          if (part.length < CLIENTS_PER_STEP) continue;
          yield [member, part];
          part = [];
        }
      if (part.length > 0) yield [member, part];
      yield [member, []];
    }
  }

  #send({ poolId, dipId }: Member, used: readonly Used[], nowMs: number, out: PacketBatch): void {
    const clients = used.map(({ hash, isUdp, usedMs }) => ({ hash, isUdp, ageMs: nowMs - usedMs }));
    for (const content of writeClientLists({ poolId, dipId, clients }))
      this.#messages.send({ kind: STICKY_CLIENTS, dipId, content }, out);
  }
}
