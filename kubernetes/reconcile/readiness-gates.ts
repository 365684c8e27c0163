/**
 * Opens the readiness gate of a pod when the MUXes send to it for every Service that has its pods as DIPs. A rollout
 * thus ends no old pod before a new one gets traffic. A gate that is open stays open.
 *
 * (G1) The Services of a pod are found by their selectors, because its EndpointSlices may come later.
 * (G2) No gate waits for a Service that cannot send to the pod: one with nodes as DIPs, whose kube-proxy wants a ready
 *      pod, or one whose address is not served. Without any Service, the gate opens when the pod is otherwise ready.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import type { KubernetesApi } from "../api/api.js";
import { keyOf } from "../api/reflector.js";
import { WriteQueue } from "../api/write-queue.js";
import { type ControllerEnv, timestampOf } from "../pause.js";
import { isSupported } from "../translate/frontend.js";
import { groupOf } from "../translate/owner.js";
import { memberOf, podPoolName } from "../translate/pod-backends.js";
import { gateType, type Pod } from "../translate/pod.js";
import type { Service } from "../translate/resources.js";
import { conditionOf, conditionType, isServedIn } from "../translate/status.js";
import type { PassInput } from "./plan.js";

/** For each family that gates wait for, the UIDs of a Service's pods to which all MUXes send traffic. */
type Admitted = readonly (readonly [AddressFamily, ReadonlySet<string>])[];

const waits = (pod: Pod | null): pod is Pod => pod?.gate?.isOpen === false && pod.gate.isOtherwiseReady;

export class ReadinessGates {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #input: PassInput;
  readonly #queue: WriteQueue;
  /** UIDs of the pods whose gate is closed, by the group of the first Service that they wait for. */
  readonly #held = new Map<string, Set<string>>();

  constructor(env: ControllerEnv, api: KubernetesApi, input: PassInput, signal: AbortSignal) {
    this.#env = env;
    this.#api = api;
    this.#input = input;
    this.#queue = new WriteQueue(env, "cannot open the readiness gate of a pod", signal);
  }

  /** Number of gates that are to be opened, and wait for the API server. */
  get waiting(): number {
    return this.#queue.length;
  }

  /** Call when the cluster has been read completely. With a Service missing, gates would open too early. */
  start(): void {
    const { pods } = this.#input.cluster;
    pods.subscribe((_, after) => this.#check([after]));
    this.#check(pods.pods.values());
  }

  /** Checks the gates again that wait for these groups. */
  review(groups: readonly string[]): void {
    const uids = new Set(groups.flatMap((group) => [...(this.#held.get(group) ?? [])]));
    for (const group of groups) this.#held.delete(group);
    this.#check([...uids].map((uid) => this.#input.cluster.pod(uid)));
  }

  #check(pods: Iterable<Pod | null>): void {
    const { owner, cluster } = this.#input;
    const known = new Map<Service, Admitted>();
    for (const pod of pods) {
      if (!waits(pod)) continue;
      const holder = cluster.servicesSelecting(pod).find((service) => {
        const admitted = known.getOrInsertComputed(service, () => this.#admittedBy(service));
        return admitted.some(([family, uids]) => pod.addresses[family] !== undefined && !uids.has(pod.uid));
      }); // (G1)
      if (holder === undefined) this.#open(pod);
      else {
        const group = groupOf(owner, holder);
        this.#held.set(group, (this.#held.get(group) ?? new Set<string>()).add(pod.uid));
      }
    }
  }

  #admittedBy(service: Service): Admitted {
    const { owner, cluster, poolStatuses, choiceOf } = this.#input;
    if (choiceOf(service).kind === "nodes") return []; // (G2)
    const isNew = conditionOf(service, conditionType(owner.loadBalancerClass)) === null;
    const families = service.families.filter((family) => isNew || isServedIn(service, family)); // (G2)
    return families.map((family) => {
      let endpoints = cluster.endpointsOf(service, family);
      for (const port of service.ports.filter(isSupported)) {
        const isInForce = poolStatuses.inForceIn(podPoolName(owner, service, family, port));
        endpoints = endpoints.filter((endpoint) => {
          const member = memberOf(cluster, endpoint, port);
          return member === null || isInForce(member); // a pod may lack a named port
        });
      }
      return [family, new Set(endpoints.flatMap(({ pod }) => pod ?? []))];
    });
  }

  #open({ namespace, name, uid }: Pod): void {
    const { owner, cluster } = this.#input;
    const type = gateType(owner.loadBalancerClass);
    const condition = { type, status: "True", lastTransitionTime: timestampOf(this.#env.clock) };
    // With the UID the server refuses the patch for a later pod of this name.
    const patch = { metadata: { uid }, status: { conditions: [condition] } };
    const path = `/api/v1/namespaces/${namespace}/pods/${name}/status`;
    this.#queue.set(keyOf({ namespace, name }), async () => {
      if (waits(cluster.pod(uid))) await this.#api.request("PATCH", path, patch, "strategic-merge");
    });
  }
}
