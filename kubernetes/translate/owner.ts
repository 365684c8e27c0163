/**
 * [pure] Names and labels of the objects that one controller owns. A name is readable text and a hash, because
 * Ananta's names have 63 characters and those of Kubernetes more. The hash covers the owner, so that clusters with
 * equal Services can share a tenant.
 *
 * Releases up to 0.4.0 used a *short name*, whose 48 bits of hash allow deliberate collisions. A rename would move
 * clients, so such objects keep their names. A short name matches only within the namespace of its stored object.
 */
import { createHash } from "node:crypto";
import type { ApiObject } from "../../lib/client/index.js";
import type { Labels } from "../../lib/objects/label-selector.js";
import type { Service } from "./resources.js";

export interface Owner {
  readonly tenant: string;
  /** Identity of the cluster. It must be valid as the value of a label. */
  readonly cluster: string;
  readonly loadBalancerClass: string;
  /** Absent: the site has no objects with short names. */
  readonly shortNames?: ShortNames;
}

export interface ShortNames {
  /** True if the site has a pool named `short` that is to be used in place of the pool `name`. */
  keepsPool(short: string, name: string, namespace: string | undefined): boolean;
  /** Returns the full name of the group with this short name in this namespace. */
  groupOf(short: string, namespace: string | undefined): string | undefined;
}

/** Label that names an object's *group*: one Service, or the Services of a namespace with one sharing key. */
const GROUP_ID_LABEL = "ananta/group-id";
/** Label with the group's short name, by which a controller of an earlier release finds its objects. */
export const GROUP_LABEL = "ananta/group";
export const NAMESPACE_LABEL = "ananta/namespace";
/** Label of a Vip with the hash of its Services' sharing key. A Service with another hash has changed its key. */
export const SHARING_LABEL = "ananta/sharing-id";
/** Label with the full name of a pool that is stored under its short name. */
export const FULL_NAME_LABEL = "ananta/full-name";

const NAME_MAX = 63;

const namesWith =
  (digits: number) =>
  ({ cluster, loadBalancerClass }: Owner, text: string, ...details: readonly string[]): string => {
    const all = JSON.stringify([cluster, loadBalancerClass, text, ...details]);
    const readable = text.toLowerCase().replace(/[^a-z0-9]+/g, "-");
    const hash = createHash("sha256").update(all).digest("hex");
    return `${readable.slice(0, NAME_MAX - 1 - digits).replace(/-$/, "")}-${hash.slice(0, digits)}`;
  };

/** Returns an RFC 1123 label that begins with `text`, and differs for other `details`. Its hash has 128 bits. */
export const nameOf = namesWith(32);
export const shortNameOf = namesWith(12);
export const isShortName = (name: string): boolean => /-[0-9a-f]{12}$/.test(name);

type Grouped = Pick<Service, "namespace" | "name" | "sharingKey">;

/** Readable name of a Service's group. `sharing.ts` joins groups, also those of different namespaces. */
export const titleOf = ({ namespace, name, sharingKey }: Grouped): string =>
  sharingKey === null ? `${namespace}/${name}` : `${namespace}/ ${sharingKey}`;

export const groupOf = (owner: Owner, service: Grouped): string => nameOf(owner, titleOf(service));

export const shortGroupOf = (owner: Owner, service: Grouped): string => shortNameOf(owner, titleOf(service));

export const groupLabels = (owner: Owner, service: Grouped): Labels => ({
  [NAMESPACE_LABEL]: service.namespace,
  [GROUP_LABEL]: shortGroupOf(owner, service),
  [GROUP_ID_LABEL]: groupOf(owner, service),
});

/** Returns the group of a stored object; null: it belongs to all groups. */
export function groupIn({ shortNames }: Owner, { metadata }: ApiObject): string | null {
  const { [GROUP_ID_LABEL]: id, [GROUP_LABEL]: short, [NAMESPACE_LABEL]: namespace } = metadata?.labels ?? {};
  return id ?? (short === undefined ? null : (shortNames?.groupOf(short, namespace) ?? short));
}

const ownerLabels = ({ cluster, loadBalancerClass }: Owner): Labels => ({
  "app.kubernetes.io/managed-by": "ananta-kubernetes",
  "ananta/cluster": cluster,
  "ananta/class": loadBalancerClass.replace("/", "_"),
});

type Metadata = NonNullable<ApiObject["metadata"]> & { readonly name: string };

export const metadataOf = (owner: Owner, name: string, labels: Labels = {}): Metadata => ({
  tenant: owner.tenant,
  name,
  labels: { ...ownerLabels(owner), ...labels },
});

/** Metadata of the pool that `nameOf` names for `parts`. An existing pool with the short name is used instead. */
export function poolMetadata(owner: Owner, labels: Labels, ...parts: readonly [string, ...string[]]): Metadata {
  const [name, short] = [nameOf(owner, ...parts), shortNameOf(owner, ...parts)];
  return owner.shortNames?.keepsPool(short, name, labels[NAMESPACE_LABEL]) === true
    ? metadataOf(owner, short, { ...labels, [FULL_NAME_LABEL]: name })
    : metadataOf(owner, name, labels);
}

/** Selects the objects of the owner in a list or watch. */
export const ownerSelector = (owner: Owner): string =>
  Object.entries(ownerLabels(owner))
    .map((label) => label.join("="))
    .join();

export const owns = (owner: Owner, { metadata }: ApiObject): boolean =>
  Object.entries(ownerLabels(owner)).every(([key, value]) => metadata?.labels?.[key] === value);
