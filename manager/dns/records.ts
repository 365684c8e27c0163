/** Encoder of resource records. `dns-packet` encodes them; this file adds compression of the owner's name. */
import { encode, type Answer } from "dns-packet";
import type { IpAddress } from "../../lib/core/brands.js";
import { HEADER_BYTES } from "./query.js";
import { SOA_TIMERS, type Zone, ZONE_TTL_SECONDS } from "./zone.js";

/** Pointer to an earlier name at this offset of the message (RFC 1035 §4.1.4). */
export const pointerTo = (offset: number): number => 0xc000 | offset;

/** Encodes a record whose owner is the name at `offset` of the message. */
export function recordAt(offset: number, record: Answer): Buffer {
  const bytes = encode({ type: "response", answers: [{ ...record, name: "." }] });
  const start = HEADER_BYTES - 1; // the 2-byte pointer overwrites the header's last byte and the 1-byte name "."
  bytes.writeUInt16BE(pointerTo(offset), start);
  return bytes.subarray(start);
}

/** Encodes a record whose owner is the name of the question. */
export const recordOfQuestion = (record: Answer): Buffer => recordAt(HEADER_BYTES, record);

/** Encodes a record with its complete name. */
export const fullRecord = (record: Answer): Buffer =>
  encode({ type: "response", answers: [record] }).subarray(HEADER_BYTES);

export const addressRecord = (name: string, address: IpAddress, ttl: number): Answer => ({
  type: address.includes(":") ? "AAAA" : "A",
  name,
  ttl,
  data: address,
});

export const cnameRecord = (name: string, hostName: string, ttl: number): Answer => ({
  type: "CNAME",
  name,
  ttl,
  data: hostName,
});

export const nameServerRecords = (zone: Zone): readonly Answer[] =>
  zone.nameServers.map(({ name }) => ({ type: "NS", name: zone.name, ttl: ZONE_TTL_SECONDS, data: name }));

/** SOA record of the zone. `ttl` limits the time for which resolvers keep a negative answer (RFC 2308 §3). */
export const soaRecord = (zone: Zone, ttl: number = ZONE_TTL_SECONDS): Answer => ({
  type: "SOA",
  name: zone.name,
  ttl,
  data: {
    mname: zone.nameServers[0]?.name ?? zone.name,
    rname: zone.contact,
    ...SOA_TIMERS,
    minimum: zone.negativeTtlSeconds,
  },
});
