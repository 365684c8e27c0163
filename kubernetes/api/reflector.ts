/**
 * A cache of all resources of one kind: a list in pages, then a watch, and a new list if the watch cannot resume. While
 * the server is unreachable, the cache stays as it is. A list that fails halfway changes nothing, so a resource leaves
 * the cache only if the server has reported it as gone.
 */
import { isEqual } from "../../lib/core/equal.js";
import { backOff, type ControllerEnv } from "../pause.js";
import {
  ApiError,
  GONE,
  hasStatus,
  type KubernetesApi,
  messageOf,
  TOO_MANY_REQUESTS,
  WATCH_SECONDS,
  type WatchEvent,
} from "./api.js";

export interface Metadata {
  readonly name: string;
  readonly namespace?: string;
  readonly uid: string;
  readonly resourceVersion: string;
  readonly creationTimestamp: string;
  readonly deletionTimestamp?: string;
  readonly finalizers?: readonly string[];
  readonly labels?: Readonly<Record<string, string>>;
  readonly annotations?: Readonly<Record<string, string>>;
}

export interface Resource {
  readonly metadata: Metadata;
}

export interface Source<Raw extends Resource, Item> {
  /** Path of the collection, such as "/api/v1/nodes". */
  readonly path: string;
  readonly selectors?: { readonly labelSelector?: string; readonly fieldSelector?: string };
  /** Returns the fields to keep, or null for a resource of no interest. */
  read(raw: Raw): Item | null;
  /** Called when the kept fields have changed. Null: the item did not, or does not, exist. */
  changed(before: Item | null, after: Item | null): void;
}

interface Page<Raw> {
  readonly metadata: { readonly resourceVersion: string; readonly continue?: string };
  readonly items: readonly Raw[];
}

interface Status {
  readonly code: number;
  readonly message: string;
  readonly details?: { readonly retryAfterSeconds?: number };
}

/** True if resuming the watch would fail again: an event is malformed, or the server refuses with other than 429. */
const wouldFailAgain = (caught: unknown): boolean =>
  caught instanceof SyntaxError || (caught instanceof ApiError && caught.status !== TOO_MANY_REQUESTS);

/** Number of resources per page of a list. Only one page at a time is in memory with all its fields. */
const PAGE_SIZE = 500;
/** A watch that ends sooner than this many ms counts as a failure, so that the next one waits. */
const WATCH_MIN_MS = 1_000;

/** "namespace/name", or the name of a resource without a namespace. */
export const keyOf = ({ namespace, name }: Pick<Metadata, "namespace" | "name">): string =>
  namespace === undefined ? name : `${namespace}/${name}`;

interface Follower {
  run(signal: AbortSignal, listed: () => void): Promise<void>;
}

/** Runs reflectors, or groups of them, until the signal ends them. Calls `complete` as soon as all have a list. */
export async function runAll(all: readonly Follower[], signal: AbortSignal, complete: () => void): Promise<void> {
  const missing = new Set(all);
  const listed = (follower: Follower): void => {
    if (missing.delete(follower) && missing.size === 0) complete();
  };
  await Promise.all(all.map((follower) => follower.run(signal, () => listed(follower))));
}

export class Reflector<Raw extends Resource, Item> {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #source: Source<Raw, Item>;
  readonly #items = new Map<string, Item>();
  /** Resource version of the cache; null: a list must come next. */
  #version: string | null = null;

  constructor(env: ControllerEnv, api: KubernetesApi, source: Source<Raw, Item>) {
    this.#env = env;
    this.#api = api;
    this.#source = source;
  }

  get items(): ReadonlyMap<string, Item> {
    return this.#items;
  }

  /** Lists and watches until the signal aborts. Calls `listed` after each complete list. */
  async run(signal: AbortSignal, listed: () => void): Promise<void> {
    let failures = 0;
    while (!signal.aborted) {
      let last: unknown;
      try {
        if (this.#version === null) {
          await this.#list(signal);
          listed();
        }
        const startMs = this.#env.clock.nowMs();
        const hasLasted = (): boolean => this.#env.clock.nowMs() - startMs >= WATCH_MIN_MS;
        await this.#watch(signal).finally(() => (failures = hasLasted() ? 0 : failures));
        if (hasLasted()) continue;
      } catch (caught) {
        if (signal.aborted) return;
        last = caught;
        if (wouldFailAgain(caught)) this.#version = null;
        if (!hasStatus(caught, GONE))
          this.#env.log.warn("cannot follow the API server", { path: this.#source.path, error: messageOf(caught) });
      }
      await backOff(this.#env, ++failures, signal, last);
    }
  }

  async #list(signal: AbortSignal): Promise<void> {
    const found = new Map<string, Item | null>();
    let page: Page<Raw> | null = null;
    do {
      const path = this.#pathWith({ limit: String(PAGE_SIZE), continue: page?.metadata.continue ?? "" });
      page = (await this.#api.request("GET", path)) as Page<Raw>;
      signal.throwIfAborted();
      for (const raw of page.items) found.set(keyOf(raw.metadata), this.#source.read(raw));
    } while (page.metadata.continue);
    for (const key of this.#items.keys()) if (!found.has(key)) this.#put(key, null);
    for (const [key, item] of found) this.#put(key, item);
    this.#version = page.metadata.resourceVersion;
  }

  #watch(signal: AbortSignal): Promise<void> {
    const path = this.#pathWith({
      watch: "true",
      allowWatchBookmarks: "true",
      resourceVersion: this.#version ?? "",
      timeoutSeconds: String(WATCH_SECONDS),
    });
    return this.#api.watch(path, signal, ({ type, object }: WatchEvent) => {
      if (type === "ERROR") {
        const { code, message, details } = object as Status;
        throw new ApiError(code, message, details?.retryAfterSeconds);
      }
      const raw = object as Raw;
      this.#version = raw.metadata.resourceVersion;
      if (type !== "BOOKMARK") this.#put(keyOf(raw.metadata), type === "DELETED" ? null : this.#source.read(raw));
    });
  }

  #put(key: string, item: Item | null): void {
    const before = this.#items.get(key) ?? null;
    if (isEqual(before, item)) return;
    if (item === null) this.#items.delete(key);
    else this.#items.set(key, item);
    this.#source.changed(before, item);
  }

  #pathWith(parameters: Readonly<Record<string, string>>): string {
    const { path, selectors } = this.#source;
    return `${path}?${new URLSearchParams({ ...selectors, ...parameters }).toString()}`;
  }
}
