/**
 * Reader of DNS queries (RFC 1035 §4, RFC 6891). It reads by offset and creates one string per query, because a flood
 * of queries must cost little. Responses are encoded by a library (`records.ts`).
 */

/** Types and classes of questions that the server treats in a special way (IANA "DNS Parameters"). */
export const TYPE = { A: 1, NS: 2, CNAME: 5, SOA: 6, AAAA: 28, OPT: 41, ANY: 255 } as const;
/** First and last meta type, such as zone transfers and transaction signatures. Queries for these are refused. */
const META_FIRST = 128;
const META_LAST = 254;
const CLASS_IN = 1;

export const RCODE = {
  noError: 0,
  formatError: 1,
  serverFailure: 2,
  noName: 3,
  notImplemented: 4,
  refused: 5,
} as const;

export const HEADER_BYTES = 12;
const QR = 0x8000;
const OPCODE = 0x7800;
/** Length limit in bytes of a name in a message. */
const NAME_BYTES_MAX = 255;

export interface Query {
  /** Name of the question in wire format and lower case, one character per byte. */
  readonly key: string;
  readonly type: number;
  /** Offset of the first byte after the question. */
  readonly end: number;
  /** OPT record of the query; null: the sender does not speak EDNS. */
  readonly edns: Edns | null;
  /** Result of the checks that do not depend on the zone. */
  readonly verdict: "ask" | "refused" | "bad version";
}

export interface Edns {
  /** Longest response in bytes that the sender accepts over UDP. */
  readonly udpBytes: number;
  readonly version: number;
  readonly dnssecOk: boolean;
}

/**
 * Parses a query. For a bad one it returns the response code to send without a question section, or null if the
 * message gets no answer: it is too short for a header, or itself a response.
 */
export function readQuery(bytes: Buffer): Query | number | null {
  if (bytes.length < HEADER_BYTES) return null;
  const flags = bytes.readUInt16BE(2);
  if ((flags & QR) !== 0) return null;
  if ((flags & OPCODE) !== 0) return RCODE.notImplemented;
  if (bytes.readUInt16BE(4) !== 1) return RCODE.formatError; // RFC 9619: a query has one question
  const nameEnd = skipPlainName(bytes, HEADER_BYTES);
  const end = nameEnd + 4;
  if (nameEnd === 0 || end > bytes.length) return RCODE.formatError;
  const type = bytes.readUInt16BE(nameEnd);
  const edns = readRest(bytes, end);
  if (edns === undefined) return RCODE.formatError;
  const isMeta = type === TYPE.OPT || (type >= META_FIRST && type <= META_LAST);
  const isAsked = bytes.readUInt16BE(nameEnd + 2) === CLASS_IN && !isMeta;
  return {
    key: bytes.toString("latin1", HEADER_BYTES, nameEnd).toLowerCase(),
    type,
    end,
    edns,
    verdict: edns !== null && edns.version !== 0 ? "bad version" : isAsked ? "ask" : "refused",
  };
}

/** Returns the offset after a name without compression, or 0 for a bad one. */
function skipPlainName(bytes: Buffer, start: number): number {
  for (let at = start; at < bytes.length && at - start < NAME_BYTES_MAX; at += bytes[at]! + 1) {
    if (bytes[at] === 0) return at + 1;
    if (bytes[at]! > 63) return 0;
  }
  return 0;
}

/** Reads the records after the question. Returns the only OPT record, null without one, and undefined for bad bytes. */
function readRest(bytes: Buffer, start: number): Edns | null | undefined {
  const records = bytes.readUInt16BE(6) + bytes.readUInt16BE(8) + bytes.readUInt16BE(10);
  let edns: Edns | null = null;
  let at = start;
  for (let record = 0; record < records; record++) {
    const isRoot = bytes[at] === 0;
    at = skipName(bytes, at);
    if (at === 0 || at + 10 > bytes.length) return undefined;
    const end = at + 10 + bytes.readUInt16BE(at + 8);
    if (end > bytes.length) return undefined;
    if (bytes.readUInt16BE(at) === TYPE.OPT) {
      if (!isRoot || edns !== null || !areOptions(bytes, at + 10, end)) return undefined;
      edns = { udpBytes: bytes.readUInt16BE(at + 2), version: bytes[at + 5]!, dnssecOk: (bytes[at + 6]! & 0x80) !== 0 };
    }
    at = end;
  }
  return at === bytes.length ? edns : undefined;
}

/** Returns the offset after a name that may end with a pointer, or 0 for a bad one. */
function skipName(bytes: Buffer, start: number): number {
  for (let at = start; at < bytes.length; at += bytes[at]! + 1) {
    if (bytes[at] === 0) return at + 1;
    if (bytes[at]! >= 0xc0) return at + 2;
    if (bytes[at]! > 63) return 0;
  }
  return 0;
}

/** Checks the lengths of EDNS options. Their content, such as the client's subnet (RFC 7871), has no effect. */
function areOptions(bytes: Buffer, start: number, end: number): boolean {
  let at = start;
  while (at + 4 <= end) at += 4 + bytes.readUInt16BE(at + 2);
  return at === end;
}
