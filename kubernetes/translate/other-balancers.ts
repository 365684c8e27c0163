/**
 * [pure] The annotations with which a Service asks load balancers other than MetalLB for its address. Release 0.4.0 did
 * not read them, so they may be stale. They therefore never take a Service from the address in its status.
 */
import { familyOf, parseIpAddress } from "../../lib/core/address.js";
import type { RawService } from "./raw-service.js";

const KUBE_VIP = "kube-vip.io/loadbalancerIPs";
/** Calico's is a list in JSON. The others have commas. */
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
/** Those balancers write these themselves. */
const WRITTEN = /^(kube-vip.io\/(vipHost|active-endpoint.*)|purelb.io\/(allocated-.*|announcing-.*))$/;

export interface OtherRequest {
  /** The addresses that the Service requests in any way, as written. */
  readonly addresses: readonly string[];
  /** An annotation that does not count, because of the status or, if `isOverruled`, of `spec.loadBalancerIP`. */
  readonly stale: { readonly annotation: string; readonly address: string; readonly isOverruled: boolean } | null;
  /** It allows one address, and does not demand it. */
  readonly sharingKey: string | null;
}

/** `annotated`: the addresses in Ananta's or MetalLB's annotation, which come first. */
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
  // kube-vip has no key: Services that want one address share it. Its older releases only write `loadBalancerIP`.
  const isOfKubeVip = annotation === KUBE_VIP || labels["implementation"] === "kube-vip";
  const named = isOfKubeVip ? (written[0] ?? inSpec[0]) : undefined;
  const wanted = [...parsed(addresses), ...present];
  const shared = named && (wanted.find((ip) => ip.includes(":") === named.includes(":")) ?? wanted[0]);
  const key = SHARING_KEYS.map((name) => annotations[name]).find(Boolean);
  return { addresses, stale, sharingKey: key ?? (shared ? `kube-vip ${shared}` : null) };
}

const wordsIn = (text = ""): readonly string[] => text.split(/[\s,"[\]]+/).filter(Boolean);
const parsed = (texts: readonly string[]) => texts.flatMap((text) => parseIpAddress(text) ?? []);

/** True for an annotation of one of those balancers that Ananta does not follow. */
export const isIgnored = (key: string): boolean =>
  PREFIXES.some((prefix) => key.startsWith(prefix)) &&
  ![...ADDRESSES, ...SHARING_KEYS].includes(key) &&
  !WRITTEN.test(key);
