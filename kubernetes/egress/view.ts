/** The resources that the policy depends on. The controller and every node have their own copy. */
import { isEqual } from "../../lib/core/equal.js";
import type { Labels } from "../../lib/objects/label-selector.js";
import type { KubernetesApi } from "../api/api.js";
import { emptyIfMissing } from "../api/missing-kind.js";
import { Reflector, type Resource, runAll } from "../api/reflector.js";
import type { ControllerEnv } from "../pause.js";
import type { ControllerSettings } from "../settings.js";
import { isServed, type RawService, readService, type Service, wantsEgress } from "../translate/resources.js";
import { type EgressService, type Policy, type PolicyInput, policyOf } from "./policy.js";
import type { EgressAddress, NodeNetworks, RawEgressAddress, RawNodeNetworks } from "./resources.js";
import { EGRESS_ADDRESSES, readEgressAddress, readNodeNetworks } from "./resources.js";

/** The controller and the nodes must have equal values. */
export type EgressSettings = Pick<
  ControllerSettings,
  "loadBalancerClass" | "defaultClass" | "podNetworks" | "internalNetworks"
> &
  Pick<PolicyInput, "namespace">;

type ViewedService = EgressService & Pick<Service, "name" | "sharingKey">;

export class EgressView {
  readonly #settings: EgressSettings;
  readonly #addresses: Reflector<RawEgressAddress, EgressAddress>;
  readonly #services: Reflector<RawService, ViewedService>;
  readonly #namespaces: Reflector<Resource, Labels>;
  readonly #nodes: Reflector<RawNodeNetworks, NodeNetworks>;
  readonly #changed: () => void;
  #policy: Policy | null = null;
  #knowsAddresses = false;
  #forbidden = (): void => undefined;

  /** Calls `changed` when the policy or the spec of an EgressAddress may have changed. */
  constructor(env: ControllerEnv, api: KubernetesApi, settings: EgressSettings, changed: () => void) {
    this.#settings = settings;
    this.#changed = changed;
    const { loadBalancerClass, defaultClass } = settings;
    const outdate = (): void => {
      this.#policy = null;
      changed();
    };
    const ofAddresses = emptyIfMissing(env, api, () => this.#forbidden());
    this.#addresses = new Reflector(env, ofAddresses, {
      path: EGRESS_ADDRESSES,
      read: (raw: RawEgressAddress) => readEgressAddress(raw, loadBalancerClass),
      changed: (before, after) => {
        if (before?.uid !== after?.uid || !isEqual(before?.spec, after?.spec)) outdate();
      },
    });
    this.#services = new Reflector(env, api, {
      path: "/api/v1/services",
      read: (raw: RawService) => {
        const service = readService(raw);
        if (!wantsEgress(service) || !isServed(service, loadBalancerClass, defaultClass)) return null;
        const { key, namespace, name, createdAt, families, selector, sharingKey } = service;
        return { key, namespace, name, createdAt, families, selector, sharingKey };
      },
      changed: outdate,
    });
    this.#namespaces = new Reflector(env, api, {
      path: "/api/v1/namespaces",
      read: ({ metadata }: Resource) => metadata.labels ?? {},
      changed: outdate,
    });
    this.#nodes = new Reflector(env, api, { path: "/api/v1/nodes", read: readNodeNetworks, changed: outdate });
  }

  /** Watches the cluster until the signal aborts. Calls `complete` as soon as all permitted kinds have been listed. */
  run(signal: AbortSignal, complete: () => void): Promise<void> {
    const run = (_: AbortSignal, listed: () => void): Promise<void> => {
      this.#forbidden = listed;
      return this.#addresses.run(signal, () => {
        if (!this.#knowsAddresses) this.#changed();
        this.#knowsAddresses = true;
        listed();
      });
    };
    return runAll([{ run }, this.#services, this.#namespaces, this.#nodes], signal, complete);
  }

  /** False until EgressAddresses have been listed, which RBAC may forbid. `addresses` is incomplete until then. */
  get knowsAddresses(): boolean {
    return this.#knowsAddresses;
  }

  /** The egress policy. It is cached until a resource changes. */
  get policy(): Policy {
    return (this.#policy ??= policyOf({
      ...this.#settings,
      addresses: this.addresses.map(({ spec }) => spec),
      services: this.services,
      namespaces: this.#namespaces.items,
      nodes: this.#nodes.items,
    }));
  }

  get addresses(): readonly EgressAddress[] {
    return [...this.#addresses.items.values()];
  }

  /** Services whose pods use the Service's address for outbound connections. */
  get services(): readonly ViewedService[] {
    return [...this.#services.items.values()];
  }

  service(key: string): ViewedService | null {
    return this.#services.items.get(key) ?? null;
  }

  podNetworksOf(node: string): readonly string[] {
    return [...this.#settings.podNetworks, ...(this.#nodes.items.get(node)?.podNetworks ?? [])];
  }
}
