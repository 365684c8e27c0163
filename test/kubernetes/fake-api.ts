/**
 * An API server in memory, on virtual time: resource versions, pages, watches, merge patches and finalizers. It
 * validates nothing; `npm run bench -- kubernetes` has the real one.
 */
import { ApiError, type KubernetesApi, type WatchEvent } from "../../kubernetes/api/api.js";
import type { Resource } from "../../kubernetes/api/reflector.js";
import type { Clock } from "../../lib/runtime/env.js";

interface Change extends WatchEvent {
  readonly kind: string;
  readonly version: number;
}

/** Smaller than the controller asks for, so that lists have several pages. */
const PAGE_SIZE = 3;

/** "services" and the rest of a path. Names are unique in the whole cluster. */
function parse(path: string): { kind: string; name: string; query: URLSearchParams } {
  const url = new URL(path, "https://api");
  const [, kind = "", name = ""] = /v1(?:alpha1)?(?:\/namespaces\/[^/]+)?\/([a-z]+)(?:\/([^/]+))?(?:\/status)?$/.exec(
    url.pathname,
  )!;
  return { kind, name, query: url.searchParams };
}

function merged(target: unknown, patch: unknown): unknown {
  if (typeof patch !== "object" || patch === null || Array.isArray(patch)) return patch;
  const result: Record<string, unknown> = { ...(target as object) };
  for (const [key, value] of Object.entries(patch)) result[key] = merged(result[key], value);
  return Object.fromEntries(Object.entries(result).filter(([, value]) => value !== null));
}

type WithConditions = { readonly status?: { readonly conditions?: readonly { readonly type: string }[] } };

/** Returns the merge patch that equals a strategic one. Of all lists, only conditions are merged here. */
function strategic(target: WithConditions, patch: WithConditions): object {
  const conditions = [...(target.status?.conditions ?? []), ...(patch.status?.conditions ?? [])];
  const byType = new Map(conditions.map((condition) => [condition.type, condition]));
  return { ...patch, status: { ...patch.status, conditions: [...byType.values()] } };
}

/** Knows the selectors of a name, of a pod's node, and of Ananta's components. */
function isSelected(query: URLSearchParams, resource: unknown): boolean {
  const { name, labels } = (resource as Resource).metadata;
  const [, wanted = name] = /^metadata\.name=(.*)$/.exec(query.get("fieldSelector") ?? "") ?? [];
  const [, label, value] = /(app.kubernetes.io\/component)=(.*)$/.exec(query.get("labelSelector") ?? "") ?? [];
  if (wanted !== name || (label !== undefined && labels?.[label] !== value)) return false;
  const [, node] = /^spec\.nodeName=(.*)$/.exec(query.get("fieldSelector") ?? "") ?? [];
  return node === undefined || (resource as { spec: { nodeName?: string } }).spec.nodeName === node;
}

export class FakeApi {
  readonly #kinds = new Map<string, Map<string, Resource>>();
  readonly #watches = new Set<(change: Change | Error) => void>();
  #changes: Change[] = [];
  #version = 1;
  #forgottenVersion = 0;
  #refuses: (path: string) => boolean = () => false;
  /** Kinds whose definition is not installed, as in a path: "egressaddresses". */
  readonly missingKinds = new Set<string>();
  /** Kinds for which clients have no rights. */
  readonly forbiddenKinds = new Set<string>();
  /** Number of PATCH requests of controllers. */
  patches = 0;

  all<Kind extends Resource>(collection: string): readonly Kind[] {
    return [...this.#itemsOf(parse(collection).kind).values()] as Kind[];
  }

  create<Body extends { readonly metadata: object }>(collection: string, body: Body): Resource {
    const uid = String(this.#version).padStart(6, "0");
    const metadata = { name: uid, uid, creationTimestamp: uid, ...body.metadata };
    const { kind } = parse(collection);
    if (this.#itemsOf(kind).has(metadata.name)) throw new ApiError(409, "it exists");
    return this.#store(kind, { ...body, metadata } as Resource);
  }

  patch(path: string, patch: { readonly metadata?: object; readonly [field: string]: unknown }): Resource {
    const before = this.#get(path);
    const after = merged(before, patch) as Resource;
    if (after.metadata.resourceVersion !== before.metadata.resourceVersion) throw new ApiError(409, "it has changed");
    if (after.metadata.uid !== before.metadata.uid) throw new ApiError(409, "it is another one");
    return this.#store(parse(path).kind, after);
  }

  delete(path: string): void {
    this.patch(path, { metadata: { deletionTimestamp: "now" } });
  }

  /** Ends all watches, and from now on fails the requests whose path `refuses` selects. */
  breakDown(refuses: (path: string) => boolean = () => true): void {
    this.#refuses = refuses;
    for (const watch of this.#watches) watch(new Error("connection reset"));
  }

  /** Serves again, but no watch can continue. */
  recover(): void {
    this.#refuses = () => false;
    this.#forgottenVersion = this.#version;
    this.#changes = [];
  }

  /** The connection of one process. Each request takes 1 ms. */
  client(clock: Clock): KubernetesApi {
    const arrive = async (path: string): Promise<void> => {
      await new Promise<void>((resolve) => clock.setTimer(1, resolve));
      if (this.#refuses(path)) throw new Error("connection refused");
      if (this.forbiddenKinds.has(parse(path).kind)) throw new ApiError(403, "forbidden");
      if (this.missingKinds.has(parse(path).kind)) throw new ApiError(404, "no such kind");
    };
    return {
      request: async (method, path, body, type) => {
        await arrive(path);
        if (method === "GET") return parse(path).name === "" ? this.#page(path) : this.#get(path);
        if (method === "DELETE") return this.patch(path, { metadata: { deletionTimestamp: "now" } });
        if (method === "PATCH") this.patches++;
        const plain = type === "strategic-merge" ? strategic(this.#get(path) as WithConditions, body ?? {}) : body;
        const resource = plain as { metadata: object };
        return method === "POST" ? this.create(path, resource) : this.patch(path, resource);
      },
      watch: async (path, signal, listener) => {
        await arrive(path);
        signal.throwIfAborted();
        const { kind, query } = parse(path);
        const from = Number(query.get("resourceVersion"));
        if (from < this.#forgottenVersion) listener({ type: "ERROR", object: { code: 410, message: "too old" } });
        await new Promise((_, reject) => {
          const watch = (change: Change | Error): void => {
            if (change instanceof Error) {
              this.#watches.delete(watch);
              reject(change);
            } else if (change.kind === kind && isSelected(query, change.object))
              clock.setTimer(1, () => listener(change));
          };
          for (const change of this.#changes) if (change.version > from) watch(change);
          this.#watches.add(watch);
          signal.addEventListener("abort", () => watch(new Error("aborted")), { once: true });
        });
      },
    };
  }

  #get(path: string): Resource {
    const { kind, name } = parse(path);
    const found = this.#itemsOf(kind).get(name);
    if (found === undefined) throw new ApiError(404, `${kind} "${name}" not found`);
    return found;
  }

  #page(path: string): object {
    const [from = 0, version = this.#version] = (parse(path).query.get("continue") || "0").split(" ").map(Number);
    const { kind } = parse(path);
    if (this.#changes.some((change) => change.kind === kind && change.version > version))
      throw new ApiError(410, "the list has changed");
    const all = this.all(path).filter((resource) => isSelected(parse(path).query, resource));
    if (!parse(path).query.has("limit")) return { items: all };
    const next = from + PAGE_SIZE < all.length ? `${from + PAGE_SIZE} ${version}` : "";
    return { metadata: { resourceVersion: String(version), continue: next }, items: all.slice(from, from + PAGE_SIZE) };
  }

  #store(kind: string, resource: Resource): Resource {
    const version = ++this.#version;
    const object = { ...resource, metadata: { ...resource.metadata, resourceVersion: String(version) } };
    const { name, deletionTimestamp, finalizers = [] } = object.metadata;
    const isGone = deletionTimestamp !== undefined && finalizers.length === 0;
    if (isGone) this.#itemsOf(kind).delete(name);
    else this.#itemsOf(kind).set(name, object);
    const change: Change = { kind, version, type: isGone ? "DELETED" : "MODIFIED", object };
    this.#changes.push(change);
    for (const watch of this.#watches) watch(change);
    return object;
  }

  #itemsOf(kind: string): Map<string, Resource> {
    const items = this.#kinds.get(kind) ?? new Map<string, Resource>();
    this.#kinds.set(kind, items);
    return items;
  }
}
