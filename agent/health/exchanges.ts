/**
 * The request of each health check protocol, and the evaluation of its response. A failure reason quotes nothing that
 * varies between responses, because each new reason is logged.
 */
import { decode, type DecodedPacket, encode, RECURSION_DESIRED, type RecordType } from "dns-packet";
import { orNull } from "../../lib/core/errors.js";
import { hex } from "../../lib/core/hex.js";
import {
  afterHead,
  type CheckOutcome,
  finalResponse,
  httpRequest,
  judgeHttp,
  unasked,
} from "../../lib/core/http-check.js";
import { HEALTH_CHECK_PROTOCOLS, type HealthCheckProtocol } from "../../lib/core/health-check-protocols.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { grpcRequest, judgeGrpc } from "./grpc-health.js";
import type { Login } from "./logins.js";
import { MysqlLogin } from "./mysql.js";
import { redisReply, redisRequest } from "./redis.js";

export interface Exchange {
  /** The datagram, or the bytes to send once the connection is open. */
  readonly request: Uint8Array;
  /** Evaluates a datagram, or all bytes received so far; first called when the connection opens. Null: needs more. */
  judge(received: Uint8Array): CheckOutcome | null;
  /** Returns the further bytes to send after a call of `judge`. */
  takeReply?(): Uint8Array;
}

const OK = { ok: true } as const;
const failed = (reason: string): CheckOutcome => ({ ok: false, reason });

/** Failure reason for a response that has ended without the expected text. */
export const lackOf = (text: string): string => `the answer lacks ${JSON.stringify(text)}`;

const contains = (received: Uint8Array, text: string): boolean => new TextDecoder().decode(received).includes(text);

function payloads({ protocol, send = "", sendText, expect = "", expectText = "" }: HealthCheckItem): Exchange {
  const isWhole = HEALTH_CHECK_PROTOCOLS[protocol].transport === "udp";
  return {
    request:
      sendText === undefined
        ? Uint8Array.from(send.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16))
        : new TextEncoder().encode(sendText),
    judge(received) {
      const beginning = hex(received.subarray(0, expect.length / 2));
      if (beginning !== expect) return !isWhole && expect.startsWith(beginning) ? null : failed("unexpected reply");
      if (contains(received, expectText)) return OK;
      return isWhole ? failed(lackOf(expectText)) : null;
    },
  };
}

function http(check: HealthCheckItem, address: string): Exchange {
  const { expectText } = check;
  return {
    request: httpRequest(check, address),
    judge(received) {
      const status = judgeHttp(check, received);
      return status?.ok !== true || expectText === undefined || contains(bodyOf(received), expectText) ? status : null;
    },
  };
}

/** The body of a response as far as it has arrived, without the framing of chunks (RFC 9112 §7.1). */
function bodyOf(received: Uint8Array): Uint8Array {
  const response = finalResponse(received);
  let rest = afterHead(response);
  const latin1 = new TextDecoder("latin1");
  if (!/^transfer-encoding:.*chunked/im.test(latin1.decode(response.subarray(0, response.length - rest.length))))
    return rest;
  const body: number[] = [];
  for (let end = rest.indexOf(10); end >= 0; end = rest.indexOf(10)) {
    const bytes = Number.parseInt(latin1.decode(rest.subarray(0, end)), 16);
    if (!(bytes > 0)) break;
    body.push(...rest.subarray(end + 1, end + 1 + bytes));
    rest = rest.subarray(end + 1 + bytes + 2);
  }
  return Uint8Array.from(body);
}

const grpc = (check: HealthCheckItem, address: string): Exchange => ({
  request: grpcRequest(check, address),
  judge: judgeGrpc,
});

function dns({ query, queryType = "A" }: HealthCheckItem, _address: string, id: number): Exchange {
  const question = { name: query ?? ".", type: queryType as RecordType }; // the Managers validate the type
  return {
    // Without a configured `query`, recursion is not requested: any response will do.
    request: encode({ type: "query", id, flags: query === undefined ? 0 : RECURSION_DESIRED, questions: [question] }),
    judge(received) {
      const answer = decodeDns(received);
      if (answer?.type !== "response" || answer.id !== id) return failed("the answer is not DNS");
      if (query === undefined) return OK;
      if (answer.rcode !== "NOERROR") return failed(`DNS: ${answer.rcode ?? ""}`);
      // A truncated answer has more records than a datagram holds.
      const hasRecord = answer.flag_tc || answer.answers?.some(({ type }) => type === question.type) === true;
      return hasRecord ? OK : failed(`DNS: ${query} has no record of type ${queryType}`);
    },
  };
}

function decodeDns(bytes: Uint8Array): (DecodedPacket & { readonly rcode?: string }) | null {
  return orNull(() => decode(Buffer.from(bytes)));
}

const redis: ExchangeOf = ({ expectText }, _address, _id, login) => ({
  request: redisRequest(expectText !== undefined, login),
  judge(received) {
    const reply = redisReply(received, login !== undefined);
    if (typeof reply !== "string") return reply;
    return reply.includes(expectText ?? "PONG") ? OK : failed(lackOf(expectText ?? "PONG"));
  },
});

/** `address`: the backend's address. `id`: a random 16-bit number. */
type ExchangeOf = (check: HealthCheckItem, address: string, id: number, login?: Login) => Exchange;

export const EXCHANGES: Readonly<Record<Exclude<HealthCheckProtocol, "command">, ExchangeOf>> = {
  tcp: payloads,
  tls: payloads,
  udp: payloads,
  udpPort: payloads,
  http,
  https: http,
  grpc,
  grpcs: grpc,
  dns,
  mysql: (_check, _address, _id, login) => new MysqlLogin(login),
  redis,
};

/** Wraps an exchange so that it runs to completion, and then always fails with `reason`. */
export const failing = (exchange: Exchange, reason: string): Exchange => ({
  request: exchange.request,
  judge: (received) => exchange.judge(received) && unasked(reason),
  takeReply: () => exchange.takeReply?.() ?? new Uint8Array(0),
});
