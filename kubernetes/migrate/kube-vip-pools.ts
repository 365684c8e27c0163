/**
 * [pure] Translates the ConfigMap of kube-vip's cloud provider. There, ranges of different namespaces may overlap, but
 * AddressPools must not. The ranges are therefore split wherever the set of their namespaces changes.
 */
import { addressAt, type AddressRange, familyOfRange, includes, sizeOf } from "../../lib/core/address-range.js";
import { AnantaError } from "../../lib/core/errors.js";
import { groupBy } from "../../lib/core/group-by.js";
import { given } from "../../lib/core/present.js";
import type { ChartPools } from "../pods/chart-pools.js";
import { serverNameOf } from "../pods/identities.js";
import { textOf, wholeRange } from "../pods/pool-ranges.js";
import type { Findings } from "./translation.js";

type Data = Readonly<Record<string, string>>;

const GLOBAL = "global";
const POOL_KEY = /^(?:cidr|range)-([a-z0-9-]{1,63})$/;
/** This range makes kube-vip get addresses from a DHCP server. */
const DHCP = "0.0.0.0/32";

export const asksForDhcp = (address: string): boolean => address === "0.0.0.0" || address === "::";

export const hasPools = (data: Data): boolean => Object.keys(data).some((key) => POOL_KEY.test(key));

export function poolsIn(data: Data, findings: Findings): ChartPools {
  for (const [key, value] of Object.entries(data)) {
    if (key === "search-order" && value === "desc") findings.lacks(key, "the lowest free address comes first");
    else if (key.startsWith("allow-share-") && value === "true")
      findings.lacks(key, "Services go on sharing their addresses; new ones need the annotation ananta/sharing-key");
    else if (!/^((cidr|range|interface|allow-share)-.+|search-order|skip-end-ips-in-cidr)$/.test(key))
      findings.lacks(key, "it is left out");
  }
  const owners = [...new Set(Object.keys(data).flatMap((key) => POOL_KEY.exec(key)?.[1] ?? []))].sort();
  const ranges = new Map(owners.map((owner) => [owner, rangesOf(owner, data, findings)]));
  const pieces = groupBy(cut(ranges), ({ users }) => (users.includes(GLOBAL) ? GLOBAL : users.join(" ")));
  return Object.fromEntries(
    [...pieces].map(([users, own]) => {
      const namespaces = users === GLOBAL ? undefined : users.split(" ");
      const via = data[`interface-${namespaces?.[0] ?? GLOBAL}`] ?? data[`interface-${GLOBAL}`];
      const addresses = joined(own.map(({ range }) => range));
      const avoidBuggyIPs = addresses.some(hasBuggy) || undefined;
      const pool = given({ avoidBuggyIPs, namespaces, interfaces: via && via !== "auto" ? [via] : undefined });
      return [serverNameOf(users.replaceAll(" ", "--")), { addresses: addresses.map(textOf), ...pool }];
    }),
  );
}

/** kube-vip takes the first of cidr-NAMESPACE, cidr-global, range-NAMESPACE and range-global. */
function rangesOf(owner: string, data: Data, findings: Findings): readonly AddressRange[] {
  const key = Object.hasOwn(data, `cidr-${owner}`) ? `cidr-${owner}` : `range-${owner}`;
  if (key.startsWith("range") && Object.hasOwn(data, `cidr-${GLOBAL}`))
    findings.lacks(`${key}, which cidr-${GLOBAL} hides`, "the namespace prefers these addresses from now on");
  const texts = (data[key] ?? "").split(",").flatMap((text) => text.trim() || []);
  return texts.flatMap((text) => {
    if (text === DHCP) findings.lacks(`${key}: DHCP`, "reserve addresses, and add them to a pool");
    const range = wholeRange(text);
    if (range === null) throw new AnantaError("INVALID_ARGUMENT", `${key}: "${text}" is no prefix or range`);
    const skipsEnds = data["skip-end-ips-in-cidr"] === "true" && text.includes("/") && sizeOf(range) > 2n;
    if (skipsEnds && familyOfRange(range) === "ipv4") return { first: range.first + 1n, last: range.last - 1n };
    return text === DHCP ? [] : range;
  });
}

/** Returns ranges that do not overlap, in order, each with the owners that have it. */
function cut(ranges: ReadonlyMap<string, readonly AddressRange[]>) {
  const ends = [...ranges.values()].flat().flatMap(({ first, last }) => [first, last + 1n]);
  const sorted = [...new Set(ends)].sort((a, b) => (a < b ? -1 : 1));
  return sorted.flatMap((first, at) => {
    const users = [...ranges].flatMap(([owner, own]) => (includes(own, first) ? owner : []));
    return users.length === 0 ? [] : [{ users, range: { first, last: (sorted[at + 1] ?? first) - 1n } }];
  });
}

function joined(sorted: readonly AddressRange[]): readonly AddressRange[] {
  const result: AddressRange[] = [];
  for (const { first, last } of sorted)
    result.push({ first: result.at(-1)?.last === first - 1n ? (result.pop()?.first ?? first) : first, last });
  return result;
}

/** kube-vip never gives out the IPv4 addresses that end in .0 or .255. */
const hasBuggy = (range: AddressRange): boolean =>
  familyOfRange(range) === "ipv4" &&
  (range.first >> 8n !== range.last >> 8n ||
    [range.first, range.last].some((end) => /\.(0|255)$/.test(addressAt(end))));
