/** Figures of the RESULT line. Null: not measured in this run. */
export const figures = {
  /** Cases of Kubernetes' own tests that have passed with each kind of DIPs, of 19. */
  upstreamCases: 0,
  rolloutFailures: null as number | null,
  readyToFirstRequestMs: null as number | null,
};
