/** Setting `dns` of a Manager: the zones of its DNS server (docs/reference/dns.md). */
import { z } from "zod";
import { ipAddress } from "../../lib/settings/setting-parts.js";
import { type Checked, hostPort, integer } from "../../lib/settings/settings.js";
import { canonicalName, isWithin } from "../../lib/documents/dns-name.js";
import type { DnsConfig, Zone } from "./zone.js";

/** Longest zone in characters, so that "VIP.TENANT.ZONE" fits into a name with labels of 63 characters. */
const ZONE_MAX = 125;
/** Maximum number of name servers. The response with 13 of them and their addresses fits into one datagram. */
const NAME_SERVERS_MAX = 13;
const DAY_SECONDS = 86_400;

const domainName = z.string().transform((text, context) => {
  const name = canonicalName(text);
  if (name?.includes(".") === true) return name;
  const message = `"${text}" is not a complete domain name, as in lb.example.com`;
  context.addIssue({ code: "custom", message });
  return z.NEVER;
});

/** Name of the zone, at most 125 characters. */
const zone = domainName.refine((name) => name.length <= ZONE_MAX, `is longer than ${ZONE_MAX} characters`);

const isEmail = (text: string): boolean => {
  const [, host = ""] = /^[A-Za-z0-9_+-]+(?:\.[A-Za-z0-9_+-]+)*@([^@]+)$/.exec(text) ?? [];
  return canonicalName(host) !== null;
};

const nameServer = z.strictObject({
  /** Domain name of the name server. */
  name: domainName,
  /** Addresses of the name server, if its name lies in the zone. */
  addresses: z.array(ipAddress).max(4).default([]),
});

/** Name servers of the zone. The first one is the zone's primary in the SOA record. */
const nameServers = z.array(nameServer).min(1).max(NAME_SERVERS_MAX);

const globalZone = z.strictObject({ zone, nameServers });
type ZoneSettings = Checked<typeof globalZone>;

/** Adds a problem for each name server with missing or useless addresses. */
function checkNameServers({ zone: name, nameServers: servers }: ZoneSettings, context: z.RefinementCtx): void {
  servers.forEach((server, at) => {
    const isInside = isWithin(server.name, name);
    if (isInside === server.addresses.length > 0) return;
    const message = isInside
      ? `${server.name} is in the zone itself, and needs its addresses`
      : `${server.name} is outside the zone ${name}; leave its addresses out`;
    context.addIssue({ code: "custom", path: ["nameServers", at, "addresses"], message });
  });
}

export const dnsSettings = z
  .strictObject({
    /** Addresses "IP:port" for UDP and TCP. */
    listen: z.array(hostPort).min(1).max(8),
    /** Zone with the names of the site's VIPs, at most 125 characters. */
    zone,
    nameServers,
    /** Email address of the people responsible. Default: hostmaster@ZONE. */
    contact: z.string().refine(isEmail, "is not an email address").optional(),
    /** Time for which resolvers may keep the address of a VIP. */
    ttlSeconds: integer(0, DAY_SECONDS).default(60),
    /** Maximum time for which resolvers may remember that something does not exist. */
    negativeTtlSeconds: integer(0, DAY_SECONDS).default(300),
    /** Maximum number of UDP responses to one network; 0: no limit. */
    responsesPerSecond: integer(0, 1_000_000).default(200),
    /** Zone that several regions share. */
    global: globalZone.superRefine(checkNameServers).optional(),
  })
  .superRefine((settings, context) => {
    checkNameServers(settings, context);
    const shared = settings.global?.zone ?? "";
    if (shared === "" || (!isWithin(shared, settings.zone) && !isWithin(settings.zone, shared))) return;
    const message = `${shared} and ${settings.zone} must not lie in each other`;
    context.addIssue({ code: "custom", path: ["global", "zone"], message });
  });

export type DnsSettings = Checked<typeof dnsSettings>;

export function dnsConfigOf(settings: DnsSettings): DnsConfig {
  const { listen, ttlSeconds, responsesPerSecond, negativeTtlSeconds, global } = settings;
  const zones = [settings, ...(global === undefined ? [] : [global])].map((each): Zone => ({
    name: each.zone,
    nameServers: each.nameServers,
    contact: contactOf(settings.contact ?? `hostmaster@${each.zone}`),
    negativeTtlSeconds,
  }));
  return { listen, zones, ttlSeconds, responsesPerSecond };
}

/** Converts "dns.admin@example.com" to "dns\.admin.example.com". */
function contactOf(email: string): string {
  const at = email.lastIndexOf("@");
  return `${email.slice(0, at).replaceAll(".", "\\.")}.${canonicalName(email.slice(at + 1)) ?? ""}`;
}
