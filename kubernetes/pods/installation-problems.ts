/**
 * Finds out why pods of the chart do not start. Kubernetes reports that only in Events, which are easy to miss. The
 * keeper shows the causes in `ananta status`, and the controller in the conditions of the Services.
 */
import { isEqual } from "../../lib/core/equal.js";
import { messageOf } from "../api/api.js";
import type { Resource } from "../api/reflector.js";
import { type ControllerEnv, pause } from "../pause.js";
import { type Namespace, STATE_MAP } from "./namespace.js";

export interface InstallationProblems {
  /** One sentence for each cause that keeps pods from starting. */
  readonly pods: readonly string[];
  /** Reason why the Managers refuse the chart's addresses; null: they do not. */
  readonly addresses: string | null;
}

export const NO_PROBLEMS: InstallationProblems = { pods: [], addresses: null };
/** Keys of `STATE_MAP` in which the keeper publishes its own problems. */
export const [ADDRESSES_PROBLEM, MANAGERS_PROBLEM] = ["problem.addresses", "problem.managers"];

/** Pause in ms between two polls. `short` applies after a poll that has found a problem. */
const PAUSE_MS = { usual: 5_000, short: 2_000 };
const CAUSES = ["FailedCreate", "FailedScheduling", "FailedMount", "Failed"];
/** Maximum number of characters of a cause. Pod Security would list every violation. */
export const CAUSE_MAX = 200;
const PROBLEMS_MAX = 3;

interface Workload extends Resource {
  readonly spec: { readonly replicas?: number };
  readonly status?: {
    readonly replicas?: number;
    readonly currentNumberScheduled?: number;
    readonly desiredNumberScheduled?: number;
  };
}

interface Warning extends Resource {
  readonly involvedObject: { readonly uid?: string };
  readonly reason: string;
  readonly message: string;
  readonly lastTimestamp?: string | null;
}

const lacksPods = ({ spec, status = {} }: Workload): boolean =>
  spec.replicas === undefined
    ? (status.currentNumberScheduled ?? 0) < (status.desiredNumberScheduled ?? 1)
    : (status.replicas ?? 0) < spec.replicas;

/** Returns why a workload cannot create pods, from its latest warning Event, without details of a single pod. */
function causeOf({ metadata }: Resource, warnings: readonly Warning[]): string | null {
  const own = warnings.filter(
    ({ involvedObject, reason }) => involvedObject.uid === metadata.uid && CAUSES.includes(reason),
  );
  const latest = own.sort((a, b) => ((a.lastTimestamp ?? "") < (b.lastTimestamp ?? "") ? -1 : 1)).at(-1);
  if (latest === undefined) return null;
  const cause = latest.message.replace(
    /^(\(combined from similar events\): )?Error creating: (pods "[^"]*" is forbidden: )?/,
    "",
  );
  if (!cause.includes("violates PodSecurity")) return cause.slice(0, CAUSE_MAX);
  return `Pod Security forbids it; run: kubectl label namespace ${metadata.namespace ?? ""} pod-security.kubernetes.io/enforce=privileged --overwrite`;
}

async function podProblems(namespace: Namespace): Promise<readonly string[]> {
  const [daemonSets, replicaSets, pending] = await Promise.all([
    namespace.list<Workload>("daemonsets"),
    namespace.list<Workload>("replicasets"),
    namespace.select<Resource>("pods", "status.phase=Pending"),
  ]);
  const partOf = ({ metadata }: Resource): string => metadata.labels?.["app.kubernetes.io/component"] ?? metadata.name;
  const stuck = [
    ...[...daemonSets, ...replicaSets].filter(lacksPods).map((one) => ({ one, fails: "be created" })),
    ...pending
      .filter(({ metadata }) => metadata.deletionTimestamp === undefined)
      .map((one) => ({ one, fails: "start" })),
  ];
  const warnings = stuck.length === 0 ? [] : await namespace.select<Warning>("events", "type=Warning");
  const named = stuck.flatMap(({ one, fails }) => {
    const cause = causeOf(one, warnings);
    return cause === null ? [] : `a pod of ananta-${partOf(one)} cannot ${fails}: ${cause}`;
  });
  const nowhere = daemonSets.filter(({ status }) => status?.desiredNumberScheduled === 0);
  const unplaced = nowhere.map(
    (one) => `no node fits the DaemonSet ananta-${partOf(one)}; check its nodeSelector and tolerations`,
  );
  return [...new Set([...named, ...unplaced])].sort();
}

/** Keeps the problems that two polls in a row found. A reported wording stays until a new one appears twice. */
function lastingOf(
  found: readonly string[],
  before: readonly string[],
  reported: readonly string[],
): readonly string[] {
  const lasting = found.flatMap((text) => {
    const isAlike = (other: string): boolean => other.split(":")[0] === text.split(":")[0];
    return before.includes(text) ? text : (reported.find(isAlike) ?? before.find(isAlike) ?? []);
  });
  return [...new Set(lasting)];
}

/** Calls `changed` with problems that two polls in a row have found, until the signal ends it. */
export async function followInstallation(
  env: ControllerEnv,
  namespace: Namespace,
  signal: AbortSignal,
  changed: (problems: InstallationProblems) => unknown,
): Promise<void> {
  let [reported, before]: [InstallationProblems | null, readonly string[]] = [null, []];
  while (!signal.aborted) {
    let isNew = false;
    try {
      const [found, state] = await Promise.all([podProblems(namespace), namespace.get("configmaps", STATE_MAP)]);
      const { [ADDRESSES_PROBLEM]: addresses = null, [MANAGERS_PROBLEM]: managers } = state?.data ?? {};
      const lasting = lastingOf(found, before, reported?.pods ?? []);
      const problems = { pods: [...lasting.slice(0, PROBLEMS_MAX), ...(managers ? [managers] : [])], addresses };
      [isNew, before] = [found.length > 0, found];
      if (!isEqual(problems, reported)) await changed(problems);
      reported = problems;
    } catch (caught) {
      env.log.debug("cannot look at the pods of the chart", { error: messageOf(caught) });
    }
    await pause(env.clock, isNew ? PAUSE_MS.short : PAUSE_MS.usual, signal);
  }
}
