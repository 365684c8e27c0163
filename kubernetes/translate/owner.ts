/**
 * [pure] Names and labels of the objects that one controller owns. A name is readable text and a hash, because
 * Ananta's names have 63 characters and those of Kubernetes more. The hash covers the owner, so that clusters with
 * equal Services can share a tenant.
 */
import { createHash } from "node:crypto";
import type { ApiObject } from "../../lib/client/index.js";
import type { Labels } from "../../lib/objects/label-selector.js";
import type { Service } from "./resources.js";

export interface Owner {
  readonly tenant: string;
  /** Identity of the cluster: a label's value. */
  readonly cluster: string;
  readonly loadBalancerClass: string;
}

/** Label of a Vip or a pool with its group: the Services that have one address. */
export const GROUP_LABEL = "ananta/group";

/** 48 bits: two of 30,000 names with equal text collide with a probability below one in 500,000. */
const HASH_DIGITS = 12;
const TEXT_MAX = 63 - 1 - HASH_DIGITS;

/** Returns an RFC 1123 label that begins with `text`, and differs for other `details`. */
export function nameOf({ cluster, loadBalancerClass }: Owner, text: string, ...details: readonly string[]): string {
  const all = JSON.stringify([cluster, loadBalancerClass, text, ...details]);
  const readable = text.toLowerCase().replace(/[^a-z0-9]+/g, "-");
  const hash = createHash("sha256").update(all).digest("hex");
  return `${readable.slice(0, TEXT_MAX).replace(/-$/, "")}-${hash.slice(0, HASH_DIGITS)}`;
}

type Grouped = Pick<Service, "namespace" | "name" | "sharingKey">;

/** Readable name of a Service's group. `sharing.ts` joins groups, also those of different namespaces. */
export const titleOf = ({ namespace, name, sharingKey }: Grouped): string =>
  sharingKey === null ? `${namespace}/${name}` : `${namespace}/ ${sharingKey}`;

export const groupOf = (owner: Owner, service: Grouped): string => nameOf(owner, titleOf(service));

const ownerLabels = ({ cluster, loadBalancerClass }: Owner): Labels => ({
  "app.kubernetes.io/managed-by": "ananta-kubernetes",
  "ananta/cluster": cluster,
  "ananta/class": loadBalancerClass.replace("/", "_"),
});

export const metadataOf = (owner: Owner, name: string, labels: Labels = {}): NonNullable<ApiObject["metadata"]> => ({
  tenant: owner.tenant,
  name,
  labels: { ...ownerLabels(owner), ...labels },
});

/** Selects the objects of the owner in a list or watch. */
export const ownerSelector = (owner: Owner): string =>
  Object.entries(ownerLabels(owner))
    .map((label) => label.join("="))
    .join();

export const owns = (owner: Owner, { metadata }: ApiObject): boolean =>
  Object.entries(ownerLabels(owner)).every(([key, value]) => metadata?.labels?.[key] === value);
