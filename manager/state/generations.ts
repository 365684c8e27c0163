/**
 * Earlier generations of objects, for `ananta rollback` (decision 110). Each is stored as its difference from the next
 * one: in the lists of its spec, items that the next one has too are replaced by runs, `[first, count]`. A change
 * of one member therefore costs some hundred bytes, whatever the size of the pool.
 *
 * (G1) The kept generations of an object are those just before its current one, without a gap: the oldest goes first.
 * (G2) When the table is full, the oldest generation of the tenant that uses the most space is evicted.
 */
import { isEqual } from "../../lib/core/equal.js";
import { itemName, type Version } from "../../lib/objects/differences.js";
import { objectKey, type ObjectRef } from "../../lib/objects/kinds.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import type { AnyStoredObject } from "./objects.js";
import { byText } from "./order.js";

/** Maximum number of earlier generations of one object. */
export const GENERATIONS_MAX = 10;
/** Maximum size of all earlier generations in characters. Every snapshot and state digest includes them. */
const CHARACTERS_MAX = 16_000_000;

export interface EarlierGeneration {
  readonly tenant: string;
  /** Key of the object, and the generation: "Vip/default/web/3". */
  readonly key: string;
  /** JSON of the version, with runs in its lists. */
  readonly text: string;
}

interface Account {
  characters: number;
  /** By key, in the order in which they were replaced. */
  readonly kept: Map<string, EarlierGeneration>;
}

/** A slice of the same list in the next generation. It is unambiguous: no item of a spec's list is itself a list. */
type Run = [first: number, count: number];

const keyOf = (ref: ObjectRef, generation: number): string => `${objectKey(ref)}/${generation}`;
const sizeOf = ({ key, text }: EarlierGeneration): number => key.length + text.length;

export class Generations {
  readonly #accounts = new Map<string, Account>();
  readonly #charactersMax: number;
  #characters = 0;

  constructor(charactersMax = CHARACTERS_MAX) {
    this.#charactersMax = charactersMax;
  }

  /** Keeps `before`, which `after` replaces. O(the items of their lists). */
  replaced(before: AnyStoredObject, after: AnyStoredObject): void {
    const { ref, labels, generation } = before;
    const text = JSON.stringify({ labels, spec: mapLists(before.spec, after.spec, withRuns) }, sortFields);
    this.#remove(ref.tenant, keyOf(ref, generation - GENERATIONS_MAX));
    this.put({ tenant: ref.tenant, key: keyOf(ref, generation), text });
    while (this.#characters > this.#charactersMax) this.#evict();
  }

  /** Drops the generations of an object that is removed. */
  forget(object: AnyStoredObject): void {
    for (const generation of this.of(object)) this.#remove(object.ref.tenant, keyOf(object.ref, generation));
  }

  /** Renumbers the earlier generations of an object so that they end just before `current`, its new generation (G1). */
  renumber(object: AnyStoredObject, current: number): void {
    const { ref } = object;
    const kept = this.of(object).map((earlier) => ({ earlier, text: this.#get(ref, earlier)?.text ?? "" }));
    this.forget(object);
    for (const { earlier, text } of kept.toReversed())
      this.put({ tenant: ref.tenant, key: keyOf(ref, current - object.generation + earlier), text });
  }

  /** Numbers of the earlier generations that are kept, the newest first. */
  of({ ref, generation }: AnyStoredObject): readonly number[] {
    const numbers: number[] = [];
    for (let earlier = generation - 1; this.#get(ref, earlier) !== undefined; earlier--) numbers.push(earlier); // (G1)
    return numbers;
  }

  /** The object as it was in a generation, which may be the current one; null: it is not kept. */
  version(object: AnyStoredObject, generation: number): Version | null {
    if (generation > object.generation) return null;
    let version: Version = object;
    for (let earlier = object.generation - 1; earlier >= generation; earlier--) {
      const kept = this.#get(object.ref, earlier);
      if (kept === undefined) return null;
      const { labels, spec } = JSON.parse(kept.text) as Version;
      version = { labels, spec: mapLists(spec, version.spec, withoutRuns) };
    }
    return version;
  }

  /** Adds a generation as the newest one of its tenant. */
  put(generation: EarlierGeneration): void {
    const account = this.#accounts.getOrInsertComputed(generation.tenant, () => ({ characters: 0, kept: new Map() }));
    account.kept.set(generation.key, generation);
    account.characters += sizeOf(generation);
    this.#characters += sizeOf(generation);
  }

  /** All generations in order of tenant, the oldest first. */
  all(): readonly EarlierGeneration[] {
    return [...this.#accounts].sort(([a], [b]) => byText(a, b)).flatMap(([, { kept }]) => [...kept.values()]);
  }

  #get(ref: ObjectRef, generation: number): EarlierGeneration | undefined {
    return this.#accounts.get(ref.tenant)?.kept.get(keyOf(ref, generation));
  }

  /** (G2) Evicts one generation. Ties between tenants go by name, because the map's order differs after a restore. */
  #evict(): void {
    const [tenant, { kept }] = [...this.#accounts].reduce((most, one) =>
      (one[1].characters - most[1].characters || byText(most[0], one[0])) > 0 ? one : most,
    );
    const [oldest = ""] = kept.keys();
    this.#remove(tenant, oldest);
  }

  #remove(tenant: string, key: string): void {
    const account = this.#accounts.get(tenant);
    const generation = account?.kept.get(key);
    if (account === undefined || generation === undefined) return;
    account.kept.delete(key);
    account.characters -= sizeOf(generation);
    this.#characters -= sizeOf(generation);
    if (account.kept.size === 0) this.#accounts.delete(tenant);
  }
}

type List = readonly unknown[];

/** Converts each list of `spec` with the help of the same list of the next generation. */
function mapLists(spec: object, next: object, convert: (list: List, next: List) => List): object {
  const nextLists = new Map<string, unknown>(Object.entries(next));
  return Object.fromEntries(
    Object.entries(spec).map(([name, value]: [string, unknown]) => {
      return [name, Array.isArray(value) ? convert(value, (nextLists.get(name) ?? []) as List) : value];
    }),
  );
}

function withRuns(list: List, next: List): List {
  const positions = new Map(next.map((item, at) => [itemName(item), at]));
  const parts: unknown[] = [];
  let run: Run | null = null;
  for (const item of list) {
    const at = positions.get(itemName(item));
    if (at === undefined || !isEqual(item, next[at])) {
      parts.push(item);
      run = null;
    } else if (run !== null && run[0] + run[1] === at) run[1]++;
    else parts.push((run = [at, 1]));
  }
  return parts;
}

const isRun = (part: unknown): part is Run => Array.isArray(part);
const withoutRuns = (parts: List, next: List): List =>
  parts.flatMap((part) => (isRun(part) ? next.slice(part[0], part[0] + part[1]) : [part]));

/** Sorts keys for `JSON.stringify`, so that equal versions get equal texts, also after loading a snapshot. */
const sortFields = (_name: string, value: unknown): unknown =>
  isMapping(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => byText(a, b))) : value;
