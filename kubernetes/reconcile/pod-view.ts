/** All pods of the cluster that have not ended. One watch serves every part of the controller. */
import type { KubernetesApi } from "../api/api.js";
import { Reflector } from "../api/reflector.js";
import type { ControllerEnv } from "../pause.js";
import { type Pod, type RawPod, readPod } from "../translate/pod.js";

/** `before` is null for a new pod, and `after` for a deleted one. Their UIDs differ if a pod was replaced. */
export type PodListener = (before: Pod | null, after: Pod | null) => void;

export class PodView {
  readonly #reflector: Reflector<RawPod, Pod>;
  readonly #byUid = new Map<string, Pod>();
  readonly #listeners: PodListener[] = [];

  /** `gate` is the type of the controller's readiness gate. */
  constructor(env: ControllerEnv, api: KubernetesApi, gate: string) {
    this.#reflector = new Reflector(env, api, {
      path: "/api/v1/pods",
      selectors: { fieldSelector: "status.phase!=Succeeded,status.phase!=Failed" },
      read: (raw: RawPod) => readPod(raw, gate),
      changed: (before, after) => {
        if (before !== null) this.#byUid.delete(before.uid);
        if (after !== null) this.#byUid.set(after.uid, after);
        for (const listener of this.#listeners) listener(before, after);
      },
    });
  }

  /** By UID. */
  get pods(): ReadonlyMap<string, Pod> {
    return this.#byUid;
  }

  subscribe(listener: PodListener): void {
    this.#listeners.push(listener);
  }

  /** As `Reflector.run`. */
  run(signal: AbortSignal, listed: () => void): Promise<void> {
    return this.#reflector.run(signal, listed);
  }
}
