/** Tells the end of a pod in an upgrade from that in a removal of Ananta. */
import { sleep } from "../../lib/client/watch.js";
import type { Clock } from "../../lib/runtime/env.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { FORBIDDEN, hasStatus, type KubernetesApi, NOT_FOUND, UNAUTHORIZED } from "../api/api.js";
import type { Resource } from "../api/reflector.js";
import type { Part } from "./identities.js";

/**
 * The service account and its rights are deleted together with the DaemonSet. But an API server that starts refuses
 * requests, too, so only this many refusals in a row count, a second apart.
 */
const REFUSALS = 15;

/** A namespace that is deleted loses its pods before its DaemonSets. False if the API server does not answer. */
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
