/** The resources in Ananta's own namespace. */
import { hasStatus, type KubernetesApi, NOT_FOUND } from "../api/api.js";
import type { Resource } from "../api/reflector.js";

const GROUPS = {
  configmaps: "api/v1",
  daemonsets: "apis/apps/v1",
  events: "api/v1",
  persistentvolumeclaims: "api/v1",
  poddisruptionbudgets: "apis/policy/v1",
  pods: "api/v1",
  podtemplates: "api/v1",
  replicasets: "apis/apps/v1",
  secrets: "api/v1",
  services: "api/v1",
  statefulsets: "apis/apps/v1",
} as const;

type Kind = keyof typeof GROUPS;

/** A ConfigMap, or a Secret with its values in base64. */
export interface WithData extends Resource {
  readonly data?: Readonly<Record<string, string>>;
}

/** The ConfigMap in which the keeper and the controller store state for other pods. */
export const STATE_MAP = "ananta-state";

export const COMPONENT = "app.kubernetes.io/component";

export const labelsOf = (component: string) => ({ "app.kubernetes.io/name": "ananta", [COMPONENT]: component });

const nullIfMissing = (caught: unknown): null => {
  if (hasStatus(caught, NOT_FOUND)) return null;
  throw caught;
};

export class Namespace {
  readonly api: KubernetesApi;
  readonly name: string;

  constructor(api: KubernetesApi, name: string) {
    this.api = api;
    this.name = name;
  }

  pathOf(kind: Kind, name?: string): string {
    return `/${GROUPS[kind]}/namespaces/${this.name}/${kind}${name === undefined ? "" : `/${name}`}`;
  }

  /** Path and selector with which a reflector watches one resource. RBAC rules with its `resourceNames` suffice. */
  only(kind: Kind, name: string) {
    return { path: this.pathOf(kind), selectors: { fieldSelector: `metadata.name=${name}` } };
  }

  async get<Found extends Resource = WithData>(kind: Kind, name: string): Promise<Found | null> {
    return (await this.api.request("GET", this.pathOf(kind, name)).catch(nullIfMissing)) as Found | null;
  }

  /** Lists Ananta's resources of a kind, optionally of one component. `node` restricts pods to that node. */
  async list<Found extends Resource>(kind: Kind, component?: string, node?: string): Promise<readonly Found[]> {
    const selector = `app.kubernetes.io/name=ananta${component === undefined ? "" : `,${COMPONENT}=${component}`}`;
    const onNode = node === undefined ? "" : `&fieldSelector=spec.nodeName%3D${node}`;
    const path = `${this.pathOf(kind)}?labelSelector=${encodeURIComponent(selector)}${onNode}`;
    return ((await this.api.request("GET", path)) as { items: readonly Found[] }).items;
  }

  /** Lists the resources that match a field selector. Of pods, only Ananta's are returned. */
  async select<Found extends Resource>(kind: "pods" | "events", fields: string): Promise<readonly Found[]> {
    const labels = kind === "pods" ? "&labelSelector=app.kubernetes.io/name%3Dananta" : "";
    const path = `${this.pathOf(kind)}?fieldSelector=${encodeURIComponent(fields)}${labels}`;
    return ((await this.api.request("GET", path)) as { items: readonly Found[] }).items;
  }

  /** Sets one key of a ConfigMap, which it creates if necessary. Null removes the key. */
  async setKey(name: string, key: string, value: string | null): Promise<void> {
    const data = { [key]: value };
    const patched = await this.api.request("PATCH", this.pathOf("configmaps", name), { data }).catch(nullIfMissing);
    if (patched === null && value !== null) await this.create("configmaps", { metadata: { name }, data });
  }

  async create<Made extends Resource = WithData>(kind: Kind, resource: object): Promise<Made> {
    return (await this.api.request("POST", this.pathOf(kind), resource)) as Made;
  }

  /** Does nothing if the resource has gone. */
  async patch(kind: Kind, name: string, patch: object): Promise<void> {
    await this.api.request("PATCH", this.pathOf(kind, name), patch).catch(nullIfMissing);
  }

  /** Sets keys of a ConfigMap. Rejects with status 409 unless it is still as `before`; null: it did not exist. */
  async writeMap(name: string, before: Resource | null, data: WithData["data"]): Promise<WithData> {
    if (before === null) return this.create("configmaps", { metadata: { name, labels: labelsOf("keeper") }, data });
    const patch = { metadata: { resourceVersion: before.metadata.resourceVersion }, data };
    return (await this.api.request("PATCH", this.pathOf("configmaps", name), patch)) as WithData;
  }

  /** Deletes the resource if it exists. Rejects with status 409 if one with another UID has its name by now. */
  async delete(kind: Kind, { metadata: { name, uid } }: Resource): Promise<void> {
    await this.api.request("DELETE", this.pathOf(kind, name), { preconditions: { uid } }).catch(nullIfMissing);
  }
}
