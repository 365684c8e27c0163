/**
 * [pure] Annotations with which a Service requests an address from load balancers other than MetalLB. Release 0.4.0
 * ignored them, so they may be stale. They therefore never override the address in the Service's status.
 */
import { familyOf, parseIpAddress } from "../../lib/core/address.js";
import type { RawService } from "./raw-service.js";

const KUBE_VIP = "kube-vip.io/loadbalancerIPs";
/** Annotations that request addresses. Calico's value is a JSON list; the others are separated by commas. */
const ADDRESSES = [
  KUBE_VIP,
  "lbipam.cilium.io/ips",
  "io.cilium/lb-ipam-ips",
  "projectcalico.org/loadBalancerIPs",
  "purelb.io/addresses",
  "loxilb.io/staticIP",
];
const SHARING_KEYS = ["lbipam.cilium.io/sharing-key", "io.cilium/lb-ipam-sharing-key", "purelb.io/allow-shared-ip"];
const PREFIXES = ["kube-vip.io/", "lbipam.cilium.io/", "purelb.io/", "loxilb.io/"];
/** Annotations that kube-vip and PureLB write themselves, and that therefore cause no warning. */
const WRITTEN = /^(kube-vip.io\/(vipHost|active-endpoint.*)|purelb.io\/(allocated-.*|announcing-.*))$/;

export interface OtherRequest {
  /** The addresses that the Service requests in any way, as written. */
  readonly addresses: readonly string[];
  /** An annotation that is ignored: it contradicts the status or, if `isOverruled`, `spec.loadBalancerIP`. */
  readonly stale: { readonly annotation: string; readonly address: string; readonly isOverruled: boolean } | null;
  /** Services with the same key may share an address, but need not. */
  readonly sharingKey: string | null;
}

/** `annotated` has the addresses in Ananta's or MetalLB's annotation, which take precedence. */
export function otherRequestOf({ metadata, spec, status }: RawService, annotated: readonly string[]): OtherRequest {
  const { annotations = {}, labels = {} } = metadata;
  const annotation = ADDRESSES.find((key) => annotations[key]) ?? "";
  const [written, inSpec] = [wordsIn(annotations[annotation]), wordsIn(spec.loadBalancerIP)];
  const present = parsed((status?.loadBalancer?.ingress ?? []).map(({ ip = "" }) => ip));
  const isOverruled = inSpec.length > 0 && !parsed(written).some((ip) => [...present, ...parsed(inSpec)].includes(ip));
  const address = written.find((text) => {
    const ip = parseIpAddress(text);
    if (ip === null || spec.ipFamilies?.includes(familyOf(ip) === "ipv4" ? "IPv4" : "IPv6") === false)
      return isOverruled || present.length > 0;
    return isOverruled || (!present.includes(ip) && present.some((other) => familyOf(other) === familyOf(ip)));
  });
  const stale = address === undefined || annotated.length > 0 ? null : { annotation, address, isOverruled };
  const addresses = [annotated, stale === null ? written : []].find(({ length }) => length > 0) ?? inSpec;
  // kube-vip has no sharing key: Services that request the same address share it. Old releases set `loadBalancerIP`.
  const isOfKubeVip = annotation === KUBE_VIP || labels["implementation"] === "kube-vip";
  const named = isOfKubeVip ? (written[0] ?? inSpec[0]) : undefined;
  const wanted = [...parsed(addresses), ...present];
  const shared = named && (wanted.find((ip) => ip.includes(":") === named.includes(":")) ?? wanted[0]);
  const key = SHARING_KEYS.map((name) => annotations[name]).find(Boolean);
  return { addresses, stale, sharingKey: key ?? (shared ? `kube-vip ${shared}` : null) };
}

const wordsIn = (text = ""): readonly string[] => text.split(/[\s,"[\]]+/).filter(Boolean);
const parsed = (texts: readonly string[]) => texts.flatMap((text) => parseIpAddress(text) ?? []);

/** True for an annotation of kube-vip, Cilium, PureLB or LoxiLB that Ananta does not support. */
export const isIgnored = (key: string): boolean =>
  PREFIXES.some((prefix) => key.startsWith(prefix)) &&
  ![...ADDRESSES, ...SHARING_KEYS].includes(key) &&
  !WRITTEN.test(key);
