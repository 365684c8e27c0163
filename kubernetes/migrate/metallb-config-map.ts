/** [pure] Converts the ConfigMap of MetalLB before 0.13, and its later resource AddressPool, to today's resources. */
import { z } from "zod";
import { checked, dataOf, type Document, ofKind, resourceName, titleOf, valuesIn } from "./documents.js";

const items = z.array(z.looseObject({})).default([]);
const pool = z.looseObject({ name: resourceName, protocol: z.enum(["layer2", "bgp"]), bgpAdvertisements: items });
const config = z.object({
  addressPools: z.array(pool).default([]),
  peers: items,
  bfdProfiles: z.array(z.looseObject({ name: resourceName })).default([]),
  bgpCommunities: z.record(z.string(), z.unknown()).default({}),
});

/** `apiVersion` of a resource that this file has converted, and that therefore does not exist in the cluster. */
export const CONVERTED = "converted";

const IRREGULAR: Readonly<Record<string, string>> = {
  "my-asn": "myASN",
  "peer-asn": "peerASN",
  "router-id": "routerID",
  "avoid-buggy-ips": "avoidBuggyIPs",
  "ebgp-multihop": "ebgpMultiHop",
  localpref: "localPref",
};

/** Converts keys to camelCase, except the user-defined keys below `match-labels` and `bgp-communities`. */
function camelCased(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(camelCased);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([key, field]) => [
      Object.hasOwn(IRREGULAR, key) ? IRREGULAR[key] : key.replace(/-(.)/g, (_, next: string) => next.toUpperCase()),
      key === "match-labels" || key === "bgp-communities" ? field : camelCased(field),
    ]),
  );
}

const made = ({ metadata }: Document, kind: string, name: string, spec: object): Document => ({
  apiVersion: CONVERTED,
  kind,
  metadata: { name, namespace: metadata.namespace, labels: {}, annotations: {} },
  spec,
});

function fromPool(origin: Document, { name, protocol, bgpAdvertisements, ...spec }: z.infer<typeof pool>) {
  const kind = protocol === "bgp" ? "BGPAdvertisement" : "L2Advertisement";
  const advertisements = bgpAdvertisements.length === 0 ? [{}] : bgpAdvertisements;
  return [
    made(origin, "IPAddressPool", name, spec),
    ...advertisements.map((one) => made(origin, kind, name, { ...one, ipAddressPools: [name] })),
  ];
}

function fromConfigMap(map: Document): readonly Document[] {
  const text = dataOf(map)["config"] ?? "";
  if (!/^\s*address-pools:/m.test(text)) return [];
  const parsed = checked(config, camelCased(valuesIn(text, titleOf(map))[0]), titleOf(map));
  const communities = Object.entries(parsed.bgpCommunities).map(([name, value]) => ({ name, value }));
  return [
    ...parsed.addressPools.flatMap((one) => fromPool(map, one)),
    ...parsed.peers.map((spec, at) => made(map, "BGPPeer", `peer-${at + 1}`, spec)),
    ...parsed.bfdProfiles.map(({ name, ...spec }) => made(map, "BFDProfile", name, spec)),
    made(map, "Community", map.metadata.name, { communities }),
  ];
}

/** Adds the resources converted from older formats. As in MetalLB, the ConfigMap counts only without pool resources. */
export function withOlderForms(documents: readonly Document[]): readonly Document[] {
  const pools = ofKind(documents, "AddressPool").flatMap((one) => {
    const spec = checked(z.looseObject({}), one["spec"], `${titleOf(one)}: spec`);
    return fromPool(one, checked(pool, { ...spec, name: one.metadata.name }, `${titleOf(one)}: spec`));
  });
  const hasResources = pools.length > 0 || ofKind(documents, "IPAddressPool").length > 0;
  return [...documents, ...(hasResources ? pools : ofKind(documents, "ConfigMap").flatMap(fromConfigMap))];
}
