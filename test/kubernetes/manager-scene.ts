/**
 * The site operator's Managers in a model of a cluster, on virtual time. The model has a scheduler, kubelets, and the
 * membership rules of Raft. Each tick checks that at most one epoch has a majority.
 */
import { expect } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { nodeIdOf } from "../../kubernetes/pods/identities.js";
import { MANAGERS_PROBLEM } from "../../kubernetes/pods/installation-problems.js";
import { ManagerSet, type ManagerSetOptions } from "../../kubernetes/pods/managers/manager-set.js";
import { RECORD_MAP, recordIn } from "../../kubernetes/pods/managers/record.js";
import type { Site } from "../../kubernetes/pods/managers/site.js";
import { labelsOf, Namespace, STATE_MAP, type WithData } from "../../kubernetes/pods/namespace.js";
import type { ClusterNode, OwnPod } from "../../kubernetes/pods/resources.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { FakeApi } from "./fake-api.js";

interface Epoch {
  voters: number[];
  learners: number[];
  /** Names of the objects that the site has. */
  readonly objects: string[];
}

/** The storage class "missing" has no volumes. */
const isPending = (claim: Resource): boolean => JSON.stringify(claim).includes('"missing"');

type Values = Pick<ManagerSetOptions, "replicas" | "volumes" | "storageClass">;

export class ManagerScene {
  readonly world = new VirtualWorld({ seed: testSeed("managers") });
  readonly env = this.world.env("keeper");
  readonly server = new FakeApi();
  readonly namespace = new Namespace(this.server.client(this.env.clock), "ananta");
  readonly nodes = new Map<string, ClusterNode>();
  readonly epochs = new Map<number, Epoch>();
  /** Epoch of each Manager that has a disk. */
  readonly disks = new Map<number, number>();
  /** Nodes whose pods run, although neither the site operator nor the API server hears of them. */
  readonly cutOff = new Set<string>();
  /** True: changes of the members are made, but the site operator gets an error. */
  losesAnswers = false;
  /** True: the scheduler also uses nodes that are cordoned or off. */
  toleratesAll = false;
  siteOperator!: ManagerSet;
  #values: Values = { replicas: 3, volumes: false, storageClass: "" };
  #asked: readonly number[] = [];

  constructor(nodeCount: number, values: Partial<Values> = {}) {
    for (let n = 1; n <= nodeCount; n++) this.setNode(`node${n}`);
    const template = { metadata: { labels: labelsOf("manager") }, spec: { volumes: [{ name: "data" }] } };
    this.server.create(this.namespace.pathOf("podtemplates"), { metadata: { name: "ananta-manager" }, template });
    this.restartSiteOperator(values);
  }

  restartSiteOperator(values: Partial<Values> = {}): void {
    this.#values = { ...this.#values, ...values };
    const { namespace, nodes } = this;
    const options = { namespace, nodes, site: this.#site(), storage: "1Gi" };
    this.siteOperator = new ManagerSet(this.env, { ...options, ...this.#values });
  }

  setNode(name: string, facts: Partial<ClusterNode> = {}): void {
    this.nodes.set(name, { name, uid: name, isReady: true, isCordoned: false, labels: {}, taints: [], ...facts });
  }

  /** The image "broken" never starts. */
  setImage(image: string): void {
    this.server.patch(this.namespace.pathOf("podtemplates", "ananta-manager"), { template: { spec: { image } } });
  }

  all<Kind extends Resource = WithData>(kind: string): readonly Kind[] {
    return this.server.all(`/api/v1/${kind}`);
  }

  delete(kind: string, items: readonly Resource[] = this.all(kind)): void {
    for (const { metadata } of items) this.server.delete(`/api/v1/${kind}/${metadata.name}`);
  }

  get pods() {
    return this.all<OwnPod & { spec: { image?: string; affinity?: object } }>("pods");
  }

  get placement(): string {
    return this.pods
      .map(({ spec }) => spec.nodeName ?? "")
      .sort()
      .join(" ");
  }

  get minAvailable(): number {
    return this.all<Resource & { spec: { minAvailable: number } }>("poddisruptionbudgets")[0]!.spec.minAvailable;
  }

  /** The problem that `ananta status` and the Services show. */
  get published(): string | null {
    return this.all("configmaps").find(({ metadata }) => metadata.name === STATE_MAP)?.data?.[MANAGERS_PROBLEM] ?? null;
  }

  events(wanted: string): readonly string[] {
    const events = this.all<Resource & { reason: string; message: string }>("events");
    return events.flatMap(({ reason, message }) => (reason === wanted ? message : []));
  }

  /** The epoch that has a majority. */
  get serving(): Epoch | undefined {
    return [...this.epochs.values()].find(({ voters }) => this.#isMajority(voters));
  }

  apply(name: string): void {
    this.serving!.objects.push(name);
    this.siteOperator.backups.changed();
  }

  async pass(seconds: number, each = (): void => undefined): Promise<void> {
    for (let second = 0; second < seconds; second++) {
      await Promise.all([this.siteOperator.round(), this.world.advance(1_000)]);
      for (const claim of this.all("persistentvolumeclaims").filter((one) => !isPending(one)))
        this.server.patch(`/api/v1/persistentvolumeclaims/${claim.metadata.name}`, { status: { phase: "Bound" } });
      for (const pod of this.pods) this.server.patch(`/api/v1/pods/${pod.metadata.name}`, this.#next(pod));
      const serving = [...this.epochs.values()].filter(({ voters }) => this.#isMajority(voters));
      expect(serving.length, "sites with a majority").toBeLessThan(2);
      each();
    }
  }

  #nodeOf(id: number): string {
    const pod = this.pods.find(({ metadata }) => nodeIdOf(metadata.name) === id);
    return pod?.status?.containerStatuses?.[0]?.started === true ? (pod.spec.nodeName ?? "") : "";
  }

  #answers = (id: number): boolean => this.nodes.get(this.#nodeOf(id))?.isReady === true;

  #isMajority(voters: readonly number[]): boolean {
    return 2 * voters.filter((id) => this.#answers(id) || this.cutOff.has(this.#nodeOf(id))).length > voters.length;
  }

  /** Returns the patch of scheduler or kubelet. A finalizer holds a deleted pod until its kubelet has ended it. */
  #next({ metadata, spec }: ManagerScene["pods"][number]) {
    if (
      this.all("persistentvolumeclaims").some((one) => one.metadata.name === `data-${metadata.name}` && isPending(one))
    )
      return {};
    if (spec.nodeName === undefined) {
      const open = [...this.nodes.values()].filter(
        ({ isReady, isCordoned }) => this.toleratesAll || (isReady && !isCordoned),
      );
      const node = open.find(({ name }) => !JSON.stringify(spec.affinity ?? "").includes(name)) ?? open[0];
      return node === undefined ? {} : { metadata: { finalizers: ["kubelet"] }, spec: { nodeName: node.name } };
    }
    const node = this.nodes.get(spec.nodeName);
    if (node?.isReady === false) return {};
    if (node === undefined || metadata.deletionTimestamp)
      return { metadata: { finalizers: [], deletionTimestamp: "now" } };
    const id = nodeIdOf(metadata.name)!;
    const started = spec.image !== "broken" && (this.disks.has(id) || this.#format(id));
    const isReady = started && this.serving?.voters.includes(id) === true;
    return {
      status: { containerStatuses: [{ started }], conditions: [{ type: "Ready", status: isReady ? "True" : "" }] },
    };
  }

  #format(id: number): boolean {
    const record = recordIn(this.all("configmaps")[0]!);
    const member = record.members.find((one) => one.id === id);
    if (member === undefined) return false;
    const parts = member.backup.map((name) => this.all("secrets").find((one) => one.data?.[name])?.data?.[name]);
    const isLost = member.disk !== null || member.start === "adopt" || parts.includes(undefined);
    const members = record.members.map((one) => (one === member ? { ...one, disk: "disk", isLost } : one));
    this.server.patch(`/api/v1/configmaps/${RECORD_MAP}`, { data: { record: JSON.stringify({ ...record, members }) } });
    if (isLost) return false;
    this.disks.set(id, record.epoch);
    if (member.start === "join") return true;
    expect(this.epochs.has(record.epoch), "an epoch begins twice").toBe(false);
    const objects = JSON.parse(parts.map((part) => atob(part!)).join("") || "[]") as string[];
    this.epochs.set(record.epoch, { voters: [id], learners: [], objects });
    return true;
  }

  #site(): Site {
    const holder = () =>
      this.#asked.find((id) => this.#answers(id) && this.epochs.get(this.disks.get(id)!)?.voters.includes(id));
    const change = (joins: number[], leaves: number | null, learns: number[] = []): Promise<void> => {
      const epoch = this.serving!;
      const voters = [...epoch.voters.filter((id) => id !== leaves), ...joins];
      if (!joins.every(this.#answers) || !this.#isMajority(voters)) return Promise.reject(new Error("refused"));
      epoch.voters = voters;
      epoch.learners = [...epoch.learners.filter((id) => id !== leaves && !joins.includes(id)), ...learns];
      return this.losesAnswers ? Promise.reject(new Error("no answer")) : Promise.resolve();
    };
    return {
      quorum: (ids) => {
        this.#asked = ids;
        const { voters = [], learners = [] } = this.serving ?? {};
        return Promise.resolve(voters.includes(holder() ?? 0) ? { voters, learners, isChanging: false } : null);
      },
      add: (id) => change([], null, [id]),
      promote: (id, replacing) => change([id], replacing),
      remove: (id) => change([], id),
      newest: () => {
        const epoch = this.disks.get(holder() ?? 0);
        if (epoch === undefined) return Promise.resolve(null);
        const { objects } = this.epochs.get(epoch)!;
        const download = () => Promise.resolve(Buffer.from(JSON.stringify(objects)));
        return Promise.resolve({ epoch, index: objects.length, outline: "", download });
      },
    };
  }
}
