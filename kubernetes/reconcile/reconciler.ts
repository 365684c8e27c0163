/**
 * The work of the active replica. It reconciles *groups*: one Service, or the Services of a namespace with one sharing
 * key. A change in the cluster marks its group, and the next pass handles all marked groups, so a burst needs few
 * requests. The site is listed periodically, to undo changes by others and to retry what was refused.
 *
 * (R1) No pass runs before the cluster and the site have been read completely. Unread objects would look deleted.
 * (R2) After a failed pass the site is read again, because a write may have succeeded without a reply.
 * (R3) Every pass includes all groups whose status has an address without a Vip, so that no other group gets it.
 */
import type { ObjectClient } from "../../lib/client/index.js";
import { isEqual } from "../../lib/core/equal.js";
import { type KubernetesApi, messageOf } from "../api/api.js";
import { runAll } from "../api/reflector.js";
import { EarlyAddresses } from "../egress/early-addresses.js";
import { EGRESS_GROUP, Memberships } from "../egress/memberships.js";
import { MissingPods } from "../egress/missing-pods.js";
import { followBypass } from "../egress/netfilter-bypass.js";
import { type PlanInput, planEgress } from "../egress/plan.js";
import { EgressStatusWriter } from "../egress/status-writer.js";
import { type EgressSettings, EgressView } from "../egress/view.js";
import { backOff, type ControllerEnv, pause, persist } from "../pause.js";
import { followInstallation, NO_PROBLEMS } from "../pods/installation-problems.js";
import { Namespace } from "../pods/namespace.js";
import type { AddressPools } from "../translate/address-pools.js";
import { type BackendKind, chooseBackends } from "../translate/backends.js";
import type { Owner, ShortNames } from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import { conditionOf, conditionType, hasDetail, type Report } from "../translate/status.js";
import { ClusterView } from "./cluster-view.js";
import { NodeHealthCheck } from "./node-health-check.js";
import { reconcile } from "./pass.js";
import type { PassInput } from "./plan.js";
import { PoolStatuses } from "./pool-statuses.js";
import { ReadinessGates } from "./readiness-gates.js";
import { RestingAddresses } from "./resting-addresses.js";
import { ShortPools } from "./short-pools.js";
import { SiteView } from "./site-view.js";
import { StatusWriter } from "./status-writer.js";

export interface ReconcilerOptions extends EgressSettings {
  readonly api: KubernetesApi;
  readonly client: ObjectClient;
  readonly owner: Owner;
  readonly backends: BackendKind;
  readonly nodeHealthPort: number | null;
  readonly useExcludedNodes: boolean;
  readonly findPods: boolean;
  /** True if the controller runs in the Helm chart, whose pods are in `namespace`. */
  readonly inChart: boolean;
}

export interface ReconcilerStatus {
  /** Number of Services by the reason of their condition. */
  readonly services: ReadonlyMap<string, number>;
  readonly waitingGroups: number;
  readonly waitingStatuses: number;
  readonly waitingGates: number;
  readonly passes: number;
  readonly failedPasses: number;
  /** Reason why the reconciler cannot work; null: it can. */
  readonly problem: string | null;
}

/** Maximum number of marked groups per pass. It bounds memory, and the delay of the first Services of a burst. */
const PASS_GROUPS_MAX = 500;
/** Time in ms between two listings of the site. A new refusal resets it to `minMs`, and it then doubles. */
const RESYNC = { minMs: 1_000, maxMs: 30_000 };

const PODS_UNKNOWN: Problem = {
  reason: "PodsNotFound",
  message: "the pods leave with the address of their node; upgrade the chart with --set findPods=true",
};

export class Reconciler {
  readonly #env: ControllerEnv;
  readonly #signal: AbortSignal;
  readonly #input: PassInput;
  readonly #conditionType: string;
  readonly #statuses: StatusWriter;
  readonly #resting: RestingAddresses;
  readonly #gates: ReadinessGates;
  readonly #egress: PlanInput;
  readonly #egressStatuses: EgressStatusWriter;
  /** Loops that run beside the passes. */
  readonly #backgroundLoops: readonly (() => Promise<void>)[];
  readonly #marked = new Set<string>();
  readonly #unsettled = new Set<string>();
  /** Ends the wait for marked groups. */
  #wake: (() => void) | null = null;
  #resyncMs = RESYNC.maxMs;
  #problem: string | null = "the cluster has not been read yet";
  #addressPools: AddressPools | null = null;
  #installation = NO_PROBLEMS;
  #passes = 0;
  #failedPasses = 0;

  constructor(env: ControllerEnv, options: ReconcilerOptions, signal: AbortSignal) {
    const { api, client, defaultClass: isDefaultClass, backends, nodeHealthPort } = options;
    const shortPools = new ShortPools();
    const shortNames: ShortNames = {
      keepsPool: (short, name, namespace) => shortPools.claim(short, name, namespace),
      groupOf: (short, namespace) => cluster.groupWithShortName(short, namespace),
    };
    const owner = { ...options.owner, shortNames };
    this.#env = env;
    this.#signal = signal;
    const cluster: ClusterView = new ClusterView(env, api, {
      owner,
      isDefaultClass,
      usesExcludedNodes: options.useExcludedNodes,
      findsPods: options.findPods,
      // A refusal's message may differ each time, so the controller's own status write must not trigger a retry.
      changed: (group, cause) => this.#mark(cause === "status" && this.#unsettled.has(group) ? [] : [group]),
      left: (address) => {
        this.#mark([site.vipAt(address)?.group ?? []].flat());
        // Retry soon: a refused Service may be waiting for the address.
        if (this.#unsettled.size > 0) this.#resyncMs = RESYNC.minMs;
      },
    });
    const namespace = new Namespace(api, options.namespace);
    const resting = (this.#resting = new RestingAddresses(env, namespace, owner.loadBalancerClass, signal));
    const site = new SiteView(client, owner, { shortPools, resting }, env.log, signal);
    const nodeHealthCheck = new NodeHealthCheck(env, nodeHealthPort);
    const poolStatuses = new PoolStatuses(env, client, owner, nodeHealthCheck, (group) =>
      this.#mark(group === null ? cluster.groups : [group]),
    );
    const view: EgressView = new EgressView(env, api, options, () => this.#mark(memberships.outdate()));
    const pods = new EarlyAddresses(env, view, cluster.pods);
    const memberships = new Memberships(owner, view, pods, (group) => this.#mark([group]));
    const missing = new MissingPods(env, owner, view, poolStatuses);
    let bypass: Problem | null = null;
    const ofAllRules = (): Problem | null => (options.findPods ? bypass : PODS_UNKNOWN);
    const problemOf = (key: string) =>
      (ofAllRules() && view.policy.rules.some((rule) => rule.key === key) ? ofAllRules() : null) ??
      memberships.networkProblemOf(key) ??
      missing.problemOf(key);
    this.#egress = { owner, view, memberships, site, problemOf };
    this.#egressStatuses = new EgressStatusWriter(env, api, view);
    this.#backgroundLoops = [
      () => poolStatuses.run(signal),
      () =>
        followBypass(env, api, signal, (problem) => {
          bypass = problem;
          this.#mark(memberships.outdate());
        }),
      async () => {
        const listSoon = (): void => void (this.#resyncMs = RESYNC.minMs);
        await persist(env, signal, "cannot watch the Vips", () => site.watchNetworks(listSoon));
      },
      () => pods.run(client, owner.tenant, signal),
      () => missing.run(signal, (key) => this.#mark([memberships.groupOf(key)])),
      () => this.#egressStatuses.run(signal),
      async () => {
        if (!options.inChart) return;
        await followInstallation(env, namespace, signal, (problems) => {
          this.#installation = problems;
          this.#mark(cluster.groups);
        });
      },
    ];
    this.#input = {
      owner,
      cluster,
      site,
      poolStatuses,
      nodeHealthCheck,
      choiceOf: (service) => chooseBackends(cluster, service, backends),
      outboundOf: (keys, family) => memberships.outboundOf(keys, family),
      releasedBy: (name) => resting.releasedBy(name),
      egressProblemOf: problemOf,
    };
    this.#gates = new ReadinessGates(env, api, this.#input, signal);
    this.#conditionType = conditionType(owner.loadBalancerClass);
    this.#statuses = new StatusWriter(env, api, this.#conditionType, signal);
  }

  /** Resolves when the signal has ended all work. */
  async run(): Promise<void> {
    this.#signal.addEventListener("abort", () => this.#wake?.(), { once: true });
    let working: Promise<unknown> = Promise.resolve();
    await this.#resting.load();
    await runAll([this.#input.cluster, this.#egress.view], this.#signal, () => {
      this.#gates.start();
      const loops = [this.#runPasses(), this.#runResyncs(), ...this.#backgroundLoops.map((run) => run())];
      working = Promise.all(loops); // (R1)
    });
    await working;
  }

  status(): ReconcilerStatus {
    const services = new Map<string, number>();
    for (const service of this.#input.cluster.services) {
      const reason = conditionOf(service, this.#conditionType)?.reason ?? "Pending";
      services.set(reason, (services.get(reason) ?? 0) + 1);
    }
    return {
      services,
      waitingGroups: this.#marked.size,
      waitingStatuses: this.#statuses.waiting,
      waitingGates: this.#gates.waiting,
      passes: this.#passes,
      failedPasses: this.#failedPasses,
      problem: this.#problem,
    };
  }

  #mark(groups: Iterable<string>): void {
    for (const group of groups) this.#marked.add(group);
    if (this.#marked.size > 0) this.#wake?.();
  }

  async #runPasses(): Promise<void> {
    let knowsSite = false;
    for (let failures = 0; !this.#signal.aborted;) {
      let groups: readonly string[] = [];
      try {
        if (!knowsSite) this.#mark(await this.#input.site.refresh());
        const pools = await this.#input.site.addressPools();
        if (!isEqual(pools, this.#addressPools)) this.#mark([...this.#input.cluster.groups, EGRESS_GROUP]);
        this.#addressPools = pools;
        groups = this.#nextGroups();
        for (const group of groups) this.#marked.delete(group);
        await this.#pass(groups, pools);
        [knowsSite, failures, this.#problem] = [true, 0, null];
      } catch (caught) {
        if (this.#signal.aborted) return;
        knowsSite = false; // (R2)
        this.#mark(groups);
        this.#failed(messageOf(caught), ++failures);
        await backOff(this.#env, failures, this.#signal);
        continue;
      }
      if (this.#marked.size === 0 && !this.#signal.aborted) await new Promise<void>((wake) => (this.#wake = wake));
    }
  }

  #nextGroups(): readonly string[] {
    const { cluster, site } = this.#input;
    const addressesOf = (group: string): readonly string[] =>
      group === EGRESS_GROUP
        ? this.#egress.view.addresses.flatMap(({ status }) => status.addresses)
        : cluster.servicesOf(group).flatMap(({ ingress }) => ingress.flatMap(({ ip }) => ip ?? []));
    const lacksVip = (group: string): boolean => addressesOf(group).some((ip) => site.vipAt(ip) === undefined);
    const reclaiming = [...this.#marked, ...this.#unsettled].filter(lacksVip); // (R3)
    return cluster.withPeers([...reclaiming, ...[...this.#marked].slice(0, PASS_GROUPS_MAX)], site);
  }

  async #pass(groups: readonly string[], pools: AddressPools): Promise<void> {
    const ofServices = groups.filter((group) => group !== EGRESS_GROUP);
    const hasEgress = ofServices.length < groups.length && this.#egress.view.knowsAddresses; // (R1)
    const egress = hasEgress ? planEgress(this.#egress, pools) : null;
    const result = await reconcile(this.#input, ofServices, pools, egress?.claims ?? []);
    for (const [group, { reports, isSettled }] of result.groups) {
      for (const [service, report] of reports) this.#write(service, report);
      this.#settle(group, isSettled);
      // Changes of conditions, labels or finalizers do not mark an unsettled group. If one came during this pass, the
      // status patch will conflict, and no resync retries a settled group.
      if (isSettled && reports.some(([one]) => this.#input.cluster.service(one.key) !== one)) this.#mark([group]);
    }
    if (egress !== null) {
      const { reports, isSettled } = egress.result(result.allocationOf);
      this.#egressStatuses.report(reports);
      this.#settle(EGRESS_GROUP, isSettled);
    }
    this.#gates.review(ofServices);
    this.#passes++;
  }

  /** Writes a Service's status, and appends the installation's problems: refused chart addresses only if not ready. */
  #write(service: Service, { condition, ...report }: Report): void {
    const { pods, addresses } = this.#installation;
    const ofAddresses = condition?.status === "False" && addresses !== null ? [addresses] : [];
    const message = [condition?.message, ...ofAddresses, ...pods].join("; ");
    this.#statuses.write(service, { ...report, condition: condition && { ...condition, message } });
  }

  #settle(group: string, isSettled: boolean): void {
    if (!isSettled && !this.#unsettled.has(group)) this.#resyncMs = RESYNC.minMs;
    if (isSettled) this.#unsettled.delete(group);
    else this.#unsettled.add(group);
  }

  /** Reports a failed pass in the status of new Services. Existing ones keep theirs, because their traffic goes on. */
  #failed(error: string, failures: number): void {
    const { cluster } = this.#input;
    this.#failedPasses++;
    this.#problem = error;
    this.#env.log.warn("cannot change the site", { error });
    if (failures === 1) return; // an election is no reason to write to thousands of Services
    this.#egressStatuses.failed({ reason: "SiteError", message: error });
    for (const service of [...this.#marked].flatMap((group) => cluster.servicesOf(group))) {
      const said = conditionOf(service, this.#conditionType);
      const lacksCause =
        said?.reason === "SiteError" && !this.#installation.pods.every((one) => said.message.includes(one));
      if (!cluster.serves(service) || (said !== null && said.reason !== "Uninstalled" && !lacksCause)) continue;
      const condition = { status: "False", reason: "SiteError", message: error } as const;
      const isGuest = hasDetail(service, this.#input.owner.loadBalancerClass, "SharingKeyChanged");
      this.#write(service, { ingress: service.ingress, condition, details: isGuest ? ["SharingKeyChanged"] : [] });
    }
  }

  async #runResyncs(): Promise<void> {
    for (let waitedMs = 0; !this.#signal.aborted;) {
      await pause(this.#env.clock, RESYNC.minMs, this.#signal);
      waitedMs += RESYNC.minMs;
      if (waitedMs < this.#resyncMs || this.#signal.aborted) continue;
      waitedMs = 0;
      this.#resyncMs = this.#unsettled.size === 0 ? RESYNC.maxMs : Math.min(RESYNC.maxMs, 2 * this.#resyncMs);
      this.#statuses.prune((key) => this.#input.cluster.service(key) !== null);
      await this.#input.poolStatuses.refresh().catch(() => undefined);
      const changed = await this.#input.site.refresh().catch(() => []);
      this.#mark([...changed, ...this.#unsettled]);
      this.#wake?.(); // even an empty pass deletes unused objects, and detects unreachable Managers
    }
  }
}
