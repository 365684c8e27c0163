/** The controller's cache of the cluster: its Services by group, their endpoints, the pods and the nodes. */
import type { AddressFamily } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import type { KubernetesApi } from "../api/api.js";
import { Reflector, runAll } from "../api/reflector.js";
import { FAMILIES } from "../egress/policy.js";
import type { ControllerEnv } from "../pause.js";
import type { Cluster } from "../translate/backends.js";
import { groupOf, type Owner, shortGroupOf } from "../translate/owner.js";
import { formerAddress } from "../translate/placement.js";
import { gateType, type Pod, selects } from "../translate/pod.js";
import type { Endpoint, Node, RawNode, RawService, RawSlice, Service, Slice } from "../translate/resources.js";
import { isServed, readNode, readService, readSlice, SERVICE_NAME } from "../translate/resources.js";
import { keyOfSharing } from "../translate/sharing.js";
import { conditionOf, conditionType } from "../translate/status.js";
import { MultiIndex } from "./multi-index.js";
import { PodView } from "./pod-view.js";
import type { SiteView } from "./site-view.js";

export interface ViewOptions {
  readonly owner: Owner;
  readonly isDefaultClass: boolean;
  readonly usesExcludedNodes: boolean;
  readonly findsPods: boolean;
  /** Called with each group whose objects or status may have to change. */
  readonly changed: (group: string, cause?: "status") => void;
  /** Called with an address that a Service no longer has in its status. */
  readonly left: (address: string) => void;
}

/** Returns the Service without its status, except for the addresses: they affect the Services that share them. */
const withoutStatus = (service: Service | null): Service | null =>
  service && {
    ...service,
    resourceVersion: "",
    finalizers: [],
    ingress: service.ingress.map(({ ip = "" }) => ({ ip })),
    conditions: [],
  };

const ifSharing = (service: Service | null): Service | null => (service && keyOfSharing(service) ? service : null);

const labelKey = (namespace: string, label: readonly string[] = []): string => [namespace, ...label].join(" ");

/** The fields of a pod that affect its pool membership and that its endpoints lack, as a text to compare. */
const membershipOf = (pod: Pod | null): string | null =>
  pod !== null && (pod.gate?.isOtherwiseReady === true || pod.identity !== pod.uid)
    ? `${pod.identity} ${pod.gate?.isOtherwiseReady === true}`
    : null;

export class ClusterView implements Cluster {
  readonly pods: PodView;
  readonly #options: ViewOptions;
  /** Services to serve, and those that still have the controller's condition. */
  readonly #services: Reflector<RawService, Service>;
  readonly #slices: Reflector<RawSlice, Slice>;
  readonly #nodes: Reflector<RawNode, Node>;
  readonly #servicesByGroup = new MultiIndex<Service>();
  readonly #servicesByShortGroup = new MultiIndex<Service>();
  readonly #servicesBySharingKey = new MultiIndex<Service>();
  readonly #servicesByAddress = { ipv4: new MultiIndex<Service>(), ipv6: new MultiIndex<Service>() };
  /** Services by their namespace and the first label of their pod selector. */
  readonly #servicesByLabel = new MultiIndex<Service>();
  readonly #slicesByService = new MultiIndex<Slice>();
  /** Cached addresses of all nodes; null: a node has changed since. */
  #nodeAddresses: ReadonlySet<string> | null = null;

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
        this.#servicesByLabel.replace(before, after, ({ namespace, selector }) =>
          labelKey(namespace, Object.entries(selector ?? {})[0]),
        );
        this.#servicesByShortGroup.replace(before, after, (service) => shortGroupOf(owner, service));
        const cause = isEqual(withoutStatus(before), withoutStatus(after)) ? "status" : undefined;
        for (const group of this.#servicesByGroup.replace(before, after, (service) => groupOf(owner, service)))
          changed(group, cause);
        this.#servicesBySharingKey.replace(
          ifSharing(before),
          ifSharing(after),
          (service) => keyOfSharing(service) ?? "",
        );
        for (const family of FAMILIES) {
          const addressOf = (service: Service): string => formerAddress(service, family) ?? "";
          const ifAny = (service: Service | null) => (service && addressOf(service) ? service : null);
          this.#servicesByAddress[family].replace(ifAny(before), ifAny(after), addressOf);
          const former = before && addressOf(before);
          if (former && former !== (after && addressOf(after))) options.left(former);
        }
        // A pass includes all groups with the same sharing key, so marking one former peer is enough.
        const [peer] = before === null || cause === "status" ? [] : this.peersOf(before);
        if (peer !== undefined) changed(groupOf(owner, peer));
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
      read: (raw: RawNode) => readNode(raw, options.usesExcludedNodes),
      changed: () => {
        this.#nodeAddresses = null;
        for (const group of this.groups) changed(group);
      },
    });
    this.pods = new PodView(env, api, gateType(owner.loadBalancerClass));
    this.pods.subscribe((before, after) => {
      if (membershipOf(before) === membershipOf(after)) return;
      for (const pod of [before, after])
        for (const service of pod === null ? [] : this.servicesSelecting(pod)) changed(groupOf(owner, service));
    });
  }

  /** Watches the cluster until the signal aborts. Calls `complete` as soon as all kinds have been listed. */
  run(signal: AbortSignal, complete: () => void): Promise<void> {
    return runAll(
      [this.#services, this.#slices, this.#nodes, ...(this.findsPods ? [this.pods] : [])],
      signal,
      complete,
    );
  }

  get findsPods(): boolean {
    return this.#options.findsPods;
  }

  serves(service: Service): boolean {
    return isServed(service, this.#options.owner.loadBalancerClass, this.#options.isDefaultClass);
  }

  get services(): Iterable<Service> {
    return this.#services.items.values();
  }

  get groups(): Iterable<string> {
    return this.#servicesByGroup.keys();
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

  /** See `ShortNames.groupOf`. If several groups of the namespace have the short name, the oldest one is returned. */
  groupWithShortName(short: string, namespace: string | undefined): string | undefined {
    const own = this.#servicesByShortGroup.get(short).filter((service) => service.namespace === namespace);
    const [oldest] = own.sort((a, b) => (a.createdAt + a.key < b.createdAt + b.key ? -1 : 1));
    return oldest && groupOf(this.#options.owner, oldest);
  }

  /** Returns the Services of all namespaces that have the same sharing key as `service`, including itself. */
  peersOf(service: Service): readonly Service[] {
    const key = keyOfSharing(service);
    return key === null ? [] : this.#servicesBySharingKey.get(key);
  }

  /** Adds to `groups`, transitively, all groups with the same sharing key, or the same address in a status or Vip. */
  withPeers(groups: readonly string[], site: Pick<SiteView, "vipsOf" | "vipAt">): readonly string[] {
    const all = new Set(groups);
    const seen = new Set<readonly Service[]>();
    for (const group of all) {
      const services = this.servicesOf(group);
      const addresses = [
        ...services.flatMap((service) => FAMILIES.flatMap((family) => formerAddress(service, family) ?? [])),
        ...site.vipsOf(group).map(({ address }) => address),
      ];
      for (const vip of addresses.map((address) => site.vipAt(address))) if (vip?.namespace) all.add(vip.group);
      const claimants = addresses.flatMap((address) =>
        FAMILIES.map((one) => this.#servicesByAddress[one].get(address)),
      );
      for (const peers of [...services.map((service) => this.peersOf(service)), ...claimants]) {
        if (!seen.has(peers)) for (const peer of peers) all.add(groupOf(this.#options.owner, peer));
        seen.add(peers);
      }
    }
    return [...all];
  }

  /** Services that the controller serves, and whose selector the pod matches. */
  servicesSelecting(pod: Pod): readonly Service[] {
    return Object.entries(pod.labels)
      .flatMap((label) => this.#servicesByLabel.get(labelKey(pod.namespace, label)))
      .filter((service) => this.serves(service) && service.selector !== null && selects(service.selector, pod));
  }

  pod(uid: string): Pod | null {
    return this.pods.pods.get(uid) ?? null;
  }

  isNodeAddress(address: string): boolean {
    this.#nodeAddresses ??= new Set([...this.nodes.values()].flatMap(({ addresses }) => Object.values(addresses)));
    return this.#nodeAddresses.has(address);
  }

  endpointsOf({ key }: Service, family: AddressFamily): readonly Endpoint[] {
    return this.#slicesByService.get(key).flatMap((slice) => (slice.family === family ? slice.endpoints : []));
  }
}
