/** Controllers between an API server in memory and a whole site on virtual time. Each host is a node. */
import { Controller, type ControllerOptions } from "../../kubernetes/controller.js";
import { type RawService, readService, type Service } from "../../kubernetes/translate/resources.js";
import { expect } from "vitest";
import { operator } from "../../lib/client/methods.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { HandlerFilter } from "../site/virtual-managers.js";
import { type EditableObject, ObjectClient, type ObjectKind } from "../../lib/client/object-client.js";
import { type BackendPlan, poolObject, WholeSite } from "../site/whole-site.js";
import { FakeApi } from "./fake-api.js";
import { node, NODES, SERVICES, slice, SLICES } from "./resources.js";

export const NODE_ADDRESSES = ["10.0.1.1", "10.0.2.1"] as const;

/** A cluster with two nodes. `uid` is its identity. */
export function newCluster(uid: string): FakeApi {
  const api = new FakeApi();
  api.create("/api/v1/namespaces", { metadata: { name: "kube-system", uid } });
  NODE_ADDRESSES.forEach((address, at) => api.create(NODES, node(`node${at + 1}`, address, `2001:db8:1::${at + 1}`)));
  return api;
}

/** Creates a Service. One without a selector and without an EndpointSlice gets an endpoint in each family. */
export function createService(api: FakeApi, service: { readonly metadata: object }): void {
  const { name, namespace, selector, families } = readService(api.create(SERVICES, service) as RawService);
  if (selector !== null || api.all(SLICES).some(({ metadata }) => metadata.name === name)) return;
  for (const isIpv6 of families.map((family) => family === "ipv6")) {
    const made = slice(name, [{ node: "node2", address: isIpv6 ? "2001:db8:244::9" : "10.244.2.9" }]);
    const metadata = { ...made.metadata, namespace, name: isIpv6 ? `${name}-ipv6` : name };
    api.create(SLICES, { ...made, metadata, addressType: isIpv6 ? "IPv6" : "IPv4" });
  }
}

/** Adds the warnings about fields without effect to `found`, for all objects that the Managers accept. */
const noting =
  (found: string[]): HandlerFilter =>
  (handler) => {
    if (handler.kind !== "unary" || handler.method.path !== operator.apply.path) return handler;
    const handle: typeof handler.handle = async (request, call) => {
      const answer = await handler.handle(request, call);
      found.push(...(answer as ananta.v1.ApplyResponse).warnings.filter((text) => text.includes("has no effect")));
      return answer;
    };
    return { ...handler, handle };
  };

export class Scene {
  readonly api = newCluster("one");
  readonly site: WholeSite;
  readonly #clients: ObjectClient[] = [];
  readonly #controllers = new Map<string, Controller>();
  /** Client of a person who operates the site. */
  readonly operator: ObjectClient;

  readonly #fieldsWithoutEffect: readonly string[];

  private constructor(site: WholeSite, fieldsWithoutEffect: readonly string[]) {
    this.#fieldsWithoutEffect = fieldsWithoutEffect;
    this.site = site;
    this.operator = this.#connect("person");
  }

  /**
   * The site has the AddressPool "public" with these ranges, and the BackendPool "foreign". No controller runs.
   * `pods` has the further backends of each node.
   */
  static async start(
    name: string,
    addresses = ["203.0.113.10-203.0.113.29", "2001:db8:f::/120"],
    pods: readonly (readonly BackendPlan[])[] = [],
  ): Promise<Scene> {
    const hosts = NODE_ADDRESSES.map((address, at) => [address, ...(pods[at] ?? [])]);
    const found: string[] = [];
    const options = { name, hosts, muxes: 1, managers: 1, filter: noting(found) };
    const scene = new Scene(await WholeSite.start(options, poolObject("foreign", [])), found);
    await scene.run(scene.operator.apply([{ metadata: { name: "public" }, addressPool: { addresses } }]));
    return scene;
  }

  async stop(): Promise<void> {
    for (const name of [...this.#controllers.keys()]) await this.stopController(name);
    for (const client of this.#clients) client.close();
    await this.site.advance(100);
    await this.site.stop();
    expect(this.#fieldsWithoutEffect, "the controller writes no field without effect").toEqual([]);
  }

  async startController(name = "controller", options: Partial<ControllerOptions> = {}, api = this.api) {
    const env = this.site.world.env(name);
    const controller = new Controller(env, {
      tenant: "default",
      cluster: null,
      loadBalancerClass: "ananta",
      defaultClass: false,
      nodeHealthPort: null,
      useExcludedNodes: false,
      backends: "nodes",
      podNetworks: [],
      internalNetworks: [],
      startupTaint: false,
      findPods: true,
      inChart: false,
      leaseNamespace: "ananta",
      holder: name,
      api: api.client(env.clock),
      client: this.#connect(name),
      ...options,
    });
    this.#controllers.set(name, controller);
    await controller.start();
    await this.settle();
    return controller;
  }

  async stopController(name = "controller"): Promise<void> {
    await this.run(this.#controllers.get(name)!.stop());
    this.#controllers.delete(name);
  }

  killController(name: string): void {
    this.#controllers.delete(name);
    this.site.world.crash(name);
  }

  run<T>(promise: Promise<T>): Promise<T> {
    return this.site.world.run(promise);
  }

  /** A change must be in force, and in the status, within this time. */
  settle(): Promise<void> {
    return this.site.advance(900);
  }

  async create(...services: readonly { readonly metadata: object }[]): Promise<void> {
    for (const service of services) createService(this.api, service);
    await this.settle();
  }

  async patch(name: string, patch: Parameters<FakeApi["patch"]>[1]): Promise<void> {
    this.api.patch(`${SERVICES}/${name}`, patch);
    await this.settle();
  }

  async delete(name: string): Promise<void> {
    this.api.delete(`${SERVICES}/${name}`);
    await this.settle();
  }

  service(name: string, api = this.api): Service | undefined {
    return api
      .all<RawService>(SERVICES)
      .map(readService)
      .find((service) => service.name === name);
  }

  /** The reason of a Service's condition and its addresses: "InForce 203.0.113.10". */
  statusOf(name: string, api = this.api): string {
    const { conditions = [], ingress = [] } = this.service(name, api) ?? {};
    const ready = conditions.filter(({ type }) => type.endsWith("/Ready"));
    return [...ready.map(({ reason }) => reason), ...ingress.map(({ ip }) => ip)].join(" ");
  }

  /** Objects of the site, without the pool "foreign". */
  async objects(kind: ObjectKind): Promise<readonly EditableObject[]> {
    return (await this.run(this.operator.list(kind))).filter(({ metadata }) => metadata?.name !== "foreign");
  }

  async addresses(): Promise<readonly string[]> {
    return (await this.objects("Vip")).map(({ vip }) => vip?.address ?? "").sort();
  }

  #connect(name: string): ObjectClient {
    const endpoints = this.site.managers.apiAddresses;
    const client = new ObjectClient({ env: this.site.world.env(name), endpoints, timeoutMs: 5_000 });
    this.#clients.push(client);
    return client;
  }
}
