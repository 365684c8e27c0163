/**
 * Proposes the first entry of a new cluster. It holds both the identity and the feature level, so the death of a leader
 * cannot leave a new cluster at a lower level. A cluster that has an identity never gets such an entry.
 */
import { FEATURE_LEVEL_FIRST } from "../../lib/core/feature-level.js";
import { hex } from "../../lib/core/hex.js";
import type { Env } from "../../lib/runtime/env.js";
import type { RaftNode } from "../raft/index.js";
import type { Command } from "../state/commands/commands.js";
import type { CommandResult } from "../state/commands/results.js";
import type { StateMachine } from "../state/state-machine.js";
import type { Proposer } from "./proposer.js";

export interface ClusterSettings {
  readonly clusterId: string;
  /** Configured epoch. After a restore it exceeds the epoch in the state, and the leader begins a new epoch. */
  readonly clusterEpoch: number;
  readonly initialFeatureLevel: number;
}

interface BootstrapOptions {
  readonly env: Env;
  readonly state: StateMachine;
  readonly raft: () => RaftNode;
  readonly cluster: ClusterSettings;
}

export class Bootstrap {
  readonly #options: BootstrapOptions;
  readonly #proposer: Proposer;
  #isProposed = false;

  constructor(options: BootstrapOptions, proposer: Proposer) {
    this.#options = options;
    this.#proposer = proposer;
  }

  /**
   * Proposes the first entry if there is none. Call it while this replica leads and has applied the entries of all
   * earlier leaders. A connected founder of an older build lowers the level to its own. One that connects later is
   * refused.
   */
  check(): void {
    const { env, state, cluster } = this.#options;
    if (state.site !== null || this.#isProposed) return;
    this.#isProposed = true;
    const raft = this.#options.raft();
    const { clusterId, clusterEpoch, initialFeatureLevel } = cluster;
    const supported = raft.featureLevels();
    const older = raft.status().members.filter(({ id }) => (supported.get(id) ?? Infinity) < initialFeatureLevel);
    const level = Math.min(initialFeatureLevel, ...older.map(({ id }) => supported.get(id)!));
    const answered = (result: CommandResult): void => {
      this.#isProposed = false;
      // After a failure, admit older builds again: one may lead next and bootstrap the cluster at its own level.
      if (!result.ok) raft.requireFeatureLevel(state.featureLevel);
      else if (older.length > 0)
        env.log.warn("the cluster begins at a lower feature level, because some founders run an older build", {
          featureLevel: level,
          replicas: older.map(({ id }) => id).join(", "),
          advice: "replace their build, then run: ananta cluster upgrade",
        });
    };
    const submission = (command: Command, reply: (result: CommandResult) => void) => ({
      submitted: { origin: null, command },
      deadlineAtMs: Infinity,
      reply,
    });
    const keys = { hashKey: hex(env.entropy(8)), muxKey: hex(env.entropy(16)) };
    const entry = [submission({ kind: "bootstrap", clusterId, clusterEpoch, ...keys }, answered)];
    if (level > FEATURE_LEVEL_FIRST) entry.push(submission({ kind: "raise-level", level }, () => undefined));
    raft.requireFeatureLevel(level);
    this.#proposer.propose(entry);
  }
}
