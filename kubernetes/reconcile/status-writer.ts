/** Writes the status of Services, and an Event for each change of their condition. Events wait until no status does. */
import { isEqual } from "../../lib/core/equal.js";
import type { KubernetesApi } from "../api/api.js";
import { postEvent } from "../api/events.js";
import { WriteQueue } from "../api/write-queue.js";
import { type ControllerEnv, timestampOf } from "../pause.js";
import { type Service, unknownText } from "../translate/resources.js";
import { conditionOf, patchOf, type Report } from "../translate/status.js";

export class StatusWriter {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #conditionType: string;
  readonly #queue: WriteQueue;
  /** Last report about each version of a Service. Sent twice, it would conflict with itself. */
  readonly #reports = new WeakMap<Service, Report>();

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
   * `report` is about this version of the Service. The server refuses it if there is a newer one, which then causes
   * another pass.
   */
  write(service: Service, report: Report): void {
    if (isEqual(this.#reports.get(service), report)) return;
    this.#reports.set(service, report);
    const now = timestampOf(this.#env.clock);
    const patch = patchOf(service, report, this.#conditionType, now);
    const path = `/api/v1/namespaces/${service.namespace}/services/${service.name}/status`;
    this.#queue.set(
      service.key,
      patch && (() => this.#api.request("PATCH", path, patch).then(() => this.#tell(service, report))),
    );
  }

  /** Writes one Event about annotations that have no effect. */
  warnOfAnnotations({ key, namespace, name, uid, unknownAnnotations }: Service): void {
    const about = { apiVersion: "v1", kind: "Service", namespace, name, uid };
    const message = unknownAnnotations.map(unknownText).join("\n");
    const send = () =>
      postEvent(this.#env, this.#api, about, { status: "False", reason: "UnknownAnnotation", message });
    this.#queue.set(`${key} annotations`, send, "last");
  }

  #tell(service: Service, { condition }: Report): void {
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
