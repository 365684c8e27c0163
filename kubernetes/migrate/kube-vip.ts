/** [pure] Translates kube-vip: the pools of its cloud provider, and the variables of its pods (kube-vip.io/docs). */
import { parseIpAddress } from "../../lib/core/address.js";
import { includes, numberOf, parseRange } from "../../lib/core/address-range.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { given } from "../../lib/core/present.js";
import { type ChartPools, poolObjects } from "../pods/chart-pools.js";
import type { Service } from "../translate/resources.js";
import { dataOf, type Document, ofKind } from "./documents.js";
import { asksForDhcp, hasPools, poolsIn } from "./kube-vip-pools.js";
import {
  type BgpRoutes,
  type Findings,
  passwordIn,
  type Router,
  type Translation,
  TYPED_PASSWORD,
} from "./translation.js";
import { valueIn, type Workload, workloadsWith } from "./workloads.js";

const KUBE_VIP_CLASS = "kube-vip.io/kube-vip-class";
const IMAGE = /(^|\/)kube-vip(-iptables)?([:@]|$)/;
/** Name of the pool for addresses that Services have chosen themselves. */
const REQUESTED = "requested";

/** Names of the ConfigMaps that kube-vip's cloud providers read. Its chart and its manifests use different names. */
export const configMapsOf = (documents: readonly Document[]): readonly string[] =>
  workloadsWith(documents, /kube-vip-cloud-provider/).flatMap((one) => valueIn(one, "KUBEVIP_CONFIG_MAP") || []);

/** Addresses that kube-vip holds for the API server, also in a cluster whose Services are MetalLB's. */
export const controlPlaneAddresses = (documents: readonly Document[]): readonly IpAddress[] =>
  workloadsWith(documents, IMAGE)
    .filter((one) => valueIn(one, "cp_enable") === "true")
    .flatMap((one) => ["address", "vip_address"].flatMap((name) => valueIn(one, name).split(",")))
    .flatMap((text) => parseIpAddress(text.trim()) ?? []);

/** Returns null if kube-vip serves no Services. */
export function fromKubeVip(
  documents: readonly Document[],
  services: readonly Service[],
  findings: Findings,
): Translation | null {
  const named = configMapsOf(documents);
  const maps = ofKind(documents, "ConfigMap").filter((map) => hasPools(dataOf(map)));
  const map = maps.find(({ metadata }) => named.includes(metadata.name)) ?? maps[0];
  const all = workloadsWith(documents, IMAGE);
  const speakers = all.filter((one) => valueIn(one, "svc_enable") === "true");
  const [speaker] = speakers;
  if (map === undefined && speaker === undefined) return null;
  const text = (name: string): string => (speaker === undefined ? "" : valueIn(speaker, name));
  if (map === undefined) findings.lacks("no ConfigMap with pools was found", "new Services get no address; add a pool");
  if (speaker === undefined) findings.toDo.add("no pod of kube-vip was read; if it speaks BGP, set mux.routes");
  if (all.some(({ container }) => container.envFrom.length > 0)) findings.lacks("kube-vip's envFrom", "it is not read");
  if (all.some((one) => valueIn(one, "cp_enable") === "true"))
    findings.toDo.add("kube-vip also has the API server's address: keep it, and set svc_enable to false at the end");
  if (text("vip_routingtable") === "true")
    findings.lacks("vip_routingtable", "see the routes of the kind kernel in docs/reference/routing.md");
  const via = text("vip_servicesinterface");
  const routes = speaker && text("bgp_enable") === "true" ? routesIn(speaker, findings) : null;
  const data = { ...(via ? { "interface-global": via } : {}), ...(map && dataOf(map)) };
  // With BGP, kube-vip's interface is only where it keeps the address.
  const kept = Object.entries(data).filter(([key]) => routes === null || !key.startsWith("interface-"));
  const pools = poolsIn(Object.fromEntries(kept), findings);
  return { source: "kube-vip", pools: { ...pools, ...requestedPool(pools, services) }, routes, speakers };
}

/** kube-vip announces any address that a Service asks for, and Ananta only those of a pool. */
function requestedPool(pools: ChartPools, services: readonly Service[]): ChartPools {
  const texts = poolObjects(pools).flatMap(({ addressPool }) => addressPool?.addresses ?? []);
  const ranges = texts.flatMap((text) => parseRange(text) ?? []);
  const asked = services
    .filter(({ loadBalancerClass }) => (loadBalancerClass ?? KUBE_VIP_CLASS) === KUBE_VIP_CLASS)
    .flatMap(({ addresses }) => addresses.flatMap((text) => parseIpAddress(text) ?? []));
  const others = asked.filter((address) => !asksForDhcp(address) && !includes(ranges, numberOf(address)));
  const name = Object.hasOwn(pools, REQUESTED) ? `${REQUESTED}-by-services` : REQUESTED;
  return others.length === 0 ? {} : { [name]: { addresses: [...new Set(others)], automatic: false } };
}

/** An item of `bgp_peers` is ADDRESS:AS:PASSWORD:MULTIHOP, with an IPv6 address in brackets. */
function routesIn(speaker: Workload, findings: Findings): BgpRoutes | null {
  const { metadata, container } = speaker;
  const text = (name: string): string => valueIn(speaker, name);
  const secret = container.env.find(({ name }) => name === "bgp_peerpass")?.valueFrom?.secretKeyRef;
  for (const { name, valueFrom } of container.env)
    if (valueFrom && /^bgp_(peer|as$)/.test(name) && !(secret && name === "bgp_peerpass"))
      findings.lacks(`kube-vip's ${name}`, "its valueFrom is not read; complete mux.routes");
  const single = `[${text("bgp_peeraddress")}]:${text("bgp_peeras")}:${text("bgp_peerpass")}:${text("bgp_multihop")}`;
  const items = [...text("bgp_peers").split(",").filter(Boolean), ...(text("bgp_peeraddress") ? [single] : [])];
  const routers = items.flatMap((item, at): Router | [] => {
    const [, bracketed, bare, rest = ""] = /^(?:\[(.*?)\]|([^:]*)):(.*)$/.exec(item.trim()) ?? [];
    const [asn, password, multihop] = rest.split(":");
    const address = parseIpAddress(bracketed ?? bare ?? "");
    const subject = `kube-vip's BGP peer ${at + 1}`;
    if (address === null || !(Number(asn) > 0)) {
      findings.lacks(subject, "a router needs an address and an AS number; it is left out");
      return [];
    }
    if (multihop === "true") findings.lacks(`${subject}, multihop`, "a MUX is its routes' next hop");
    const from = secret && item === single ? passwordIn(metadata.namespace, secret) : password && TYPED_PASSWORD;
    return { address, asn: Number(asn), ...(from ? findings.copyPassword(`bgp-${at + 1}`, from) : {}) };
  });
  if (routers.length === 0 || !(Number(text("bgp_as")) > 0)) {
    findings.lacks("kube-vip's BGP has no peers or no bgp_as in its variables", "set mux.routes yourself");
    return null;
  }
  const holdTimeSeconds = Number(text("bgp_hold_time")) || undefined;
  return { kind: "bgp", asn: Number(text("bgp_as")), routers, ...given({ holdTimeSeconds }) };
}
