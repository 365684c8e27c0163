/** Part of a response after the question: encoded records, with their number in each section. */
import { HEADER_BYTES, RCODE } from "./query.js";
import * as records from "./records.js";
import { type Zone, ZONE_TTL_SECONDS } from "./zone.js";

export interface Body {
  readonly rcode: number;
  readonly answers: number;
  readonly authorities: number;
  readonly additionals: number;
  readonly bytes: Buffer;
  /** Length of `bytes` without the additional records, which come last. */
  readonly neededBytes: number;
}

export function bodyOf(
  answers: readonly Buffer[],
  authorities: readonly Buffer[] = [],
  rcode: number = RCODE.noError,
  additionals: readonly Buffer[] = [],
): Body {
  const bytes = Buffer.concat([...answers, ...authorities, ...additionals]);
  return {
    rcode,
    answers: answers.length,
    authorities: authorities.length,
    additionals: additionals.length,
    bytes,
    neededBytes: additionals.reduce((left, { length }) => left - length, bytes.length),
  };
}

/** The body without its additional records. */
export const withoutAdditionals = (body: Body): Body => ({
  ...body,
  additionals: 0,
  bytes: body.bytes.subarray(0, body.neededBytes),
});

/** Name servers of the zone, with the addresses of those that are in the zone themselves. */
export function nameServersOf(zone: Zone): Body {
  const addresses = zone.nameServers.flatMap((server) =>
    server.addresses.map((address) =>
      records.fullRecord(records.addressRecord(server.name, address, ZONE_TTL_SECONDS)),
    ),
  );
  return bodyOf(records.nameServerRecords(zone).map(records.recordOfQuestion), [], RCODE.noError, addresses);
}

const negativeTtl = (zone: Zone, ttlSeconds: number): number => Math.min(ttlSeconds, zone.negativeTtlSeconds);

/** SOA record for the authority section of a negative answer (RFC 2308 §3). */
export const negativeSoa = (zone: Zone, ttlSeconds: number): Buffer =>
  records.fullRecord(records.soaRecord(zone, negativeTtl(zone, ttlSeconds)));

/** Body for a name without records of the type. Resolvers remember it no longer than they would keep an address. */
export function noData(name: string, zone: Zone, ttlSeconds: number): Body {
  const soa = records.soaRecord(zone, negativeTtl(zone, ttlSeconds));
  return bodyOf([], [records.recordAt(HEADER_BYTES + name.length - zone.name.length, soa)]);
}

/** Body for all names of a zone that do not exist. Only the pointer to the zone's name within the question differs. */
export class NoName {
  readonly #body: Body;
  readonly #zoneBytes: number;

  constructor(zone: Zone) {
    this.#body = bodyOf([], [records.recordOfQuestion(records.soaRecord(zone, zone.negativeTtlSeconds))], RCODE.noName);
    this.#zoneBytes = zone.name.length + 2;
  }

  /** Returns the body for a name in wire format. It is valid until the next call. */
  bodyFor(key: string): Body {
    this.#body.bytes.writeUInt16BE(records.pointerTo(HEADER_BYTES + key.length - this.#zoneBytes));
    return this.#body;
  }
}
