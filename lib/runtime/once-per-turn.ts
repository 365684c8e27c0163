/**
 * Returns a function that calls `read` once per event-loop turn, and then returns the same result. All metrics of a
 * process are read in one turn, and most of them need the same status.
 */
export function oncePerTurn<Result>(read: () => Result): () => Result {
  let known: { readonly result: Result } | null = null;
  return () => {
    if (known === null) {
      known = { result: read() };
      queueMicrotask(() => (known = null));
    }
    return known.result;
  };
}
