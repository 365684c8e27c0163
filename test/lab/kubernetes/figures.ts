/** Figures of the RESULT line. Null: not measured in this run. */
export const figures = {
  /** Cases of Kubernetes' own tests that have passed with each kind of DIPs, of 19. */
  upstreamCases: 0,
  rolloutFailures: null as number | null,
  /** Refused connections in the rollouts of pods without `preStop`. */
  rolloutRefusals: null as number | null,
  /** All connections of those rollouts, and the ones that opened and got no answer. */
  rolloutConnections: null as number | null,
  rolloutBroken: null as number | null,
  /** Packets of selected pods that left with another address, and those of other pods that left with theirs. */
  wrongEgressAddresses: null as number | null,
  /** Median, with pods as DIPs. */
  readyToFirstRequestMs: null as number | null,
  /** The same with nodes as DIPs, and at their node ports without Ananta. */
  nodesReadyToFirstRequestMs: null as number | null,
  nodePortReadyToFirstRequestMs: null as number | null,
  rotationFailedRequests: null as number | null,
  lifecycleSteps: 0,
  /** From the end of a step until the site is healthy. */
  slowestRecoverySeconds: null as number | null,
  changedAddresses: null as number | null,
  /** Working sets of all pods of Ananta. */
  idleMiB: null as number | null,
};
