/** The keeper's calls to the Managers. */
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import { cluster, type ObjectClient, operator } from "../../../lib/client/index.js";
import { isEqual } from "../../../lib/core/equal.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Quorum } from "./plan.js";
import { replicaOf } from "./record.js";

const ASK = { timeoutMs: 4_000, hedgeMs: 500 };
/** Failures in a row before reconnecting. A channel caches a name's address, but a recreated Service has a new one. */
const FAILURES_MAX = 4;
const SNAPSHOT_MS = 30_000;

/** The position of one Manager's state in the log, and access to its snapshot. */
export interface ReplicaState {
  readonly clusterId?: string | undefined;
  readonly epoch: number;
  readonly index: number;
  /** Fingerprint of the hosts, the MUXes and the feature level. A change causes a backup. */
  readonly outline: string;
  /** Resolves with a snapshot file, compressed. */
  download(): Promise<Buffer>;
}

export interface Site {
  /** Reads the Raft membership from these Managers, which later calls also use. Null: no majority confirms it. */
  quorum(ids: readonly number[]): Promise<Quorum | null>;
  add(id: number): Promise<unknown>;
  promote(id: number, replacing: number | null): Promise<unknown>;
  remove(id: number): Promise<unknown>;
  /** Returns the newest state among the Managers that answer, also without a majority. */
  newest(): Promise<ReplicaState | null>;
}

export class ConnectedSite implements Site {
  readonly #connect: (endpoints: readonly string[]) => ObjectClient;
  #client: ObjectClient | null = null;
  #failures = 0;

  constructor(connect: (endpoints: readonly string[]) => ObjectClient) {
    this.#connect = connect;
  }

  async quorum(ids: readonly number[]): Promise<Quorum | null> {
    const endpoints = ids.map((id) => replicaOf(id).apiAddress);
    if (!isEqual(endpoints, this.#client?.endpoints) || this.#failures >= FAILURES_MAX) this.#disconnect();
    if (ids.length === 0) return null;
    this.#client ??= this.#connect(endpoints);
    const answer = await this.#client.read(cluster.members, {}, ASK).catch(() => null);
    this.#failures = answer === null ? this.#failures + 1 : 0;
    if (answer === null) return null;
    const { members, changing } = answer.response;
    const idsOf = (wanted: string) => members.flatMap(({ nodeId, role }) => (role === wanted ? nodeId : []));
    return { voters: idsOf("voter"), learners: idsOf("learner"), isChanging: changing };
  }

  async add(id: number): Promise<unknown> {
    return this.#client?.changeAgain(cluster.addReplica, replicaOf(id));
  }

  async promote(nodeId: number, replacing: number | null): Promise<unknown> {
    return this.#client?.changeAgain(cluster.promoteReplica, { nodeId, replacing: replacing ?? 0 });
  }

  async remove(nodeId: number): Promise<unknown> {
    return this.#client?.changeAgain(cluster.removeReplica, { nodeId });
  }

  async newest(): Promise<ReplicaState | null> {
    const client = this.#client;
    if (client === null) return null;
    const asked = client.endpoints.map((_, only) => client.read(operator.clusterStatus, {}, { ...ASK, only }));
    const [best] = (await Promise.allSettled(asked))
      .flatMap((one) => (one.status === "fulfilled" && one.value.response.featureLevel > 0 ? one.value : []))
      .sort((a, b) => b.response.appliedIndex - a.response.appliedIndex);
    if (best === undefined) return null;
    const { identity, appliedIndex, featureLevel, hosts, muxes } = best.response;
    const processes = [...hosts, ...muxes].map(({ name, incarnation, drain }) => [name, incarnation, !drain]);
    return {
      clusterId: identity?.clusterId,
      epoch: identity?.clusterEpoch ?? 0,
      index: appliedIndex,
      outline: JSON.stringify([featureLevel, processes, hosts.map(({ dips }) => dips)]),
      download: async () => promisify(gzip)(await snapshotAt(client, best.endpoint)),
    };
  }

  #disconnect(): void {
    this.#client?.close();
    this.#client = null;
    this.#failures = 0;
  }
}

function snapshotAt(client: ObjectClient, endpoint: string): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const parts: Buffer[] = [];
    const stream = client.channel(endpoint).subscribe(cluster.saveSnapshot, { stale: true });
    const late = new AnantaError("DEADLINE_EXCEEDED", `${endpoint} has not sent its snapshot in time`);
    const timer = client.clock.setTimer(SNAPSHOT_MS, () => stream.end(late));
    stream.listen({
      message: ({ data }) => void parts.push(Buffer.from(data)), // a copy, because the stream reuses the buffer
      closed: (error) => {
        timer.cancel();
        if (error === null) resolve(Buffer.concat(parts));
        else reject(error);
      },
    });
  });
}
