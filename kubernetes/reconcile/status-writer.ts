/** Writes the status of Services, and an Event for each change of their condition. Events wait until no status does. */
import { type KubernetesApi, messageOf } from "../api/api.js";
import { WriteQueue } from "../api/write-queue.js";
import { type ControllerEnv, timestampOf } from "../pause.js";
import type { Service } from "../translate/resources.js";
import { conditionOf, patchOf, type Report } from "../translate/status.js";

/** Longest message of an Event that the API server is sure to take. */
const MESSAGE_MAX = 1_024;

export class StatusWriter {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #conditionType: string;
  readonly #queue: WriteQueue;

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
    const now = timestampOf(this.#env.clock);
    const patch = patchOf(service, report, this.#conditionType, now);
    const path = `/api/v1/namespaces/${service.namespace}/services/${service.name}/status`;
    this.#queue.set(
      service.key,
      patch && (() => this.#api.request("PATCH", path, patch).then(() => this.#tell(service, report, now))),
    );
  }

  #tell(service: Service, { condition }: Report, now: string): void {
    const { key, namespace, name, uid } = service;
    const before = conditionOf(service, this.#conditionType);
    if (condition === null || condition.message === before?.message) return;
    const { status, reason, message } = condition;
    if (status === "False") this.#env.log.warn("a Service is not ready", { service: key, reason, message });
    const event = {
      metadata: { generateName: `${name}-` },
      involvedObject: { apiVersion: "v1", kind: "Service", namespace, name, uid },
      type: status === "True" ? "Normal" : "Warning",
      reason,
      message: message.slice(0, MESSAGE_MAX),
      source: { component: "ananta-kubernetes" },
      firstTimestamp: now,
      lastTimestamp: now,
      count: 1,
    };
    // An Event is not worth a second try: the condition says the same.
    const send = () =>
      this.#api.request("POST", `/api/v1/namespaces/${namespace}/events`, event).catch((caught: unknown) => {
        this.#env.log.warn("cannot write an Event", { service: key, error: messageOf(caught) });
      });
    this.#queue.set(key, send, "last");
  }
}
