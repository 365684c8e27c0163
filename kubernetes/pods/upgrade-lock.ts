/**
 * Lets an upgrade stop one MUX or agent at a time (docs/internals/decisions/0182-one-pod-at-a-time.md). A pod that its
 * DaemonSet replaces goes on working until it holds a lock. The lock is free again when the holder's successor is
 * ready.
 */
import { FORBIDDEN, hasStatus, messageOf, UNAUTHORIZED } from "../api/api.js";
import { sleep } from "../../lib/client/watch.js";
import type { ControllerEnv } from "../pause.js";
import type { Namespace } from "./namespace.js";
import { isReady, type OwnPod } from "./resources.js";

/** ConfigMap whose key `holder` is "PART/NODE/POD". */
const LOCK_MAP = "ananta-upgrade";
const POLL_MS = 1_000;
/** Longest wait in ms for the lock. It must end within the pod's grace period, which the chart sets to 300 s. */
export const LOCK_WAIT_MS = 270_000;
/** Number of polls in a row that must find the holder's successor ready, so that MUXes and hosts have seen it. */
const READY_POLLS = 3;
/** Number of polls after which a holder without a successor is ignored, or lasting refusals mean an uninstall. */
const GONE_POLLS = 10;

interface Owner {
  readonly part: string;
  readonly node: string;
  readonly pod: string;
}

/** Resolves when the pod may stop: at once, unless an upgrade replaces it. */
export async function takeUpgradeLock({ clock, log }: ControllerEnv, namespace: Namespace, own: Owner): Promise<void> {
  let seen = { state: "", polls: 0 };
  /** Records the state that a poll has found, and returns how many polls in a row have found it. */
  const count = (state: string): number => {
    if (state !== seen.state) log.info("this pod works on until the upgrade can stop it", { state });
    seen = { state, polls: state === seen.state ? seen.polls + 1 : 1 };
    return seen.polls;
  };
  let isUpgrade = false;

  const mayStop = async (): Promise<boolean> => {
    isUpgrade = await isReplaced(namespace, own, isUpgrade);
    if (!isUpgrade) return true;
    const lock = await namespace.get("configmaps", LOCK_MAP);
    if (lock === null) return true; // the chart of release 0.3.0 is back
    const [part, node] = lock.data?.["holder"]?.split("/") ?? [];
    if (part !== undefined && node !== undefined && (part !== own.part || node !== own.node)) {
      const pods = await namespace.list<OwnPod>("pods", part, node);
      const isBack = pods.some((pod) => pod.metadata.deletionTimestamp === undefined && isReady(pod));
      const polls = count(`the ${part} of ${node} is ${isBack ? "ready" : pods.length === 0 ? "gone" : "not ready"}`);
      if (polls < (isBack ? READY_POLLS : pods.length === 0 ? GONE_POLLS : Infinity)) return false;
    }
    await namespace.writeMap(LOCK_MAP, lock, { holder: `${own.part}/${own.node}/${own.pod}` });
    return true;
  };
  // During an upgrade the pod keeps running while the API server fails, because no successor could start.
  const afterFailure = (caught: unknown): boolean =>
    !isUpgrade || (count(messageOf(caught)) >= GONE_POLLS && hasStatus(caught, UNAUTHORIZED, FORBIDDEN));

  const untilMs = clock.nowMs() + LOCK_WAIT_MS;
  while (!(await mayStop().catch(afterFailure)) && clock.nowMs() < untilMs) await sleep(clock, POLL_MS);
}

/** True if a rolling update replaces the pod. False for a deletion by hand, a restart, or a deleted DaemonSet. */
async function isReplaced(namespace: Namespace, own: Owner, wasReplaced: boolean): Promise<boolean> {
  const set = (await namespace.get("daemonsets", `ananta-${own.part}`))?.metadata;
  if (set === undefined || set.deletionTimestamp !== undefined) return false;
  if (wasReplaced) return true;
  const pod = (await namespace.get("pods", own.pod))?.metadata;
  const generation = set.annotations?.["deprecated.daemonset.template.generation"];
  return pod?.deletionTimestamp !== undefined && pod.labels?.["pod-template-generation"] !== generation;
}
