/** The configuration that a router needs for one MUX. docs/reference/routing.md explains it. */
import { addressAt, parseRange } from "../../lib/core/address-range.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { formatPrefix, parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import type { SiteChoices } from "./setup.js";

const FAMILIES = [
  { name: "ipv4", bits: 32, all: "0.0.0.0/0", list: "ip" },
  { name: "ipv6", bits: 128, all: "::/0", list: "ipv6" },
] as const;

/** Returns the longest prefix that contains a range of an AddressPool. */
export function prefixAround(range: string): string {
  const { first, last } = parseRange(range)!; // the command has checked it
  const [from, to] = [addressAt(first), addressAt(last)];
  for (let length = from.includes(":") ? 128 : 32; ; length--) {
    const prefix = parsePrefix(`${from}/${length}`)!; // the length 0 ends the loop
    if (prefixContains(prefix, to)) return formatPrefix(prefix);
  }
}

export function routerSide(
  mux: { readonly name: string; readonly address: IpAddress },
  { routers, routerAsn, asn }: NonNullable<SiteChoices["bgp"]>,
  vipPrefixes: readonly string[],
): string {
  const { name, address } = mux;
  const known = vipPrefixes.length > 0 ? vipPrefixes : [FAMILIES[0].all];
  const families = FAMILIES.map((family) => ({
    ...family,
    prefixes: known.filter((prefix) => prefix.includes(":") === (family.name === "ipv6")),
  })).filter(({ prefixes }) => prefixes.length > 0);
  const bird = [
    `protocol bgp ananta_${name.replaceAll("-", "_")} {`,
    `  local as ${routerAsn};`,
    `  neighbor ${address} as ${asn};`,
    "  error wait time 1, 3;",
    "  error forget time 10;",
    ...families.map(({ name: family, bits, prefixes }) => {
      const patterns = prefixes.map((prefix) => `${prefix}{${bits},${bits}}`).join(", ");
      return `  ${family} { import where net ~ [ ${patterns} ]; export none; };`;
    }),
    "}",
  ];
  const frr = [
    `router bgp ${routerAsn}`,
    ` neighbor ${address} remote-as ${asn}`,
    ...families.flatMap(({ name: family }) => [
      ` address-family ${family} unicast`,
      `  neighbor ${address} activate`,
      `  neighbor ${address} prefix-list vips in`,
      `  neighbor ${address} prefix-list nothing out`,
      "  maximum-paths 16",
      " exit-address-family",
    ]),
    ...families.flatMap(({ list, bits, prefixes }) => [
      ...prefixes.map(
        (prefix) => `${list} prefix-list vips permit ${prefix}${prefix.endsWith(`/${bits}`) ? "" : ` ge ${bits}`}`,
      ),
      `${list} prefix-list nothing deny any`,
    ]),
  ];
  const indented = (lines: readonly string[]): string => lines.map((line) => `  ${line}`).join("\n");
  return [
    `The router (${routers.join(", ")}) needs this MUX as a neighbour. It must spread connections by their ports,`,
    "and its reverse-path filter must be loose.",
    `\nBIRD 2, with "merge paths on" in "protocol kernel":\n${indented(bird)}`,
    `\nFRR:\n${indented(frr)}`,
  ].join("\n");
}
