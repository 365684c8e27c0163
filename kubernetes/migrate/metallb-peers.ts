/** [pure] Translates MetalLB's BGP peers. MetalLB has settings per peer and node; in Ananta all MUXes share them. */
import { parseIpAddress } from "../../lib/core/address.js";
import { given } from "../../lib/core/present.js";
import { type Document, titleOf } from "./documents.js";
import { CONVERTED } from "./metallb-config-map.js";
import { type Parsed, resourcesOf } from "./metallb-resources.js";
import { type BgpRoutes, type Findings, passwordIn, type Router, TYPED_PASSWORD } from "./translation.js";

type Peer = Parsed<"BGPPeer">;

/** Limits of the MUX's setting `routes`. */
const [ROUTERS_MAX, BFD_MS_MIN, BFD_MS_MAX, MULTIPLIER_MAX] = [16, 50, 10_000, 50];

/** Returns null if no peer can be translated. */
export function routesOf(documents: readonly Document[], all: readonly Peer[], findings: Findings): BgpRoutes | null {
  const usable = all.filter((peer) => isUsable(peer, findings));
  const asn = usable[0]?.spec.myASN;
  if (asn === undefined) return null;
  const peers = usable.filter(
    ({ spec }, at) => usable.findIndex((other) => other.spec.peerAddress === spec.peerAddress) === at,
  );
  for (const peer of usable) {
    const lacks = (field: string, effect: string): void => findings.lacks(`${titleOf(peer)}, ${field}`, effect);
    const { myASN, peerPort, nodeSelectors, ebgpMultiHop } = peer.spec;
    if (myASN !== asn) lacks("myASN", `all MUXes are in AS ${asn}; tell the router`);
    if (peerPort !== 179) lacks("peerPort", "a MUX connects to port 179");
    if (ebgpMultiHop) lacks("ebgpMultiHop", "a MUX is its routes' next hop, which the router must reach");
    if (nodeSelectors.length > 0)
      lacks("nodeSelectors", "each MUX connects to each router; one without an address is the node's gateway");
  }
  for (const peer of peers.slice(ROUTERS_MAX)) findings.lacks(titleOf(peer), `a MUX has ${ROUTERS_MAX} routers`);
  const holdTimes = peers.flatMap(({ spec }) => secondsIn(spec.holdTime) || []);
  return {
    kind: "bgp",
    asn,
    routers: peers.slice(0, ROUTERS_MAX).map((peer) => routerOf(peer, findings)),
    ...given({
      holdTimeSeconds: holdTimes.length === 0 ? undefined : Math.max(...holdTimes),
      bfd: bfdOf(documents, peers, findings),
    }),
  };
}

function isUsable(peer: Peer, findings: Findings): boolean {
  const isComplete = parseIpAddress(peer.spec.peerAddress) !== null && peer.spec.peerASN !== 0;
  if (!isComplete) findings.lacks(titleOf(peer), "a router needs an address and an AS number; it is left out");
  return isComplete;
}

function routerOf({ apiVersion, metadata: { name, namespace }, spec }: Peer, findings: Findings): Router {
  const router = { address: spec.peerAddress, asn: spec.peerASN };
  const copy = (from: string): Router => ({ ...router, ...findings.copyPassword(`bgp-${name}`, from) });
  if (spec.passwordSecret.name !== "") return copy(passwordIn(namespace, { ...spec.passwordSecret, key: "password" }));
  if (spec.password === "") return router;
  const get = `kubectl get bgppeers.metallb.io ${name} --namespace ${namespace} -o jsonpath={.spec.password}`;
  return copy(apiVersion === CONVERTED ? TYPED_PASSWORD : get);
}

/** Reads a duration of Go, such as 1m30s. */
function secondsIn(text: string): number {
  const units: Readonly<Record<string, number>> = { h: 3_600, m: 60, s: 1, ms: 0.001 };
  const parts = [...text.matchAll(/([\d.]+)(ms|[hms])/g)];
  return Math.round(parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (units[unit] ?? 0), 0));
}

function bfdOf(documents: readonly Document[], peers: readonly Peer[], findings: Findings): BgpRoutes["bfd"] {
  const used = documents.filter(({ metadata }) => peers.some(({ spec }) => spec.bfdProfile === metadata.name));
  const profiles = resourcesOf(used, "BFDProfile", findings);
  const [profile] = profiles;
  for (const peer of peers.filter(({ spec }) => spec.bfdProfile !== (profile?.metadata.name ?? "")))
    findings.lacks(`${titleOf(peer)}, bfdProfile`, `all routers get ${profile ? titleOf(profile) : "no BFD"}`);
  if (profile === undefined) return undefined;
  const { receiveInterval, transmitInterval, detectMultiplier } = profile.spec;
  const wantedMs = Math.max(receiveInterval, transmitInterval);
  const intervalMs = Math.min(Math.max(wantedMs, BFD_MS_MIN), BFD_MS_MAX);
  const multiplier = Math.min(detectMultiplier, MULTIPLIER_MAX);
  if (intervalMs !== wantedMs || multiplier !== detectMultiplier)
    findings.lacks(titleOf(profile), `the nearest that a MUX can do is ${multiplier} times ${intervalMs} ms`);
  return { intervalMs, multiplier };
}
