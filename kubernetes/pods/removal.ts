/** Detects whether a pod stops for an upgrade, or because Ananta is being uninstalled. */
import { sleep } from "../../lib/client/watch.js";
import type { Clock } from "../../lib/runtime/env.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { FORBIDDEN, hasStatus, type KubernetesApi, NOT_FOUND, UNAUTHORIZED } from "../api/api.js";
import type { Resource } from "../api/reflector.js";
import type { Part } from "./identities.js";

/**
 * Number of refusals in a row, a second apart, that mean an uninstall, which deletes the pod's service account. Fewer
 * are not enough, because an API server that is starting also refuses requests.
 */
const REFUSALS = 15;

/** True if the part's DaemonSet or the namespace is gone or being deleted. False if the API server does not answer. */
export async function isRemoved(api: KubernetesApi, namespace: string, part: Part, clock: Clock = nodeClock) {
  const stateOf = (path: string) =>
    api.request("GET", path).then(
      (found) => ((found as Resource).metadata.deletionTimestamp === undefined ? "there" : "deleted"),
      (caught: unknown) =>
        hasStatus(caught, NOT_FOUND) ? "deleted" : hasStatus(caught, UNAUTHORIZED, FORBIDDEN) ? "refused" : "unknown",
    );
  const paths = [`/apis/apps/v1/namespaces/${namespace}/daemonsets/ananta-${part}`, `/api/v1/namespaces/${namespace}`];
  for (let refusals = 0; refusals < REFUSALS; refusals++) {
    const states = await Promise.all(paths.map(stateOf));
    if (states.includes("deleted")) return true;
    if (states[0] !== "refused") return false;
    await sleep(clock, 1_000);
  }
  return true;
}
