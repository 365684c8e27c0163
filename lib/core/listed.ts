const LISTED_MAX = 5;

/** Names for a sentence, such as "a, b and 3 more": answers stay small. */
export const listed = (names: readonly string[]): string =>
  names.length <= LISTED_MAX
    ? names.join(", ")
    : `${names.slice(0, LISTED_MAX).join(", ")} and ${names.length - LISTED_MAX} more`;
