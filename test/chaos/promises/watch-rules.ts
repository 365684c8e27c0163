/**
 * [pure] Judges what one watcher was sent, by the changes that writers have had acknowledged. An event has the current
 * state of its object, and may repeat after a resume (docs/reference/api.md, "Lists and watches"). So a change counts
 * as seen with its own generation or a later one.
 *
 * (V1) When an event has an index, all changes up to it have been seen, and no later event undoes one of them.
 * (V2) On one stream, neither the index nor the generation of an object goes back, and an object is added only once.
 * (V3) An event has the content that was written under its generation.
 * (V4) A view from before a restore gets no further event. The watcher must be told to list again.
 */

export interface Version {
  readonly name: string;
  readonly generation: number;
  /** Weight of the pool's first member, which stands for the content. */
  readonly weight: number;
}

export interface Change extends Version {
  readonly clusterEpoch: number;
  readonly index: number;
}

export type WatchRecord =
  /** A stream begins. With `fromIndex` 0, the watcher drops its view. */
  | { readonly kind: "stream"; readonly fromIndex: number }
  | ({ readonly kind: "added" | "modified" | "deleted"; readonly index: number } & Version)
  | { readonly kind: "progress"; readonly index: number }
  /** All Managers of the former epoch are gone, and those of this one start. */
  | { readonly kind: "restore"; readonly clusterEpoch: number };

/** Returns the first violation; null: there is none. */
export function watchViolation(records: readonly WatchRecord[], changes: readonly Change[]): string | null {
  const ordered = changes.toSorted((a, b) => a.index - b.index);
  const written = new Map(changes.map(({ name, generation, weight }) => [`${name} ${generation}`, weight]));
  let clusterEpoch = 1;
  let view: View | null = null;
  for (const record of records) {
    if (record.kind === "restore") clusterEpoch = record.clusterEpoch;
    else if (record.kind === "stream") {
      if (record.fromIndex === 0) view = null;
      view?.resumed();
    } else {
      view ??= new View(clusterEpoch, ordered);
      if (view.clusterEpoch !== clusterEpoch) return `it went on at index ${record.index} after a restore`; // (V4)
      if (record.kind === "added" || record.kind === "modified") {
        const { name, generation, weight } = record;
        if ((written.get(`${name} ${generation}`) ?? weight) !== weight)
          return `generation ${generation} of ${name} has a content that was not written under it`; // (V3)
      }
      const problem = (record.kind === "progress" ? null : view.put(record)) ?? view.advance(record.index);
      if (problem !== null) return problem;
    }
  }
  return null;
}

/** Generations that a watcher knows since its last listing. */
class View {
  readonly clusterEpoch: number;
  /** Changes of its epoch in order of index, and the position of the first one that no index has confirmed. */
  readonly #changes: readonly Change[];
  #next = 0;
  readonly #seen = new Map<string, number>();
  /** Generations of the confirmed changes. */
  readonly #due = new Map<string, number>();
  #stream = { index: 0, generations: new Map<string, number>() };

  constructor(clusterEpoch: number, ordered: readonly Change[]) {
    this.clusterEpoch = clusterEpoch;
    this.#changes = ordered.filter((change) => change.clusterEpoch === clusterEpoch);
  }

  resumed(): void {
    this.#stream = { index: 0, generations: new Map() };
  }

  put({ kind, name, generation }: Version & { readonly kind: "added" | "modified" | "deleted" }): string | null {
    const { generations } = this.#stream;
    if (kind === "deleted") {
      generations.delete(name);
      this.#seen.delete(name);
      return this.#due.has(name) ? `${name} was reported as deleted` : null; // the writers delete nothing
    }
    if (kind === "added" && generations.has(name)) return `${name} was added twice`; // (V2)
    const least = Math.max(generations.get(name) ?? 0, this.#due.get(name) ?? 0);
    if (generation < least) return `${name} went back from generation ${least} to ${generation}`; // (V1), (V2)
    generations.set(name, generation);
    this.#seen.set(name, generation);
    return null;
  }

  advance(index: number): string | null {
    if (index < this.#stream.index) return `the index went back from ${this.#stream.index} to ${index}`; // (V2)
    this.#stream.index = index;
    for (let change; (change = this.#changes[this.#next]) !== undefined && change.index <= index; this.#next++) {
      const { name, generation } = change;
      if ((this.#seen.get(name) ?? 0) < generation)
        return `at index ${index} it has missed generation ${generation} of ${name}, of index ${change.index}`; // (V1)
      this.#due.set(name, generation);
    }
    return null;
  }
}
