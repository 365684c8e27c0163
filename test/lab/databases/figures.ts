/** The results of the failovers, for the table at the end and the RESULT line. */
import { resultKey } from "../../bench/measure/statistics.js";

/** What the clients of one address have seen of one fault. */
export interface Effect {
  /** Time in ms from the first write that the new primary took at its own address to that of both writers. */
  readonly resumeMs: number;
  /** Time in ms from the fault to the same moment. */
  readonly outageMs: number;
  /** Writes that reached a replica which was not the primary one health check before. */
  readonly writesToReplicas: number;
  /** Longest time in ms for which a replica that got a write had not been the primary. */
  readonly staleMs: number;
  /** Writes that the former primary took after the new one was ready. */
  readonly lostWrites: number;
}

export interface Failover {
  /** Database and fault. */
  readonly what: string;
  readonly ananta: Effect;
  readonly peer: Effect;
}

export const failovers: Failover[] = [];

const longest = (effects: readonly Effect[], key: keyof Effect): number | null =>
  effects.length === 0 ? null : Math.max(...effects.map((effect) => effect[key]));

const sum = (effects: readonly Effect[], key: keyof Effect): number =>
  effects.reduce((total, effect) => total + effect[key], 0);

/** Null: not measured in this run. */
export function figures(of: readonly Failover[] = failovers) {
  const [ananta, peer] = [of.map((one) => one.ananta), of.map((one) => one.peer)];
  return {
    failovers: of.length,
    writesToReplicas: sum(ananta, "writesToReplicas"),
    peerWritesToReplicas: sum(peer, "writesToReplicas"),
    longestResumeMs: longest(ananta, "resumeMs"),
    peerLongestResumeMs: longest(peer, "resumeMs"),
    longestOutageMs: longest(ananta, "outageMs"),
    peerLongestOutageMs: longest(peer, "outageMs"),
    longestStaleMs: longest(ananta, "staleMs"),
    peerLongestStaleMs: longest(peer, "staleMs"),
    lostWrites: sum(ananta, "lostWrites"),
    peerLostWrites: sum(peer, "lostWrites"),
  };
}

/** The longest times to resume after each fault, with keys such as `redisPrimaryKilledMs`. */
export function resumeTimes(): Readonly<Record<string, number>> {
  const times: Record<string, number> = {};
  for (const { what, ananta, peer } of failovers)
    for (const [prefix, { resumeMs }] of [
      [[], ananta],
      [["peer"], peer],
    ] as const) {
      const key = resultKey(...prefix, what.toLowerCase(), "ms");
      times[key] = Math.max(times[key] ?? 0, resumeMs);
    }
  return times;
}

/** Returns the table of docs/how-to/database-primary.md. Each cell has Ananta's figure, and then that of the peer. */
export function table(): readonly string[] {
  const rows = [...new Set(failovers.map(({ what }) => what))].sort().map((what) => {
    const row = figures(failovers.filter((failover) => failover.what === what));
    return [
      what,
      row.failovers,
      `${row.longestResumeMs} / ${row.peerLongestResumeMs}`,
      `${row.writesToReplicas} / ${row.peerWritesToReplicas}`,
      `${row.lostWrites} / ${row.peerLostWrites}`,
    ];
  });
  const head = ["fault", "times", "longest time to resume, ms", "writes to replicas", "writes to a former primary"];
  return rows.length === 0 ? [] : [head, head.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`);
}
