const LISTED_MAX = 5;

/** Joins names for a message. Long lists end in "and 3 more", so that responses stay small. */
export const listed = (names: readonly string[]): string =>
  names.length <= LISTED_MAX
    ? names.join(", ")
    : `${names.slice(0, LISTED_MAX).join(", ")} and ${names.length - LISTED_MAX} more`;
