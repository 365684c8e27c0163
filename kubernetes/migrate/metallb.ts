/** [pure] Translates MetalLB's pools and advertisements. */
import { isEqual } from "../../lib/core/equal.js";
import { given } from "../../lib/core/present.js";
import type { ChartPools } from "../pods/chart-pools.js";
import { serverNameOf } from "../pods/identities.js";
import { matches, type Selector } from "../translate/selectors.js";
import { type Document, ofKind, selected, titleOf } from "./documents.js";
import { withOlderForms } from "./metallb-config-map.js";
import { routesOf } from "./metallb-peers.js";
import { type Parsed, resourcesOf } from "./metallb-resources.js";
import type { BgpRoutes, Findings, Translation } from "./translation.js";
import { workloadsWith } from "./workloads.js";

type Pool = Parsed<"IPAddressPool">;
type Advertisement = Parsed<"L2Advertisement"> | Parsed<"BGPAdvertisement">;
type PoolValues = Partial<ChartPools[string]>;

interface Context {
  readonly documents: readonly Document[];
  readonly findings: Findings;
  readonly layer2: readonly Parsed<"L2Advertisement">[];
  /** Empty if there is no usable BGP peer. */
  readonly bgp: readonly Parsed<"BGPAdvertisement">[];
  readonly peers: readonly Parsed<"BGPPeer">[];
  /** Communities by their names. */
  readonly aliases: ReadonlyMap<string, string>;
}

/** Limit of a pool's `nodes`. */
const NODES_MAX = 64;

const unique = <Item>(items: readonly Item[]): Item[] => [...new Set(items)];

/** Returns null if MetalLB has no pool. */
export function fromMetalLb(all: readonly Document[], findings: Findings): Translation | null {
  const documents = withOlderForms(all);
  const pools = resourcesOf(documents, "IPAddressPool", findings);
  if (pools.length === 0) return null;
  const peers = resourcesOf(documents, "BGPPeer", findings);
  const advertised = resourcesOf(documents, "BGPAdvertisement", findings);
  const routes = advertised.length === 0 ? null : routesOf(documents, peers, findings);
  const named = resourcesOf(documents, "Community", findings).flatMap(({ spec }) => spec.communities);
  const context: Context = {
    documents,
    findings,
    peers,
    layer2: resourcesOf(documents, "L2Advertisement", findings),
    bgp: routes === null ? [] : advertised,
    aliases: new Map(named.map(({ name, value }) => [name, value])),
  };
  const entries = pools.map((pool) => {
    const name = serverNameOf(pool.metadata.name);
    if (name !== pool.metadata.name)
      findings.lacks(
        `${titleOf(pool)}, its name`,
        `the pool is named ${name}; change that in the Services that request it`,
      );
    return [name, { addresses: pool.spec.addresses, ...allocation(pool, context), ...announcement(pool, context) }];
  });
  return {
    source: "MetalLB",
    pools: Object.fromEntries(entries) as ChartPools,
    routes: routes && { ...routes, ...localPreference(context) },
    speakers: workloadsWith(documents, /(^|\/)(metallb-)?speaker([:@]|$)/),
  };
}

function allocation(pool: Pool, { documents, findings }: Context): PoolValues {
  const { autoAssign, avoidBuggyIPs, serviceAllocation } = pool.spec;
  const { priority, namespaceSelectors, serviceSelectors } = serviceAllocation;
  const lacks = (field: string, effect: string): void => findings.lacks(`${titleOf(pool)}, ${field}`, effect);
  const chosen = selected(ofKind(documents, "Namespace"), namespaceSelectors);
  const namespaces = unique([...serviceAllocation.namespaces, ...chosen]);
  const isForNone = namespaces.length === 0 && namespaceSelectors.length > 0;
  const byName = "new Services get its addresses only if they name it";
  if (priority !== 0) lacks("priority", "a namespace's own pools come first, and then all others");
  if (namespaceSelectors.length > 0)
    lacks("namespaceSelectors", isForNone ? byName : "the pool lists the namespaces that match today");
  if (serviceSelectors.length > 0) lacks("serviceSelectors", byName);
  return given({
    automatic: autoAssign && serviceSelectors.length === 0 && !isForNone ? undefined : false,
    avoidBuggyIPs: avoidBuggyIPs || undefined,
    namespaces: namespaces.length === 0 ? undefined : namespaces,
  });
}

function covers({ spec: { ipAddressPools, ipAddressPoolSelectors } }: Advertisement, { metadata }: Pool): boolean {
  if (ipAddressPools.length + ipAddressPoolSelectors.length === 0) return true;
  return ipAddressPools.includes(metadata.name) || ipAddressPoolSelectors.some((one) => matches(one, metadata.labels));
}

/** Returns the union of the lists, or undefined for "all", which MetalLB writes as an empty list. */
const unionOf = <Item>(lists: readonly (readonly Item[])[]): Item[] | undefined =>
  lists.length === 0 || lists.some(({ length }) => length === 0) ? undefined : unique(lists.flat());

function announcement(pool: Pool, context: Context): PoolValues {
  const { findings } = context;
  const layer2 = context.layer2.filter((one) => covers(one, pool));
  const bgp = context.bgp.filter((one) => covers(one, pool));
  const used: readonly Advertisement[] = bgp.length > 0 ? bgp : layer2;
  if (used.length === 0) findings.lacks(`${titleOf(pool)} has no advertisement`, "Ananta announces every pool");
  if (bgp.length > 0 && layer2.length > 0)
    findings.lacks(`${titleOf(pool)} has layer 2 and BGP`, "it gets BGP; for addresses of the LAN, set mode: layer2");
  const nodes = nodesOf(pool, unionOf(used.map(({ spec }) => spec.nodeSelectors)), context);
  if (bgp.length > 0) return { ...given({ nodes }), ...bgpAnnouncement(pool, bgp, context) };
  const interfaces = unionOf(layer2.map(({ spec }) => spec.interfaces));
  return given({ mode: context.bgp.length > 0 && layer2.length > 0 ? "layer2" : undefined, nodes, interfaces });
}

function nodesOf(pool: Pool, any: readonly Selector[] | undefined, { documents, findings }: Context) {
  if (any === undefined) return undefined;
  const nodes = [...selected(ofKind(documents, "Node"), any)];
  const subject = `nodeSelectors for ${titleOf(pool)}`;
  if (nodes.length === 0 || nodes.length > NODES_MAX) {
    findings.lacks(subject, `${nodes.length} nodes match, so all MUXes announce it; see the value mux.nodeSelector`);
    return undefined;
  }
  findings.toDo.add(`keep "nodes" of the pool ${pool.metadata.name} up to date: they are those that match today`);
  return nodes;
}

function bgpAnnouncement(pool: Pool, bgp: Context["bgp"], { peers, aliases, findings }: Context): PoolValues {
  for (const one of bgp.filter(({ spec }) => spec.aggregationLength !== 32 || spec.aggregationLengthV6 !== 128))
    findings.lacks(`${titleOf(one)}, aggregationLength`, "a MUX announces single addresses; aggregate on the router");
  // Only advertisements of /32 routes count: an aggregate's communities do not apply to its addresses.
  const single = bgp.filter(({ spec }) => spec.aggregationLength === 32);
  const lists = single.map(({ spec }) =>
    spec.communities.map((one) => (aliases.get(one) ?? one).replace("large:", "")),
  );
  if (lists.some((one) => !isEqual(one, lists[0])))
    findings.lacks(`${titleOf(pool)} has advertisements with different communities`, "all routers get all of them");
  const names = unionOf(bgp.map(({ spec }) => spec.peers));
  const chosen = peers.filter(({ metadata }) => names?.includes(metadata.name)).map(({ spec }) => spec.peerAddress);
  const routers = unique(chosen.filter(Boolean));
  if (names !== undefined && routers.length === 0)
    findings.lacks(`${titleOf(pool)} has no peer with an address`, "all routers get its routes");
  const communities = unique(lists.flat());
  return given({
    routers:
      routers.length === 0 || peers.every(({ spec }) => routers.includes(spec.peerAddress)) ? undefined : routers,
    communities: communities.length === 0 ? undefined : communities,
  });
}

function localPreference({ bgp, findings }: Context): Pick<BgpRoutes, "localPreference"> {
  const [first, ...others] = unique(bgp.map(({ spec }) => spec.localPref || undefined));
  if (others.length === 0) return given({ localPreference: first });
  findings.lacks("localPref differs between the BGPAdvertisements", "it is left out; set it on the router");
  return {};
}
