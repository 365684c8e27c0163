/**
 * Writes the status of EgressAddresses, and an Event for each change of their condition. Every node watches these
 * resources, so the latest reports are written once per `ROUND_MS`, and not for each change of a pod.
 */
import { isEqual } from "../../lib/core/equal.js";
import { CONFLICT, hasStatus, type KubernetesApi, messageOf, NOT_FOUND, retryAfterMsOf } from "../api/api.js";
import { postEvent } from "../api/events.js";
import { type ControllerEnv, pause, timestampOf } from "../pause.js";
import type { Problem } from "../translate/placement.js";
import { API_VERSION, EGRESS_ADDRESSES, type EgressAddress, type EgressStatus, KIND } from "./resources.js";
import type { EgressView } from "./view.js";

export interface EgressReport {
  /** Generation of the spec that the report describes. */
  readonly generation: number;
  readonly addresses: readonly string[];
  readonly pods: number;
  readonly problem: Problem | null;
}

/** Finalizer that release 0.3.0 added. It is removed, because after an uninstall it would block the deletion. */
const FINALIZER = "ananta.dev/cleanup";
const ROUND_MS = 500;

export class EgressStatusWriter {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #view: EgressView;
  #reports: ReadonlyMap<string, EgressReport> = new Map();
  #failure: Problem | null = null;

  constructor(env: ControllerEnv, api: KubernetesApi, view: EgressView) {
    this.#env = env;
    this.#api = api;
    this.#view = view;
  }

  /** Stores the reports of all EgressAddresses, by UID, for the next round. */
  report(reports: ReadonlyMap<string, EgressReport>): void {
    this.#reports = reports;
    this.#failure = null;
  }

  /** Reports a failed pass in EgressAddresses without a status. Others keep their status, as their traffic goes on. */
  failed(problem: Problem): void {
    this.#failure = problem;
  }

  async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      for (const address of this.#view.addresses) {
        if (signal.aborted) return;
        await this.#write(address).catch(async (caught: unknown) => {
          if (hasStatus(caught, CONFLICT, NOT_FOUND)) return; // the next round has the newer version
          const fields = { resource: address.spec.name, error: messageOf(caught) };
          this.#env.log.warn("cannot write the status of an EgressAddress", fields);
          await pause(this.#env.clock, retryAfterMsOf(caught), signal);
        });
      }
      await pause(this.#env.clock, ROUND_MS, signal);
    }
  }

  async #write(address: EgressAddress): Promise<void> {
    const { uid, spec, finalizers } = address;
    const path = `${EGRESS_ADDRESSES}/${spec.name}`;
    const report = this.#reports.get(uid);
    let { resourceVersion } = address;
    if (finalizers.includes(FINALIZER)) {
      const all = finalizers.filter((name) => name !== FINALIZER);
      const answer = await this.#api.request("PATCH", path, { metadata: { resourceVersion, finalizers: all } });
      ({ resourceVersion } = (answer as { metadata: { resourceVersion: string } }).metadata);
    }
    const status = spec.isDeleting ? null : this.#statusOf(address, report);
    if (status === null || isEqual(status, address.status)) return;
    await this.#api.request("PATCH", `${path}/status`, { metadata: { resourceVersion }, status });
    const [before, after] = [address.status.conditions[0], status.conditions[0]];
    if (after === undefined || after.message === before?.message) return;
    const { reason, message } = after;
    if (after.status === "False")
      this.#env.log.warn("an EgressAddress is not ready", { resource: spec.name, reason, message });
    await postEvent(this.#env, this.#api, { apiVersion: API_VERSION, kind: KIND, name: spec.name, uid }, after);
  }

  /** Returns null if the status should stay as it is. */
  #statusOf({ spec, status }: EgressAddress, report: EgressReport | undefined): EgressStatus | null {
    const [before] = status.conditions;
    if (report === undefined && (before !== undefined || this.#failure === null)) return null;
    const { addresses = [], pods = 0, generation = spec.generation } = report ?? {};
    const problem = report === undefined ? this.#failure : report.problem;
    const who = pods === 0 ? "no pod is selected yet; pods will" : "the selected pods";
    const message = `${who} leave with ${addresses.join(" and ")}`;
    const state = problem
      ? { status: "False", reason: problem.reason, message: problem.message }
      : { status: "True", reason: "InForce", message };
    const lastTransitionTime =
      before?.status === state.status ? before.lastTransitionTime : timestampOf(this.#env.clock);
    const condition = { type: "Ready", ...state, observedGeneration: generation, lastTransitionTime };
    return { addresses, pods, conditions: [condition] };
  }
}
