/** The figures of the RESULT line. Null: not measured in this run. */
export const figures: Record<
  "commands" | "secondsToFirstAnswer" | "longestOutageMs" | "rotationFailedRequests",
  number | null
> = {
  /** Number of commands typed on all servers, after the packages were installed. */
  commands: null,
  secondsToFirstAnswer: null,
  /** Longest time without new connections after a server was switched off or booted. */
  longestOutageMs: null,
  rotationFailedRequests: null,
};
