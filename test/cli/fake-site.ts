/**
 * Simulated Manager replicas for the CLI, on the simulated network: one store of objects for all of them, and a setting
 * per replica for its reaction to requests. Also a shell whose output is kept.
 */
import { cluster, operator, snat } from "../../lib/client/methods.js";
import { runCli } from "../../cli/program.js";
import { AnantaError } from "../../lib/core/errors.js";
import { objectsFromWire, wireApplyObject } from "../../lib/documents/wire.js";
import type { ApplyObject } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import { type Clock, serverStream, unary, type Handler, type Method } from "../../lib/runtime/env.js";
import type { Trial } from "../../lib/runtime/service-client.js";
import { allCommands } from "../kit/all-commands.js";
import { VirtualWorld, testSeed } from "../kit/virtual-world.js";
import { recordedNetwork } from "./recorded-network.js";

type V1 = typeof ananta.v1;
type Response<Name extends keyof V1> = V1[Name] extends { decode(bytes: Uint8Array): infer Message } ? Message : never;

/** Reaction of a replica instead of an answer; null: it answers. */
export type Mischief = (method: string, request: unknown) => Promise<void> | void;

export interface Run {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

export interface RunOptions {
  /** Texts by path. Files that the command writes or removes change here. */
  readonly files?: Record<string, string>;
  readonly variables?: Readonly<Record<string, string>>;
  readonly isTty?: boolean;
  /** True: the command runs on a server of `ananta init` or `join`. */
  readonly hasJoined?: boolean;
  /** Changes in the editor. Default: none. */
  readonly edit?: (text: string) => string;
  /** Time in ms after which Ctrl-C is sent. */
  readonly interruptAfterMs?: number;
}

/** Interval in ms in which a watch without changes reports its index, as in `manager/api/watch.ts`. */
const PROGRESS_MS = 5_000;

const unused = (): Promise<never> => Promise.reject(new Error("not used"));

export class FakeSite {
  readonly world: VirtualWorld;
  readonly stored = new Map<string, { readonly object: ApplyObject; readonly generation: number; phase: string }>();
  readonly mischief = new Map<number, Mischief>();
  /** Origins of all received changes, as "node session sequence". */
  readonly origins: string[] = [];
  /** Answers to executed changes by origin, so that a retry gets the same answer. */
  readonly #answers = new Map<string, Response<"ApplyResponse">>();
  /** File that `cluster snapshot save` gets; empty: no answer ever comes. */
  snapshotParts: readonly Uint8Array[] = [];
  readonly snapshotRefusal = new Map<number, AnantaError>();
  readonly snapshotsAskedOf: number[] = [];
  /** Node ids of executed membership changes. */
  readonly memberChanges: number[] = [];
  readonly watchers: ((event: ananta.v1.WatchEvent.$Properties) => void)[] = [];
  /** Start index of each watch. */
  readonly watchedFrom: number[] = [];
  /** Error with which watches end at once; null: they continue. */
  watchRefusal: AnantaError | null = null;
  index = 10;
  inForce = true;
  leader = 1;
  featureLevel = 1;
  /** Highest level that the builds of the replicas support. */
  featureLevelMax = 2;
  /** Node ids of replicas whose build has no feature levels. */
  readonly oldReplicas = new Set<number>();
  muxState = "live";
  readonly flowResets: ananta.v1.ResetFlowsRequest.$Properties[] = [];
  flowResetAnswer: ananta.v1.ResetFlowsResponse.$Properties = {
    hosts: [{ name: "host-1", flows: 12, answered: true }],
    muxes: [{ name: "mux-1", flows: 9, answered: true }],
  };
  /** Health by DIP; others are up. */
  readonly memberHealth = new Map<string, { readonly health: string; readonly reason: string }>();
  /** Replicas with a stream of mux-1. */
  muxConnectedTo: readonly number[] = [2];
  muxRenewedMsAgo = 40;
  muxNotReady: string[] = [];
  furtherHosts: readonly string[] = [];
  /** Conditions of all objects. */
  conditions: ananta.v1.Condition.$Properties[] = [];
  /** Machines of host-1. */
  hostDips: readonly string[] = ["10.1.0.4", "10.1.0.5"];
  shares: ananta.v1.SnatShare.$Properties[] = [];
  blocks: ananta.v1.SnatOwnership.$Properties[] = [];
  /** Warnings that Apply returns. */
  warnings: string[] = [];
  /** "why for SECONDS" by key of the VIP. */
  readonly withdrawn = new Map<string, string>();
  muxNames: readonly string[] = ["mux-1", "mux-2"];
  /** Reason of the drain by MUX. */
  readonly drained = new Map<string, string>();
  /** Addresses of the machine on which commands run. */
  ownAddresses: readonly string[] = [];
  dipSockets: ananta.v1.DipSocketsResponse.$Properties = {};
  memberChecks: ananta.v1.CheckMembersResponse.$Properties = {};
  /** Result of all test connections to services; null: commands may open none. */
  connection: Trial | null = null;
  /** Flows that hosts have seen, newest first. */
  flows: readonly ananta.v1.FlowRecord.$Properties[] = [];
  /** Hosts that do not answer searches for flows and captures. */
  silentHosts: readonly string[] = [];
  /** Names of running captures. */
  captures: readonly string[] = [];
  /** Places of all captures, with the times of their packets in µs. Null: it has restarted since they were listed. */
  capturedBy: Readonly<Record<string, readonly number[] | null>> = { "mux-1": [] };
  /** Answers of MUXes and hosts that should begin to capture. */
  captureStarts: readonly ananta.v1.CapturePlace.$Properties[] = [];
  explanation: ananta.v1.ExplainFlowResponse.$Properties = {};
  /** Pages of the history of changes. */
  history: readonly ananta.v1.HistoryResponse.$Properties[] = [{}];
  readonly historyRequests: ananta.v1.HistoryRequest.$Properties[] = [];
  /** All requests of commands, as "method JSON". */
  readonly requests: string[] = [];
  readonly #count: number;
  /** Replicas that execute the next change and die before they answer. */
  readonly #dying = new Set<number>();

  constructor(salt: string, count = 3) {
    this.world = new VirtualWorld({ seed: testSeed(salt) });
    this.#count = count;
  }

  address = (node: number): string => `manager-${node}:7401`;

  get endpoints(): string {
    return Array.from({ length: this.#count }, (_, at) => this.address(at + 1)).join(",");
  }

  async start(): Promise<this> {
    for (let node = 1; node <= this.#count; node++) {
      const env = this.world.env(`manager-${node}`);
      await this.world.run(env.network.serve(this.address(node), this.#handlers(node, env.clock)));
    }
    return this;
  }

  /** Runs `ananta WORDS` on a separate machine until it ends. */
  async run(words: string, options: RunOptions = {}): Promise<Run> {
    const desk = this.world.env("desk");
    const env = { ...desk, network: recordedNetwork(desk.network, this.requests) };
    const written = { out: "", err: "" };
    const interrupt = new AbortController();
    const files = options.files ?? {};
    const isTty = options.isTty === true;
    const done = runCli(
      words.split(" ").filter((word) => word !== ""),
      {
        env,
        secured: () => ({ network: env.network, warnings: [] }),
        services: {
          addresses: () => this.ownAddresses,
          connect: () => (this.connection === null ? unused() : Promise.resolve(this.connection)),
          openUdp: unused,
        },
        joinedServer: () => (options.hasJoined === true ? { endpoints: [], operator: () => ({ tls: "off" }) } : null),
        variables: { ANANTA_ENDPOINTS: this.endpoints, ...options.variables },
        out: { write: (text) => void (written.out += text), isTty },
        err: { write: (text) => void (written.err += text), isTty },
        files: {
          read: (path) => {
            const text = files[path];
            return text === undefined
              ? Promise.reject(Object.assign(new Error("no"), { code: "ENOENT" }))
              : Promise.resolve(text);
          },
          manifestsIn: (path) => {
            const inside = Object.keys(files).filter((name) => name.startsWith(`${path}/`));
            const manifests = inside.filter((name) => /\.(ya?ml|json)$/.test(name)).sort();
            return Promise.resolve(inside.length > 0 ? manifests : null);
          },
          write: (path, text) => {
            files[path] = text;
            return Promise.resolve();
          },
          remove: (path) => Promise.resolve(void Reflect.deleteProperty(files, path)),
        },
        edit: (path, text) => {
          files[path] = options.edit?.(text) ?? text;
          return Promise.resolve({ path, discard: () => Promise.resolve(void Reflect.deleteProperty(files, path)) });
        },
        interrupted: interrupt.signal,
        version: "1.2.3",
        joinNetwork: () => Promise.reject(new Error("not used")),
        startSite: () => Promise.reject(new Error("not used")),
      },
      allCommands,
    );
    if (options.interruptAfterMs !== undefined) env.clock.setTimer(options.interruptAfterMs, () => interrupt.abort());
    const code = await this.world.run(done);
    return { code, ...written };
  }

  /** Makes the replica execute its current change and die before it answers. */
  async loseAnswer(node: number): Promise<void> {
    this.#dying.add(node);
    return Promise.resolve();
  }

  /** Stores objects without the API. */
  put(...documents: readonly ananta.v1.Object.$Properties[]): void {
    for (const object of objectsFromWire(documents)) this.#store(object);
  }

  emit(event: ananta.v1.WatchEvent.$Properties): void {
    for (const watcher of this.watchers) watcher(event);
  }

  wire(key: string): ananta.v1.Object.$Properties {
    const entry = this.stored.get(key);
    if (entry === undefined) throw new AnantaError("NOT_FOUND", `${key} does not exist`);
    const wired = wireApplyObject(entry.object);
    const members =
      wired.backendPool?.members?.map(({ dip }, at) => {
        const health = this.memberHealth.get(dip ?? "") ?? { health: "up" };
        return { dip: dip ?? "", host: `host-${at + 1}`, ...health };
      }) ?? [];
    const natPorts = (wired.vip?.inboundNat ?? []).map(({ name }, at) => {
      return { rule: name ?? "", dip: "10.1.0.4", port: 50_000 + at };
    });
    const snat = wired.vip?.outbound ? [{ protocol: 6, ownedRanges: 2, freeRanges: 8_061, excludedRanges: 1 }] : [];
    return {
      ...wired,
      metadata: { ...wired.metadata, generation: entry.generation },
      status: {
        phase: entry.phase,
        updatedIndex: this.index,
        members,
        snat,
        natPorts,
        ...(this.conditions.length === 0 ? {} : { conditions: this.conditions }),
      },
    };
  }

  #keys(kind: string | null | undefined, tenant: string | null | undefined): readonly string[] {
    return [...this.stored.keys()]
      .filter((key) => key.startsWith(`${kind ?? ""}/${tenant ? `${tenant}/` : ""}`))
      .sort();
  }

  #store(object: ApplyObject): "created" | "configured" {
    const key = keyOf(object.ref);
    const before = this.stored.get(key);
    this.stored.set(key, {
      object,
      generation: (before?.generation ?? 0) + 1,
      phase: this.inForce ? "Ready" : "Pending",
    });
    return before === undefined ? "created" : "configured";
  }

  #handlers(node: number, clock: Clock): Handler[] {
    const handle = <Request, Answer>(method: Method<Request, Answer>, answer: (request: Request) => unknown): Handler =>
      unary(method, async (request) => {
        await this.mischief.get(node)?.(method.path.split("/")[2] ?? "", request);
        return answer(request) as Answer;
      });
    const change = (origin: ananta.v1.Origin.$Properties | null | undefined, make: () => unknown): unknown => {
      const key = `${origin?.session ?? ""} ${origin?.sequence ?? 0}`;
      this.origins.push(`${node} ${key}`);
      const known = this.#answers.get(key);
      const answer = known ?? make();
      this.#answers.set(key, answer as Response<"ApplyResponse">);
      if (this.#dying.delete(node)) this.world.crash(`manager-${node}`);
      return answer;
    };
    const deletion =
      (isCheck: boolean) =>
      (request: ananta.v1.DeleteRequest.$Properties): unknown => {
        const refs = request.refs ?? [];
        const missing = refs.flatMap((ref, object) =>
          this.stored.has(keyOf(ref))
            ? []
            : [
                {
                  object,
                  path: "metadata.name",
                  code: "NOT_FOUND",
                  message: `${ref.kind ?? ""} ${ref.tenant ?? ""}/${ref.name ?? ""} does not exist`,
                },
              ],
        );
        if (missing.length > 0)
          throw new AnantaError("NOT_FOUND", missing.map(({ message }) => message).join("; "), {
            problems: JSON.stringify(missing),
          });
        if (isCheck) return { index: this.index, warnings: this.warnings };
        return change(request.origin, () => {
          for (const ref of refs) this.stored.delete(keyOf(ref));
          return {
            outcomes: refs.map((ref) => ({ ...ref, change: "deleted" })),
            index: ++this.index,
            inForce: this.inForce,
            warnings: this.warnings,
          };
        });
      };
    const read = { index: this.index, ageMs: 1_500 };
    return [
      handle(operator.apply, (request) => {
        const objects = objectsFromWire(request.objects ?? []);
        if (request.dryRun === true) return { index: this.index, warnings: this.warnings };
        return change(request.origin, () => {
          this.index++;
          const outcomes = objects.map((object) => ({ ...object.ref, change: this.#store(object), generation: 1 }));
          return { outcomes, index: this.index, inForce: this.inForce, warnings: this.warnings };
        });
      }),
      handle(operator.delete, deletion(false)),
      handle(operator.checkDelete, deletion(true)),
      handle(operator.withdrawVip, (request) =>
        change(request.origin, () => {
          const { tenant = "", name = "", reason, forSeconds } = request;
          this.withdrawn.set(keyOf({ kind: "Vip", tenant, name }), `${reason ?? ""} for ${forSeconds ?? 0}`);
          return { index: ++this.index };
        }),
      ),
      handle(operator.restoreVip, (request) =>
        change(request.origin, () => {
          const { tenant = "", name = "" } = request;
          if (this.withdrawn.delete(keyOf({ kind: "Vip", tenant, name }))) return { index: ++this.index };
          throw new AnantaError("FAILED_PRECONDITION", `VIP ${tenant ?? ""}/${name ?? ""} is not withdrawn`);
        }),
      ),
      handle(operator.drainMux, (request) =>
        change(request.origin, () => {
          const { name = "", reason, force } = request;
          const announcing = this.muxNames.filter((mux) => !this.drained.has(mux));
          if (announcing.join() === name && force !== true)
            throw new AnantaError("FAILED_PRECONDITION", `MUX ${name ?? ""} is the last one that announces VIPs`);
          const changed = !this.drained.has(name ?? "");
          this.drained.set(name ?? "", reason ?? "");
          const left = this.muxNames.filter((mux) => !this.drained.has(mux)).length;
          return { index: ++this.index, changed, inForce: this.inForce, announcing: left };
        }),
      ),
      handle(operator.undrainMux, ({ origin, name }) =>
        change(origin, () => {
          const changed = this.drained.delete(name ?? "");
          const announcing = this.muxNames.filter((mux) => !this.drained.has(mux)).length;
          return { index: ++this.index, changed, inForce: this.inForce, announcing };
        }),
      ),
      handle(operator.get, (request) => ({ object: this.wire(keyOf(request.ref ?? {})), ...read })),
      handle(operator.list, ({ kind, tenant }) => {
        return { objects: this.#keys(kind, tenant).map((key) => this.wire(key)), nextPage: "", ...read };
      }),
      handle(snat.list, ({ page }) => {
        // one block per page
        const at = Number(page || 0);
        return {
          blocks: this.blocks.slice(at, at + 1),
          nextPage: at + 1 < this.blocks.length ? `${at + 1}` : "",
          ...read,
        };
      }),
      handle(snat.usage, () => ({ shares: this.shares, nextPage: "", ...read })),
      handle(snat.who, () => ({ intervals: this.blocks, ...read })),
      handle(snat.forecast, () => ({ forecasts: [], ...read })),
      handle(operator.history, (request) => {
        this.historyRequests.push(request);
        const at = Number(request.page ?? "");
        return { ...this.history[at], nextPage: at + 1 < this.history.length ? String(at + 1) : "" };
      }),
      handle(operator.getTraffic, ({ windowMs }) => ({ windowMs })),
      handle(operator.dipSockets, () => this.dipSockets),
      handle(operator.listDips, () => ({ dips: [{ host: "host-1", dip: { address: "10.1.0.4" } }] })),
      handle(operator.checkMembers, () => this.memberChecks),
      handle(operator.explainFlow, () => this.explanation),
      handle(operator.findFlows, ({ flow, untilMs }) => ({
        flows: this.flows.filter(
          (one) => (!flow || one.flow?.source === flow.source) && (one.firstPacketAtMs ?? 0) <= (untilMs || Infinity),
        ),
        hosts: this.silentHosts.map((host) => ({ host, answered: false })),
      })),
      handle(operator.listCaptures, () => ({
        places: [
          ...Object.keys(this.capturedBy).map((place) => {
            return { kind: "mux", name: place, answered: true, captures: this.captures.map((name) => ({ name })) };
          }),
          ...this.silentHosts.map((name) => ({ kind: "host", name, answered: false })),
        ],
      })),
      handle(operator.readCapture, ({ place }) => {
        const times = this.capturedBy[place ?? ""];
        if (!times) throw new AnantaError("NOT_FOUND", `${place ?? ""}: there is no such capture here`);
        return { packets: times.map((timeUs) => ({ timeUs })), next: times.length, end: times.length };
      }),
      handle(operator.startCapture, () => ({ places: [...this.captureStarts] })),
      handle(operator.stopCapture, () => ({ places: [] })),
      handle(operator.resetFlows, (request) => {
        this.flowResets.push(request);
        return this.flowResetAnswer;
      }),
      ...[cluster.addReplica, cluster.promoteReplica, cluster.removeReplica].map((method) =>
        handle(method as Method<{ nodeId?: number | null }, unknown>, ({ nodeId }) => {
          this.memberChanges.push(nodeId ?? 0);
          return { members: [{ nodeId: 1, role: "voter" }], leader: this.leader };
        }),
      ),
      handle(operator.clusterStatus, () => this.#status(node)),
      handle(cluster.raiseFeatureLevel, ({ featureLevel }) => ({
        featureLevel: (this.featureLevel = featureLevel ?? 0),
      })),
      serverStream(
        cluster.saveSnapshot as Method<ananta.v1.SaveSnapshotRequest.$Properties, { data: Uint8Array }>,
        (_request, stream) => {
          stream.listen({ message: () => {}, closed: () => {} });
          this.snapshotsAskedOf.push(node);
          if (this.snapshotRefusal.has(node)) stream.end(this.snapshotRefusal.get(node));
          else for (const data of this.snapshotParts) stream.send({ data });
          if (this.snapshotParts.length > 0) stream.end();
        },
      ),
      serverStream(
        operator.watch as Method<ananta.v1.WatchRequest.$Properties, ananta.v1.WatchEvent.$Properties>,
        ({ fromIndex, kind, tenant }, stream) => {
          this.watchedFrom.push(fromIndex ?? 0);
          if (this.watchRefusal !== null) {
            stream.listen({ message: () => {}, closed: () => {} });
            stream.end(this.watchRefusal);
            return;
          }
          const send = (event: ananta.v1.WatchEvent.$Properties): boolean => stream.send(event);
          const reportProgress = (): void => void send({ type: "progress", index: this.index });
          if (fromIndex) clock.setTimer(PROGRESS_MS, reportProgress);
          else {
            for (const key of this.#keys(kind, tenant))
              send({ type: "added", object: this.wire(key), index: this.index });
            reportProgress();
          }
          this.watchers.push(send);
          stream.listen({ message: () => {}, closed: () => void this.watchers.splice(this.watchers.indexOf(send), 1) });
        },
      ),
    ];
  }

  #status(node: number): ananta.v1.ClusterStatusResponse.$Properties {
    return {
      identity: { clusterId: "c1", clusterEpoch: 1, node: String(node), incarnation: 1, bootId: "b" },
      role: node === this.leader ? "leader" : "follower",
      term: 3,
      leader: this.leader,
      commitIndex: this.index,
      appliedIndex: this.index,
      muxSafeIndex: this.index,
      ageMs: node === this.leader ? 0 : 20,
      pid: 4_000 + node,
      version: "1.2.3",
      ...(this.oldReplicas.has(node)
        ? {}
        : { build: "1a2b3c4", featureLevel: this.featureLevel, featureLevelMax: this.featureLevelMax }),
      notVoting: "",
      digest: "00ff",
      vips: this.stored.size,
      replicas: Array.from({ length: this.#count }, (_, at) => ({
        nodeId: at + 1,
        address: this.address(at + 1),
        membership: "voter",
      })),
      muxes: [
        {
          muxId: 1,
          name: "mux-1",
          incarnation: 2,
          state: this.muxState,
          address: "192.0.2.1",
          ...(this.drained.has("mux-1") ? { drain: { reason: this.drained.get("mux-1")!, ageMs: 3_000 } } : {}),
          index: this.index,
          ...(node === this.leader ? { renewedMsAgo: this.muxRenewedMsAgo } : {}),
          connectedHere: this.muxConnectedTo.includes(node),
          ...(node === 2 ? { counters: this.#muxCounters() } : {}),
        },
      ],
      hosts: [
        ...this.furtherHosts.map((name, at) => ({ hostId: at + 2, name, incarnation: 1 })),
        {
          hostId: 1,
          name: "host-1",
          incarnation: 1,
          dips: [...this.hostDips],
          connectedHere: node !== 3,
        },
      ],
    };
  }

  #muxCounters(): ananta.v1.MuxCounters.$Properties {
    return { packets: 500, bytes: 9_000, flows: 7, drops: { drop_no_vip: 3 }, notReady: this.muxNotReady };
  }
}

function keyOf({ kind, tenant, name }: ananta.v1.ObjectRef.$Properties): string {
  return `${kind ?? ""}/${tenant === "" || !tenant ? "default" : tenant}/${name ?? ""}`;
}
