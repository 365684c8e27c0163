/** Tells the end of a pod in an upgrade from that in a removal of Ananta. */
import { hasStatus, type KubernetesApi, NOT_FOUND } from "../api/api.js";
import type { Resource } from "../api/reflector.js";
import type { Part } from "./identities.js";

/** The service account and its rights are deleted together with the DaemonSet. */
const [UNAUTHORIZED, FORBIDDEN] = [401, 403];

/** A namespace that is deleted loses its pods before its DaemonSets. False if the API server does not answer. */
export async function isRemoved(api: KubernetesApi, namespace: string, part: Part): Promise<boolean> {
  const isDeleted = (path: string): Promise<boolean> =>
    api.request("GET", path).then(
      (found) => (found as Resource).metadata.deletionTimestamp !== undefined,
      (caught: unknown) => hasStatus(caught, NOT_FOUND, UNAUTHORIZED, FORBIDDEN),
    );
  const paths = [`/api/v1/namespaces/${namespace}`, `/apis/apps/v1/namespaces/${namespace}/daemonsets/ananta-${part}`];
  return (await Promise.all(paths.map(isDeleted))).includes(true);
}
