/**
 * Ends a replica that was left out of a restore. With a majority of its own, it would go on accepting changes that the
 * site never gets (decision 170).
 *
 * (F1) Only the state of another Manager proves a newer epoch. A setting does not: it may be a typing error.
 * (F2) The proof is kept in the data folder, so that it also applies while that Manager cannot be reached.
 * (F3) A report by a MUX or host ends the process unless half of the other Managers contradict it. It is not stored.
 */
import { AnantaError } from "../lib/core/errors.js";
import { operator } from "./api/methods.js";
import { askReplica } from "./api/other-replicas.js";
import type { ReplicaView } from "./replica-view.js";
import type { SiteCa } from "./servers/site-ca.js";
import { SUPERSEDED_FILE } from "./stopped-replica.js";

/** Timeouts in ms for querying the other Managers' epochs: during the start, which waits for it, and later. */
const START_MS = 1_000;
const ASK_MS = 3_000;

type Replica = Pick<ReplicaView, "config" | "env" | "members">;

interface Outside {
  readonly ca?: Pick<SiteCa, "epochAt"> | undefined;
  readonly failed: (error: Error) => void;
}

export class EpochFence {
  readonly #replica: Replica;
  readonly #outside: Outside;
  #state: "stopped" | "watching" | "asking" = "stopped";
  /** (F3) Name of the MUX or host that has reported a newer epoch since the last query of the other Managers. */
  #witness: string | null = null;

  constructor(replica: Replica, outside: Outside) {
    this.#replica = replica;
    this.#outside = outside;
  }

  /** (F2) Rejects with WRONG_CLUSTER if an earlier process has found a newer epoch. */
  async checkFolder(): Promise<void> {
    const { env, config } = this.#replica;
    if ((await env.disk.list(config.dataFolder)).includes(SUPERSEDED_FILE))
      throw this.#error(`${config.dataFolder}/${SUPERSEDED_FILE}`);
  }

  /** Starts watching. On a joined server it first asks for the others' epochs: it may be a majority by itself. */
  async start(): Promise<void> {
    this.#state = "watching";
    const error = this.#outside.ca?.epochAt === undefined ? null : await this.#ask(START_MS);
    if (error !== null) throw error;
  }

  stop(): void {
    this.#state = "stopped";
  }

  /** Queries the other Managers' epochs, after a replica refused this one or `witness` reported a newer epoch. */
  suspect(witness?: string): void {
    this.#witness ??= witness ?? null;
    if (this.#state !== "watching") return;
    this.#state = "asking";
    void this.#ask(ASK_MS).then((error) => {
      if (this.#state === "stopped") return;
      this.#state = error === null ? "watching" : "stopped";
      if (error !== null) this.#outside.failed(error);
    });
  }

  async #ask(deadlineMs: number): Promise<AnantaError | null> {
    const { config, env } = this.#replica;
    const others = this.#replica.members().filter(({ nodeId }) => nodeId !== config.nodeId);
    const epochs = await Promise.all(
      others.map(({ apiAddress }) => this.#epochAt(apiAddress, deadlineMs).catch(() => null)),
    );
    const witness = this.#witness;
    this.#witness = null;
    const newer = others.find((_, at) => (epochs[at] ?? 0) > config.clusterEpoch);
    const isContradicted = 2 * epochs.filter((epoch) => epoch !== null).length >= others.length;
    if (newer === undefined) return witness !== null && !isContradicted ? this.#error(witness) : null; // (F3)
    await env.disk
      .openFile(`${config.dataFolder}/${SUPERSEDED_FILE}`)
      .then((file) => file.close())
      .catch(() => env.log.warn("the newer epoch cannot be noted", { folder: config.dataFolder }));
    return this.#error(`the Manager at ${newer.apiAddress}`);
  }

  /** (F1) Returns 0 for a Manager without a state, or of another cluster. */
  async #epochAt(address: string, deadlineMs: number): Promise<number> {
    const { ca } = this.#outside;
    if (ca?.epochAt !== undefined) return ca.epochAt(address, deadlineMs);
    const { identity, featureLevel } = await askReplica(this.#replica, address, operator.clusterStatus, {}, deadlineMs);
    return featureLevel && identity?.clusterId === this.#replica.config.clusterId ? (identity.clusterEpoch ?? 0) : 0;
  }

  #error(source: string): AnantaError {
    const remedy =
      this.#outside.ca === undefined
        ? "add it again, with an empty data folder and a new node id"
        : "run here: ananta recover; or if this server was removed: ananta leave";
    const message = `the site was recovered without this Manager, says ${source}; ${remedy}`;
    return new AnantaError("WRONG_CLUSTER", message, { isFinal: true });
  }
}
