/** A multimap: each key has a list of items. */
export class MultiIndex<Item> {
  readonly #lists = new Map<string, readonly Item[]>();

  keys(): Iterable<string> {
    return this.#lists.keys();
  }

  get(key: string): readonly Item[] {
    return this.#lists.get(key) ?? [];
  }

  /** Removes `before` and adds `after`. Returns their keys. */
  replace(before: Item | null, after: Item | null, keyOf: (item: Item) => string): readonly string[] {
    const [from, to] = [before === null ? null : keyOf(before), after === null ? null : keyOf(after)];
    if (from !== null) {
      const rest = this.get(from).filter((item) => item !== before);
      if (rest.length === 0) this.#lists.delete(from);
      else this.#lists.set(from, rest);
    }
    if (to !== null && after !== null) this.#lists.set(to, [...this.get(to), after]);
    return [from, to].filter((key) => key !== null);
  }
}
