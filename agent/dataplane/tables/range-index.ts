/** Index of the table records that cover a range of ports. A host has few of them, so lists are enough. */

interface PortRange {
  readonly record: number;
  readonly port: number;
  readonly endPort: number;
}

const NONE: readonly PortRange[] = [];

export class RangeIndex {
  readonly #lists = new Map<number, readonly PortRange[]>();

  /** Ranges of a DIP or VIP, the oldest first. */
  of(owner: number, protocol: number): readonly PortRange[] {
    return this.#lists.size === 0 ? NONE : (this.#lists.get(keyOf(owner, protocol)) ?? NONE);
  }

  add(owner: number, protocol: number, range: PortRange): void {
    this.#lists.set(keyOf(owner, protocol), [...this.of(owner, protocol), range]);
  }

  /** Does nothing for a record without a range. */
  remove(owner: number, protocol: number, record: number): void {
    const rest = this.of(owner, protocol).filter((range) => range.record !== record);
    if (rest.length === 0) this.#lists.delete(keyOf(owner, protocol));
    else this.#lists.set(keyOf(owner, protocol), rest);
  }
}

const keyOf = (owner: number, protocol: number): number => (owner | 0) * 256 + protocol;
