/**
 * Answers that a MUX gives in the name of a VIP, as a server does for its address:
 *
 *     echo request                        -> echo reply, while a backend is up
 *     datagram to a port of traceroute    -> "port unreachable", while a backend is up
 *     SYN or datagram to any closed port  -> reset or "port unreachable", if the VIP rejects them
 *
 * Invariants
 * (A1) A client that the VIP's security groups or its region deny gets no answer.
 * (A2) Sources may be forged, so the answers to each sender and those of each VIP are limited.
 */
import { portsIn } from "../../lib/core/ports.js";
import { containsGroups, parsePrefix } from "../../lib/core/prefix.js";
import { AnswerLimit } from "../../lib/dataplane/answer-limit.js";
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import type { VipAnswers } from "../../lib/dataplane/mux-items.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import type { SecurityRuleItem } from "../../lib/dataplane/security-rule.js";
import { TokenBucket } from "../../lib/dataplane/token-bucket.js";
import { hasUnroutableSource } from "../../lib/packet/address-scope.js";
import { isPlainEcho, turnIntoEchoReply } from "../../lib/packet/echo.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { isIcmp, startsTcpFlow } from "../../lib/packet/parse.js";
import type { Encapsulator } from "./encapsulator.js";
import type { MuxTables } from "./tables.js";

/** Maximum numbers of answers per second (A2). Linux, too, sends at most 1,000 ICMP errors. */
const OF_SENDER_PER_SECOND = 100;
const OF_VIP_PER_SECOND = 1_000;
/** Destination ports of traceroute, which increments the port for each of its 90 datagrams. */
const TRACEROUTE_PORTS = { first: 33_434, last: 33_534 };

type Filter = (header: PacketHeader) => boolean;

interface Gate {
  readonly security: Filter;
  readonly region: Filter;
  readonly limit: TokenBucket;
}

export class OwnAnswers {
  readonly #tables: MuxTables;
  readonly #encapsulator: Encapsulator;
  readonly #senders: AnswerLimit;
  /** ACLs and rate limit of each VIP, created on first use. */
  readonly #gates = new WeakMap<VipAnswers, Gate>();

  constructor(tables: MuxTables, encapsulator: Encapsulator, seed: number) {
    this.#tables = tables;
    this.#encapsulator = encapsulator;
    this.#senders = new AnswerLimit(OF_SENDER_PER_SECOND, seed);
  }

  /** Answers an echo request, or a fragment of one. Returns `NO_FAULT` or the number of a drop reason. */
  echo(batch: PacketBatch, header: PacketHeader, vipId: number, now: number, out: PacketBatch): number {
    const answers = this.#tables.answers.get(vipId);
    if (answers?.ping !== true || !isPlainEcho(header)) return DROP.no_rule;
    const drop = this.#isUp(answers) ? this.#admit(answers, header, now) : DROP.no_dip;
    if (drop !== NO_FAULT) return drop;
    const at = out.reserve(header.totalBytes, WIRE_LINK);
    if (at < 0) return DROP.output_full;
    out.copyIn(batch, header.offset, at, header.totalBytes);
    turnIntoEchoReply(out.view, at, header);
    return NO_FAULT;
  }

  /** True if the VIP answers this packet with a reset or "port unreachable" when no rule has its port. */
  refuses(header: PacketHeader, vipId: number): boolean {
    const answers = this.#tables.answers.get(vipId);
    if (answers === undefined) return false;
    if (header.protocol !== PROTOCOL_UDP) return answers.rejects && startsTcpFlow(header);
    return answers.rejects || (isToTraceroutePort(header) && answers.ping && this.#isUp(answers));
  }

  /** True for the last hop of a traceroute to a port in a SNAT range. The range's host would not answer. */
  endsTrace(header: PacketHeader, vipId: number): boolean {
    if (header.ttl !== 1 || !isToTraceroutePort(header)) return false;
    return this.#tables.snat.find(vipId, PROTOCOL_UDP, header.destinationPort) !== 0 && this.refuses(header, vipId);
  }

  /** Answers a packet that the VIP `refuses`. */
  refuse(batch: PacketBatch, header: PacketHeader, vipId: number, now: number, out: PacketBatch): void {
    const answers = this.#tables.answers.get(vipId)!; // `refuses` has found it
    if (this.#admit(answers, header, now) === NO_FAULT) this.#encapsulator.reject(batch, header, now, out);
  }

  #isUp({ poolIds }: VipAnswers): boolean {
    const { pools, members } = this.#tables;
    return poolIds.length === 0 || poolIds.some((poolId) => pools.isUp(poolId, members));
  }

  /** Returns `NO_FAULT` if the sender of the packet may get an answer, else the number of a drop reason. */
  #admit(answers: VipAnswers, header: PacketHeader, now: number): number {
    if (hasUnroutableSource(header)) return DROP.reserved_address;
    if (!this.#senders.take(header, now)) return DROP.flood_limit; // (A2)
    const gate = this.#gates.get(answers) ?? gateOf(answers);
    this.#gates.set(answers, gate);
    if (!gate.region(header)) return DROP.outside_region; // (A1)
    if (!gate.security(header)) return DROP.security_group;
    return gate.limit.take(now) ? NO_FAULT : DROP.flood_limit;
  }
}

const isToTraceroutePort = ({ protocol, destinationPort: port }: PacketHeader): boolean =>
  protocol === PROTOCOL_UDP && port >= TRACEROUTE_PORTS.first && port <= TRACEROUTE_PORTS.last;

const gateOf = ({ security, region }: VipAnswers): Gate => ({
  security: filterOf(security),
  region: filterOf(region),
  limit: new TokenBucket(OF_VIP_PER_SECOND, OF_VIP_PER_SECOND),
});

/** Compiles security rules to a filter; the first match decides. A rule whose peer is no IP prefix never matches. */
function filterOf(items: readonly SecurityRuleItem[]): Filter {
  if (items.length === 0) return () => true;
  const rules = items.map((item) => ({ ...item, ports: item.ports.map(portsIn), prefix: parsePrefix(item.peer) }));
  return (header) => {
    const { family, source0, source1, source2, source3, destinationPort: port } = header;
    const words = family === 4 ? [source3] : [source0, source1, source2, source3];
    const source = words.flatMap((word) => [word >>> 16, word & 0xffff]);
    const own = isIcmp(header) ? "icmp" : header.protocol === PROTOCOL_TCP ? "tcp" : "udp";
    const deciding = rules.find(
      ({ protocol, ports, prefix }) =>
        (protocol === "all" || protocol === own) &&
        (ports.length === 0 || (own !== "icmp" && ports.some(({ first, last }) => port >= first && port <= last))) &&
        prefix !== null &&
        containsGroups(prefix, source),
    );
    return deciding?.action === "allow";
  };
}
