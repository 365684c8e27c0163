/**
 * A zone as lines of a master file (RFC 1035 §5), which other name servers and checkers read. A master file cannot
 * choose by weight: it has all addresses of a name, or its first alias.
 */
import type { Answer } from "dns-packet";
import { isWithin } from "../../lib/documents/dns-name.js";
import type { NameAnswer, NameSource } from "./name-source.js";
import { addressRecord, cnameRecord, nameServerRecords, soaRecord } from "./records.js";
import { type Zone, ZONE_TTL_SECONDS } from "./zone.js";

/** Returns the names of a zone in order, without its apex. */
export function namesOf(zone: Zone, sources: readonly NameSource[]): readonly string[] {
  const names = new Set(zone.nameServers.map(({ name }) => name));
  for (const source of sources) for (const name of source.names()) names.add(name);
  return [...names].filter((name) => name !== zone.name && isWithin(name, zone.name)).sort();
}

/** Lines of the zone's apex: its SOA record, which must be the first one, its name servers and its addresses. */
export const linesOfTop = (zone: Zone, sources: readonly NameSource[]): readonly string[] => [
  ...[soaRecord(zone), ...nameServerRecords(zone)].map(lineOf),
  ...recordsOf(zone.name, answerOf(zone.name, zone, sources))
    .filter(({ type }) => type !== "CNAME")
    .map(lineOf),
];

export const linesOf = (name: string, zone: Zone, sources: readonly NameSource[]): readonly string[] =>
  recordsOf(name, answerOf(name, zone, sources)).map(lineOf);

function answerOf(name: string, zone: Zone, sources: readonly NameSource[]): NameAnswer | null {
  const server = zone.nameServers.find((each) => each.name === name);
  if (server !== undefined)
    return { ttlSeconds: ZONE_TTL_SECONDS, records: server.addresses.map((address) => ({ address })) };
  for (const source of sources) {
    const answer = source.find(name);
    if (answer !== null) return answer;
  }
  return null;
}

function recordsOf(name: string, answer: NameAnswer | null): readonly Answer[] {
  const { records = [], ttlSeconds = 0 } = answer ?? {};
  const addresses = records.flatMap((record) =>
    "address" in record ? [addressRecord(name, record.address, ttlSeconds)] : [],
  );
  const [first] = records;
  const isAlias = first !== undefined && "hostName" in first;
  return isAlias ? [cnameRecord(name, first.hostName, ttlSeconds)] : addresses;
}

function lineOf(record: Answer): string {
  const { name, type, ttl = 0, data } = record as { name: string; type: string; ttl?: number; data: unknown };
  return `${name}.\t${ttl}\tIN\t${type}\t${dataText(type, data)}`;
}

function dataText(type: string, data: unknown): string {
  if (type !== "SOA") return type === "CNAME" || type === "NS" ? `${String(data)}.` : String(data);
  const { mname, rname, serial, refresh, retry, expire, minimum } = data as Readonly<Record<string, string>>;
  return `${mname ?? ""}. ${rname ?? ""}. ${[serial, refresh, retry, expire, minimum].join(" ")}`;
}
