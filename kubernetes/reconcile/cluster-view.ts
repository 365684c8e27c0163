/** The cluster as the controller knows it: its Services by group, their endpoints, and the nodes. */
import type { AddressFamily } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import type { KubernetesApi } from "../api/api.js";
import { Reflector } from "../api/reflector.js";
import type { ControllerEnv } from "../pause.js";
import type { Cluster } from "../translate/node-backends.js";
import { groupOf, type Owner } from "../translate/owner.js";
import type { Endpoint, Node, RawNode, RawService, RawSlice, Service, Slice } from "../translate/resources.js";
import { readNode, readService, readSlice, SERVICE_NAME } from "../translate/resources.js";
import { conditionOf, conditionType } from "../translate/status.js";
import { MultiIndex } from "./multi-index.js";

export interface ViewOptions {
  readonly owner: Owner;
  readonly isDefaultClass: boolean;
  /** Called with each group whose objects or status may have to change. */
  readonly changed: (group: string, cause?: "status") => void;
}

const withoutStatus = (service: Service | null): Service | null =>
  service && { ...service, resourceVersion: "", finalizers: [], ingress: [], conditions: [] };

export class ClusterView implements Cluster {
  readonly #options: ViewOptions;
  /** Services to serve, and those that still have the controller's condition. */
  readonly #services: Reflector<RawService, Service>;
  readonly #slices: Reflector<RawSlice, Slice>;
  readonly #nodes: Reflector<RawNode, Node>;
  readonly #servicesByGroup = new MultiIndex<Service>();
  readonly #slicesByService = new MultiIndex<Slice>();

  constructor(env: ControllerEnv, api: KubernetesApi, options: ViewOptions) {
    this.#options = options;
    const { owner, changed } = options;
    const type = conditionType(owner.loadBalancerClass);
    this.#services = new Reflector(env, api, {
      path: "/api/v1/services",
      read: (raw: RawService) => {
        const service = readService(raw);
        return this.serves(service) || conditionOf(service, type) !== null ? service : null;
      },
      changed: (before, after) => {
        const cause = isEqual(withoutStatus(before), withoutStatus(after)) ? "status" : undefined;
        for (const group of this.#servicesByGroup.replace(before, after, (service) => groupOf(owner, service)))
          changed(group, cause);
      },
    });
    this.#slices = new Reflector(env, api, {
      path: "/apis/discovery.k8s.io/v1/endpointslices",
      selectors: { labelSelector: `${SERVICE_NAME},!service.kubernetes.io/headless` },
      read: readSlice,
      changed: (before, after) => {
        for (const key of this.#slicesByService.replace(before, after, ({ service }) => service)) {
          const service = this.service(key);
          if (service !== null) changed(groupOf(owner, service));
        }
      },
    });
    this.#nodes = new Reflector(env, api, {
      path: "/api/v1/nodes",
      read: readNode,
      changed: () => {
        for (const group of this.#servicesByGroup.keys()) changed(group);
      },
    });
  }

  /** Follows the cluster until the signal ends it. Calls `complete` as soon as it has all three kinds. */
  async run(signal: AbortSignal, complete: () => void): Promise<void> {
    const reflectors = [this.#services, this.#slices, this.#nodes];
    const missing = new Set(reflectors);
    const listed = (reflector: (typeof reflectors)[number]): void => {
      if (missing.delete(reflector) && missing.size === 0) complete();
    };
    await Promise.all(reflectors.map((reflector) => reflector.run(signal, () => listed(reflector))));
  }

  serves({ wantsLoadBalancer, loadBalancerClass }: Service): boolean {
    const { owner, isDefaultClass } = this.#options;
    if (!wantsLoadBalancer) return false;
    return loadBalancerClass === null ? isDefaultClass : loadBalancerClass === owner.loadBalancerClass;
  }

  get services(): Iterable<Service> {
    return this.#services.items.values();
  }

  get nodes(): ReadonlyMap<string, Node> {
    return this.#nodes.items;
  }

  service(key: string): Service | null {
    return this.#services.items.get(key) ?? null;
  }

  servicesOf(group: string): readonly Service[] {
    return this.#servicesByGroup.get(group);
  }

  endpointsOf({ key }: Service, family: AddressFamily): readonly Endpoint[] {
    return this.#slicesByService.get(key).flatMap((slice) => (slice.family === family ? slice.endpoints : []));
  }
}
