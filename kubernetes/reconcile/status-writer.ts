/** Writes the status of Services, and Events for notices and changed conditions. Statuses are sent before Events. */
import { isEqual } from "../../lib/core/equal.js";
import { groupBy } from "../../lib/core/group-by.js";
import type { KubernetesApi } from "../api/api.js";
import { postEvent, sendEvent } from "../api/events.js";
import { WriteQueue } from "../api/write-queue.js";
import { type ControllerEnv, timestampOf } from "../pause.js";
import type { Service } from "../translate/resources.js";
import { conditionOf, patchOf, type Report } from "../translate/status.js";

export class StatusWriter {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #conditionType: string;
  readonly #queue: WriteQueue;
  /** Last report for each version of a Service. A second patch of the same version would fail with a conflict. */
  readonly #reports = new WeakMap<Service, Report>();
  /** Notices posted or queued, by the Service's key. A notice that disappears and returns is posted again. */
  readonly #notices = new Map<string, { readonly uid: string; readonly messages: readonly string[] }>();

  constructor(env: ControllerEnv, api: KubernetesApi, conditionType: string, signal: AbortSignal) {
    this.#env = env;
    this.#api = api;
    this.#conditionType = conditionType;
    this.#queue = new WriteQueue(env, "cannot write the status of a Service", signal);
  }

  get waiting(): number {
    return this.#queue.length;
  }

  /**
   * `report` refers to this version of the Service. If a newer version exists, the API server refuses the patch, and
   * the newer version triggers another pass. For an unsettled group, that pass may wait for the next resync.
   */
  write(service: Service, report: Report): void {
    if (isEqual(this.#reports.get(service), report)) return;
    this.#reports.set(service, report);
    this.#postNotices(service, report);
    const now = timestampOf(this.#env.clock);
    const patch = patchOf(service, report, this.#conditionType, now);
    const path = `/api/v1/namespaces/${service.namespace}/services/${service.name}/status`;
    this.#queue.set(
      service.key,
      patch && (() => this.#api.request("PATCH", path, patch).then(() => this.#postChange(service, report))),
    );
  }

  /** Forgets the notices of the Services that have gone. */
  prune(exists: (key: string) => boolean): void {
    for (const key of this.#notices.keys()) if (!exists(key)) this.#notices.delete(key);
  }

  #postNotices({ key, namespace, name, uid }: Service, { notices = [] }: Report): void {
    const about = { apiVersion: "v1", kind: "Service", namespace, name, uid };
    const known = this.#notices.get(key);
    const added = notices.filter(({ message }) => known?.uid !== uid || !known.messages.includes(message));
    if (known !== undefined || notices.length > 0)
      this.#notices.set(key, { uid, messages: notices.map(({ message }) => message) });
    for (const [reason, all] of groupBy(added, (notice) => notice.reason)) {
      const status = all.some(({ isWarning }) => isWarning) ? "False" : "True";
      const event = { status, reason, message: all.map(({ message }) => message).join("\n") };
      // The queue retries a refused Event while the Service has the notice. The notice AddressChanged is in a single
      // report and then disappears, so its Event is retried for as long as the Service exists.
      const isDue = (): boolean => {
        const now = this.#notices.get(key);
        return (
          now?.uid === uid && (reason === "AddressChanged" || all.some((one) => now.messages.includes(one.message)))
        );
      };
      const send = async (): Promise<void> => (isDue() ? sendEvent(this.#env, this.#api, about, event) : undefined);
      this.#queue.set(`${key} ${event.message}`, send, "last");
    }
  }

  #postChange(service: Service, { condition }: Report): void {
    const { key, namespace, name, uid } = service;
    const before = conditionOf(service, this.#conditionType);
    if (condition === null || condition.message === before?.message) return;
    const { status, reason, message } = condition;
    if (status === "False") this.#env.log.warn("a Service is not ready", { service: key, reason, message });
    const about = { apiVersion: "v1", kind: "Service", namespace, name, uid };
    const send = () => postEvent(this.#env, this.#api, about, condition);
    this.#queue.set(key, send, "last");
  }
}
