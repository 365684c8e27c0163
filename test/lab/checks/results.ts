/** Effects of failures under load, for the table at the end and the RESULT line. */
export interface Failure {
  /** The failure, for example "MUX killed". */
  readonly what: string;
  readonly survived: number;
  readonly open: number;
  /** Time in ms until the router had no route to the MUX; null: routes did not change. */
  readonly routeGoneMs: number | null;
}

const failures: Failure[] = [];

export const results = {
  add: (failure: Failure): void => void failures.push(failure),

  table(): readonly string[] {
    if (failures.length === 0) return [];
    const rows = failures.map(
      ({ what, survived, open, routeGoneMs }) =>
        `${what.padEnd(52)}${`${survived} of ${open}`.padStart(14)}${(routeGoneMs === null ? "-" : String(Math.round(routeGoneMs))).padStart(16)}`,
    );
    return ["", `${"failure".padEnd(52)}${"went on".padStart(14)}${"route gone, ms".padStart(16)}`, ...rows, ""];
  },

  /** Null: not measured in this run. */
  keys() {
    const least = (word: string): number | null => {
      const counts = failures.filter(({ what }) => what.includes(word)).map(({ survived }) => survived);
      return counts.length === 0 ? null : Math.min(...counts);
    };
    const goneMs = (word: string): number | null => {
      const ms = failures.find(({ what, routeGoneMs }) => what.includes(word) && routeGoneMs !== null)?.routeGoneMs;
      return typeof ms === "number" ? Math.round(ms) : null;
    };
    return {
      survivedMuxKill: least("MUX killed"),
      survivedAgentRestart: least("agent killed"),
      routeGoneMs: goneMs("MUX killed"),
      stoppedRouteGoneMs: goneMs("MUX stopped"),
    };
  },
};
