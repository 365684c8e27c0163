/**
 * Writes the status of Services, and an Event for each change of their condition. It works beside the passes, so that
 * a slow API server delays no change of the site. Each queue has at most one entry for each Service: the newest.
 */
import { CONFLICT, hasStatus, type KubernetesApi, messageOf, NOT_FOUND } from "../api/api.js";
import { backOff, type ControllerEnv } from "../pause.js";
import type { Service } from "../translate/resources.js";
import { conditionOf, patchOf, type Report } from "../translate/status.js";

/** Requests at a time. */
const WRITERS_MAX = 8;
/** Longest message of an Event that the API server is sure to take. */
const MESSAGE_MAX = 1_024;

export class StatusWriter {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #conditionType: string;
  readonly #signal: AbortSignal;
  readonly #patches = new Map<string, () => Promise<void>>();
  /** Events wait until no patch does. */
  readonly #events = new Map<string, () => Promise<void>>();
  #writers = 0;

  constructor(env: ControllerEnv, api: KubernetesApi, conditionType: string, signal: AbortSignal) {
    this.#env = env;
    this.#api = api;
    this.#conditionType = conditionType;
    this.#signal = signal;
  }

  get waiting(): number {
    return this.#patches.size + this.#events.size;
  }

  /**
   * `report` is about this version of the Service. The server refuses it if there is a newer one, which then causes
   * another pass.
   */
  write(service: Service, report: Report): void {
    const now = new Date(this.#env.clock.wallMs()).toISOString().replace(/\.\d+Z$/, "Z");
    const patch = patchOf(service, report, this.#conditionType, now);
    this.#patches.delete(service.key);
    if (patch === null) return;
    this.#patches.set(service.key, async () => {
      await this.#api.request(
        "PATCH",
        `/api/v1/namespaces/${service.namespace}/services/${service.name}/status`,
        patch,
      );
      this.#tell(service, report, now);
    });
    if (this.#writers < WRITERS_MAX) void this.#work();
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
    this.#events.set(key, async () => {
      await this.#api.request("POST", `/api/v1/namespaces/${namespace}/events`, event).catch((caught: unknown) => {
        this.#env.log.warn("cannot write an Event", { service: key, error: messageOf(caught) });
      });
    });
  }

  async #work(): Promise<void> {
    this.#writers++;
    for (let failures = 0; !this.#signal.aborted;) {
      const queue = this.#patches.size > 0 ? this.#patches : this.#events;
      const [next] = queue;
      if (next === undefined) break;
      const [key, send] = next;
      queue.delete(key);
      try {
        await send();
        failures = 0;
      } catch (caught) {
        if (hasStatus(caught, CONFLICT, NOT_FOUND)) continue;
        this.#env.log.warn("cannot write the status of a Service", { service: key, error: messageOf(caught) });
        if (!queue.has(key)) queue.set(key, send);
        await backOff(this.#env, ++failures, this.#signal);
      }
    }
    this.#writers--;
  }
}
