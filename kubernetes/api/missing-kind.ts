/** Support for a kind whose CRD may not be installed. The kind then counts as empty, and is listed periodically. */
import { type ControllerEnv, pause } from "../pause.js";
import { ApiError, FORBIDDEN, GONE, hasStatus, type KubernetesApi, NOT_FOUND } from "./api.js";

/** Time in ms between two lists of a kind that is missing. */
const AGAIN_MS = 5_000;

/** Wraps `api` for the `Reflector` of one such kind. Calls `forbidden` when a list fails with status 403. */
export function emptyIfMissing({ clock }: ControllerEnv, api: KubernetesApi, forbidden: () => void): KubernetesApi {
  let isMissing = false;
  return {
    request: (method, path) => {
      isMissing = false;
      return api.request(method, path).catch((caught: unknown) => {
        if (hasStatus(caught, FORBIDDEN)) forbidden();
        if (!hasStatus(caught, NOT_FOUND)) throw caught;
        isMissing = true;
        return { metadata: { resourceVersion: "" }, items: [] };
      });
    },
    watch: async (path, signal, listener) => {
      try {
        await (isMissing ? pause(clock, AGAIN_MS, signal) : api.watch(path, signal, listener));
        if (!isMissing) return;
      } catch (caught) {
        if (!hasStatus(caught, NOT_FOUND)) throw caught;
      }
      throw new ApiError(GONE, "the kind is not installed");
    },
  };
}
