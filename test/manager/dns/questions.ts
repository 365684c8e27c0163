/** Queries and responses of tests, encoded and decoded by the library that the server uses for its records. */
import { type DecodedPacket, type Packet, decode, encode } from "dns-packet";
import { createRandom } from "../../../lib/core/random.js";
import { DnsServer } from "../../../manager/dns/dns-server.js";
import type { NameSource } from "../../../manager/dns/name-source.js";
import { dnsConfigOf, dnsSettings } from "../../../manager/dns/settings.js";

/** Settings of a site with a zone of its own and one that it shares with other regions. */
export const SETTINGS = {
  listen: ["127.0.0.1:0"],
  zone: "west.example.com",
  nameServers: [{ name: "ns1.west.example.com", addresses: ["192.0.2.1", "2001:db8::1"] }, { name: "ns.example.net" }],
  contact: "dns.admin@example.com",
  responsesPerSecond: 0,
  global: { zone: "global.example.com", nameServers: [{ name: "ns.example.net" }] },
};

interface ServerOptions {
  readonly settings?: Partial<Record<keyof typeof SETTINGS, unknown>>;
  readonly isReady?: () => boolean;
  readonly nowMs?: () => number;
  readonly seed?: number;
}

export function dnsServer(source: NameSource, options: ServerOptions = {}): DnsServer {
  return new DnsServer({
    config: dnsConfigOf(dnsSettings.parse({ ...SETTINGS, ...options.settings })),
    sources: [source],
    clock: { nowMs: options.nowMs ?? (() => 0) },
    random: createRandom(options.seed ?? 1),
    isReady: options.isReady ?? (() => true),
  });
}

const OPT = { type: "OPT", name: ".", udpPayloadSize: 4_096, extendedRcode: 0, ednsVersion: 0, flags: 0 } as const;
/** OPT record of a query. */
export const opt = (
  fields: Partial<{ udpPayloadSize: number; ednsVersion: number; flags: number; options: unknown }> = {},
) => ({ ...OPT, options: [], ...fields }) as unknown as NonNullable<Packet["additionals"]>[number];

export const queryFor = (name: string, type: string = "A", more: Partial<Packet> = {}): Buffer =>
  encode({ type: "query", id: 4_711, questions: [{ name, type: type as "A" }], ...more });

export type Response = DecodedPacket & { readonly rcode: string; readonly flag_aa: boolean; readonly flag_tc: boolean };

/** Sends a query over UDP, and returns the decoded response. */
export function ask(server: DnsServer, name: string, type?: string, more?: Partial<Packet>): Response {
  const bytes = server.answer(queryFor(name, type, more), "198.51.100.7", "udp");
  if (bytes === null) throw new Error(`no response to ${name} ${type ?? "A"}`);
  return decode(bytes) as unknown as Response;
}

/** Records of a section, such as "www.example.com 60 A 192.0.2.1". */
export const text = (records: Response["answers"]): readonly string[] =>
  (records ?? [])
    .filter(({ type }) => type !== "OPT")
    .map((record) => {
      const { name, type, ttl, data } = record as { name: string; type: string; ttl: number; data: unknown };
      const value = type === "SOA" ? (data as { readonly minimum: number }).minimum : data;
      return `${name} ${ttl} ${type} ${String(value)}`;
    });
