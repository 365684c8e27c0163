/**
 * Copy-on-write for long reads (`Reading`). A snapshot of a large state is written in slices while later entries are
 * applied, but must have the state of one log index. Code that changes a mutable part first calls `keep`, and an active
 * reading then stores a copy of the old content.
 *
 *     begin() -> Reading ... of(part): as it was at `begin` ... end()
 *
 * (B1) A part is copied at most once per reading, and only if it changes during the reading.
 * (B2) Without a reading, `keep` costs one comparison. Immutable parts need no copies, because a reading keeps
 * references to them.
 */
export class BeforeImages {
  readonly #readings = new Set<Reading>();

  begin(): Reading {
    const reading = new Reading((ended) => this.#readings.delete(ended));
    this.#readings.add(reading);
    return reading;
  }

  /** Call this before `part` changes. `copy` returns a copy that will not change. */
  keep<Part extends object>(part: Part, copy: (part: Part) => Part): void {
    if (this.#readings.size === 0) return; // (B2)
    for (const reading of this.#readings) reading.keep(part, copy);
  }
}

export class Reading {
  readonly #images = new Map<object, object>();
  readonly #ended: (reading: Reading) => void;

  constructor(ended: (reading: Reading) => void) {
    this.#ended = ended;
  }

  keep<Part extends object>(part: Part, copy: (part: Part) => Part): void {
    if (!this.#images.has(part)) this.#images.set(part, copy(part)); // (B1)
  }

  /**
   * Returns the part as it was when the reading began. Use the result at once: it may be the part itself, which can
   * change later.
   */
  of<Part extends object>(part: Part): Part {
    // An image is stored under the part that it was copied from.
    return (this.#images.get(part) as Part | undefined) ?? part;
  }

  /** Drops all images. Further changes need no copies. Safe to call twice. */
  end(): void {
    this.#ended(this);
    this.#images.clear();
  }
}
