/** Reads values of documents that may have any content, for the `check` of a field. */

export const isMapping = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" && value !== null && !Array.isArray(value);
export const isNamed = (value: unknown): value is string | number =>
  (typeof value === "string" && value !== "") || typeof value === "number";

/**
 * Calls `found` for each item whose identity occurred before. `identify` returns null for an item without an identity.
 */
export function findTwins(
  items: unknown,
  identify: (item: unknown) => string | number | null,
  found: (twin: { readonly at: number; readonly first: number; readonly identity: string | number }) => void,
): void {
  if (!Array.isArray(items)) return;
  const seen = new Map<string | number, number>();
  items.forEach((item: unknown, at) => {
    const identity = identify(item);
    if (identity === null) return;
    const first = seen.getOrInsert(identity, at);
    if (first !== at) found({ at, first, identity });
  });
}

export const fieldOf = (item: unknown, field: string): string | number | null => {
  const value = isMapping(item) ? item[field] : undefined;
  return isNamed(value) ? value : null;
};
