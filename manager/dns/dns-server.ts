/**
 * Authoritative DNS server of one Manager replica, without its sockets: it turns the bytes of a query into those of the
 * response. It answers from the replicated state, so that every replica answers, also without a leader. It never asks
 * other servers.
 *
 * The question is copied into the response as it came, because resolvers vary the case of letters against forged
 * responses. The records that follow it are already encoded (`zone-answers.ts`).
 */
import type { Random } from "../../lib/core/random.js";
import type { Clock } from "../../lib/runtime/env.js";
import type { NameSource } from "./name-source.js";
import { HEADER_BYTES, type Query, RCODE, readQuery } from "./query.js";
import { RateLimit } from "./rate-limit.js";
import { type Body, withoutAdditionals } from "./response-body.js";
import type { DnsConfig } from "./zone.js";
import { type Choice, ZoneAnswers } from "./zone-answers.js";

/** Longest UDP response in bytes for a sender without EDNS (RFC 1035), and for any sender (avoids fragments). */
const PLAIN_UDP_BYTES = 512;
const UDP_BYTES_MAX = 1_232;
const TCP_BYTES_MAX = 65_535;
const OPT_BYTES = 11;
/** Beyond the rate limit, one query in `SLIP` gets a truncated response, so that a real resolver retries over TCP. */
const SLIP = 2;

const FLAG = { response: 0x8000, authoritative: 0x0400, truncated: 0x0200 } as const;
/** Flags that a response repeats: recursion desired, checking disabled. */
const COPIED_FLAGS = 0x0110;
/** BADVERS (RFC 6891 §6.1.3) is 16: its upper bits are in the OPT record. */
const BAD_VERSION_UPPER = 1;

/** Kinds of outcomes, for the metric. `ignored` and `limited` queries get no response. */
export const OUTCOMES = [
  "answer",
  "no-data",
  "no-name",
  "refused",
  "bad-query",
  "not-ready",
  "truncated",
  "ignored",
  "limited",
] as const;
export type Outcome = (typeof OUTCOMES)[number];
export type Transport = "udp" | "tcp";

export interface DnsServerOptions {
  readonly config: DnsConfig;
  readonly sources: readonly NameSource[];
  readonly clock: Pick<Clock, "nowMs">;
  readonly random: Random;
  /** False until this replica has caught up. Before that, it could answer NXDOMAIN for names that exist. */
  readonly isReady: () => boolean;
}

export class DnsServer {
  readonly #options: DnsServerOptions;
  readonly #answers: ZoneAnswers;
  readonly #limit: RateLimit;
  readonly #counts: Record<Outcome, number>;
  #isReady = false;

  constructor(options: DnsServerOptions) {
    const { config, sources, random } = options;
    this.#options = options;
    this.#answers = new ZoneAnswers(config.zones, sources);
    this.#limit = new RateLimit(config.responsesPerSecond, random.nextUint32());
    this.#counts = Object.fromEntries(OUTCOMES.map((outcome) => [outcome, 0])) as Record<Outcome, number>;
  }

  /** Number of queries by outcome. */
  get counts(): Readonly<Record<Outcome, number>> {
    return this.#counts;
  }

  /** Returns the response to a message from the IP address `client`; null: it gets none. */
  answer(bytes: Buffer, client: string, transport: Transport): Buffer | null {
    const query = readQuery(bytes);
    if (query === null) return this.#count("ignored", null);
    const excess = transport === "udp" ? this.#limit.excess(client, this.#options.clock.nowMs()) : 0;
    if (excess > 0) {
      if (excess % SLIP !== 0 || typeof query === "number") return this.#count("limited", null);
      return this.#count("truncated", withoutRecords(bytes, query, FLAG.truncated));
    }
    if (typeof query === "number") return this.#count("bad-query", headerOnly(bytes, query));
    if (query.verdict === "bad version")
      return this.#count("bad-query", withoutRecords(bytes, query, 0, BAD_VERSION_UPPER));
    if (query.verdict === "refused") return this.#count("refused", withoutRecords(bytes, query, RCODE.refused));
    if (!(this.#isReady ||= this.#options.isReady()))
      return this.#count("not-ready", withoutRecords(bytes, query, RCODE.serverFailure));
    const choice = this.#answers.find(query.key, query.type);
    if (choice === null) return this.#count("refused", withoutRecords(bytes, query, RCODE.refused));
    return this.#respond(bytes, query, this.#draw(choice), transport);
  }

  #respond(bytes: Buffer, query: Query, whole: Body, transport: Transport): Buffer {
    const room = bytesMax(query, transport) - query.end - (query.edns === null ? 0 : OPT_BYTES);
    // A response that lacks only additional records is not truncated (RFC 2181 §9).
    const body = whole.bytes.length > room ? withoutAdditionals(whole) : whole;
    const length = query.end + body.bytes.length + (query.edns === null ? 0 : OPT_BYTES);
    if (body.bytes.length > room)
      return this.#count("truncated", withoutRecords(bytes, query, FLAG.authoritative | FLAG.truncated));
    const response = Buffer.allocUnsafe(length);
    bytes.copy(response, 0, 0, query.end);
    body.bytes.copy(response, query.end);
    writeHeader(response, bytes, FLAG.authoritative | body.rcode);
    response.writeUInt16BE(body.answers, 6);
    response.writeUInt16BE(body.authorities, 8);
    response.writeUInt16BE(body.additionals + (query.edns === null ? 0 : 1), 10);
    if (query.edns !== null) writeOpt(response, length - OPT_BYTES, query.edns.dnssecOk, 0);
    return this.#count(outcomeOf(body), response);
  }

  #draw({ bodies, sums }: Choice): Body {
    if (sums.length === 0) return bodies[0]!; // a choice has at least one body
    const drawn = this.#options.random.below(sums.at(-1)!);
    return bodies[sums.findIndex((sum) => drawn < sum)]!;
  }

  #count<Response extends Buffer | null>(outcome: Outcome, response: Response): Response {
    this.#counts[outcome]++;
    return response;
  }
}

function outcomeOf({ rcode, answers }: Body): Outcome {
  if (rcode === RCODE.noName) return "no-name";
  return answers === 0 ? "no-data" : "answer";
}

function bytesMax({ edns }: Query, transport: Transport): number {
  if (transport === "tcp") return TCP_BYTES_MAX;
  return edns === null ? PLAIN_UDP_BYTES : Math.min(UDP_BYTES_MAX, Math.max(PLAIN_UDP_BYTES, edns.udpBytes));
}

/** Writes the response's flags, including `COPIED_FLAGS` of the query. The caller has copied the id and question. */
function writeHeader(response: Buffer, query: Buffer, flags: number): void {
  response.writeUInt16BE(FLAG.response | (query.readUInt16BE(2) & COPIED_FLAGS) | flags, 2);
}

/** Response with the question only. `rcodeUpper` has the bits of the response code above the lowest four. */
function withoutRecords(bytes: Buffer, { end, edns }: Query, flags: number, rcodeUpper = 0): Buffer {
  const response = Buffer.alloc(end + (edns === null ? 0 : OPT_BYTES));
  bytes.copy(response, 0, 0, end);
  writeHeader(response, bytes, flags);
  response.fill(0, 6, HEADER_BYTES);
  if (edns !== null) {
    response.writeUInt16BE(1, 10);
    writeOpt(response, end, edns.dnssecOk, rcodeUpper);
  }
  return response;
}

/** Response to a message whose question cannot be read. It is never longer than the message. */
function headerOnly(bytes: Buffer, rcode: number): Buffer {
  const response = Buffer.alloc(HEADER_BYTES);
  bytes.copy(response, 0, 0, 2);
  const opcode = bytes.readUInt16BE(2) & 0x7800;
  response.writeUInt16BE(FLAG.response | opcode | (bytes.readUInt16BE(2) & COPIED_FLAGS) | rcode, 2);
  return response;
}

/** Writes the OPT record (RFC 6891 §6.1.2): the root, type 41, UDP size, upper response code, version 0, flags. */
function writeOpt(response: Buffer, at: number, dnssecOk: boolean, rcodeUpper: number): void {
  response[at] = 0;
  response.writeUInt16BE(41, at + 1);
  response.writeUInt16BE(UDP_BYTES_MAX, at + 3);
  response[at + 5] = rcodeUpper;
  response[at + 6] = 0;
  response.writeUInt16BE(dnssecOk ? 0x8000 : 0, at + 7);
  response.writeUInt16BE(0, at + 9);
}
