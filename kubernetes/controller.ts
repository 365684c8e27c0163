/**
 * The controller for Services of the type LoadBalancer, and for EgressAddresses. Only the replica with the Lease is
 * active. It is not on the path of packets: without an active replica, the site serves its last configuration.
 *
 *     API server --> reconcile/cluster-view --> translate/ --> reconcile/site-view --> Managers
 *         ^                                                            |
 *         +------------------ reconcile/status-writer <----------------+
 */
import { setMaxListeners } from "node:events";
import type { ObjectClient } from "../lib/client/index.js";
import type { Check } from "../lib/runtime/ops-http.js";
import type { KubernetesApi } from "./api/api.js";
import { Election } from "./api/lease.js";
import type { Resource } from "./api/reflector.js";
import { type ControllerEnv, persist } from "./pause.js";
import { Reconciler, type ReconcilerStatus } from "./reconcile/reconciler.js";
import { removeStartupTaints } from "./reconcile/startup-taints.js";
import type { ControllerSettings } from "./settings.js";

export interface ControllerOptions extends Pick<
  ControllerSettings,
  | "tenant"
  | "cluster"
  | "loadBalancerClass"
  | "defaultClass"
  | "backends"
  | "podNetworks"
  | "internalNetworks"
  | "nodeHealthPort"
  | "useExcludedNodes"
  | "findPods"
  | "inChart"
  | "leaseNamespace"
  | "startupTaint"
> {
  readonly api: KubernetesApi;
  readonly client: ObjectClient;
  /** Name of this replica in the Lease. */
  readonly holder: string;
}

export class Controller {
  readonly #env: ControllerEnv;
  readonly #options: ControllerOptions;
  readonly #election: Election;
  readonly #end = new AbortController();
  #running: Promise<void> | null = null;
  #reconciler: Reconciler | null = null;

  constructor(env: ControllerEnv, options: ControllerOptions) {
    const { api, holder, leaseNamespace: namespace, loadBalancerClass } = options;
    this.#env = env;
    this.#options = options;
    this.#election = new Election(env, api, { namespace, name: loadBalancerClass.replace("/", "."), holder });
  }

  start(): Promise<void> {
    this.#running ??= this.#election.run(this.#end.signal, (signal) => this.#work(signal));
    return Promise.resolve();
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await this.#running;
  }

  /** Null while this replica stands by. */
  status(): ReconcilerStatus | null {
    return this.#reconciler?.status() ?? null;
  }

  readiness(): readonly Check[] {
    const check = (name: string, reason: string | null): Check =>
      reason === null ? { name, ok: true } : { name, ok: false, reason };
    const status = this.status();
    const work =
      status?.problem ?? (this.#election.isHolder && status === null ? "the cluster is not known yet" : null);
    return [check("lease", this.#election.problem), check("reconciling", work)];
  }

  async #work(signal: AbortSignal): Promise<void> {
    const { api, tenant, loadBalancerClass, leaseNamespace: namespace, startupTaint } = this.#options;
    setMaxListeners(0, signal); // every watch and every writer that pauses listens to it
    const cluster = this.#options.cluster ?? (await this.#clusterIdentity(signal));
    if (cluster === null) return;
    const owner = { tenant, cluster, loadBalancerClass };
    this.#reconciler = new Reconciler(this.#env, { ...this.#options, owner, namespace }, signal);
    const untainting = startupTaint ? [removeStartupTaints(this.#env, api, namespace, signal)] : [];
    await Promise.all([this.#reconciler.run(), ...untainting]);
    this.#reconciler = null;
  }

  /** Returns the UID of the namespace kube-system, which lives as long as its cluster. Null if the signal aborts. */
  #clusterIdentity(signal: AbortSignal): Promise<string | null> {
    return persist(this.#env, signal, "cannot read the identity of the cluster", async () => {
      const namespace = (await this.#options.api.request("GET", "/api/v1/namespaces/kube-system")) as Resource;
      return namespace.metadata.uid;
    });
  }
}
