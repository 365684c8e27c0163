/**
 * Finds out what a Manager did while its event loop was blocked: from the samples of its CPU profile in that time, it
 * takes the chain of functions that most of them share. Both clocks count from the machine's start.
 */
import { existsSync, readFileSync } from "node:fs";
import { basename } from "node:path";

interface ProfileNode {
  readonly id: number;
  readonly callFrame: { readonly functionName: string; readonly url: string };
  readonly children?: readonly number[];
}

interface Profile {
  readonly nodes: readonly ProfileNode[];
  /** Time in us, like `timeDeltas`. */
  readonly startTime: number;
  readonly samples: readonly number[];
  readonly timeDeltas: readonly number[];
}

/** Minimum fraction of samples for which the chain continues. */
const SHARE = 0.5;
/** Number of functions listed from the end of a chain, because its beginning is always the same. */
const NAMED = 5;

/**
 * Returns a function that names the work of a process between two times (ms since the machine's start); null without a
 * profile.
 */
export function turnNames(file: string): ((fromMs: number, toMs: number) => string) | null {
  if (!existsSync(file)) return null;
  const { nodes, startTime, samples, timeDeltas } = JSON.parse(readFileSync(file, "utf8")) as Profile;
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const parents = new Map(nodes.flatMap(({ id, children = [] }) => children.map((child) => [child, id] as const)));
  const times: number[] = [];
  let atUs = startTime;
  for (const delta of timeDeltas) times.push((atUs += delta) / 1_000);
  return (fromMs, toMs) => {
    // there is one time per sample
    const within = samples.filter((_, at) => times[at]! >= fromMs && times[at]! <= toMs);
    if (within.length === 0) return "no sample";
    /** Number of samples per node, including the functions that it called. */
    const counts = new Map<number, number>();
    for (const sample of within)
      for (let id: number | undefined = sample; id !== undefined; id = parents.get(id))
        counts.set(id, (counts.get(id) ?? 0) + 1);
    const chain: ProfileNode[] = [];
    for (let node = nodes[0]; node !== undefined;) {
      chain.push(node);
      const next: number | undefined = node.children?.find((id) => (counts.get(id) ?? 0) >= SHARE * within.length);
      node = next === undefined ? undefined : byId.get(next);
    }
    const last = counts.get(chain.at(-1)?.id ?? 0) ?? 0;
    return `${chain.slice(1).slice(-NAMED).map(nameOf).join(" > ")} (${((100 * last) / within.length).toFixed(0)} % of ${within.length} samples)`;
  };
}

function nameOf({ callFrame: { functionName, url } }: ProfileNode): string {
  const file = basename(url).replace(/\.js$/, "");
  return file === "" ? functionName : `${functionName || "(module)"} [${file}]`;
}
