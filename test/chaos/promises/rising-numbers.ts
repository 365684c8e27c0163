/**
 * [pure] Checks that indexes, generations and epochs never go back, also across a restore: an answer has no lower
 * number than any answer that arrived before its request was sent.
 */
export class RisingNumbers {
  /** One line for each answer whose number went back. */
  readonly violations: string[] = [];
  readonly #highest = new Map<string, number>();

  /** Call it before the request. Returns the function for the answer's number; `isNew`: the request has made it. */
  ask(subject: string): (value: number, options?: { readonly isNew: boolean }) => void {
    const known = this.#highest.get(subject) ?? -1;
    return (value, options) => {
      if (value < known) this.violations.push(`${subject} went back from ${known} to ${value}`);
      else if (value === known && options?.isNew === true) this.violations.push(`${subject} was ${value} twice`);
      this.#highest.set(subject, Math.max(value, this.#highest.get(subject) ?? 0));
    };
  }
}
