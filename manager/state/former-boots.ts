/**
 * Maximum number of earlier boot ids that are kept for a host or MUX. Boot ids are random and do not show which process
 * started later. A delayed registration of a dead process must not replace its successor.
 */
export const FORMER_BOOTS_MAX = 8;

/**
 * Returns `formerBootIds` for the process `bootId`, which registers in place of `before`. The list is unchanged when
 * the same process registers again.
 */
export function formerBootsAfter(
  before: { readonly bootId: string; readonly formerBootIds: readonly string[] } | null,
  bootId: string,
): readonly string[] {
  if (before === null) return [];
  if (before.bootId === bootId) return before.formerBootIds;
  // a fenced host's boot id is already in the list
  return [...new Set([before.bootId, ...before.formerBootIds])].slice(0, FORMER_BOOTS_MAX);
}
