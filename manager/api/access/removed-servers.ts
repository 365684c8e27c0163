/**
 * Refuses the keys of servers that were removed from the site. A key is refused instead of a name or a serial number:
 * the name may come back with another key, and nobody has a list of the certificates that a key got.
 *
 * (R1) Each handshake, call and message is checked against the state itself, not against a copy.
 * (R2) A replica may have missed a removal. Before a call it therefore reads the newest state. Without a majority it
 *      cannot; the call then goes on with the state here, and is checked again before anything is written.
 * (R3) The key of a Manager is refused only after the removal of its replica is committed, which may need its vote.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import type { Identity } from "../../../lib/core/identity.js";
import type { CallerFilter } from "../../../lib/runtime/env.js";
import type { ReplicaView } from "../../replica-view.js";
import { isOutOfCluster } from "../../servers/server-watch.js";
import { refusal } from "../../stages/submission.js";
import { readPoint } from "../read-state.js";

/** Time in ms that a call waits for a leader before it counts as one without a majority. Elections are shorter. */
const ELECTION_MS = 1_000;

export class RemovedServers implements CallerFilter {
  readonly #replica: ReplicaView;
  readonly #listeners: (() => void)[] = [];
  /** Time in ms at which the stored state was loaded. */
  #loadedAtMs = 0;

  constructor(replica: ReplicaView) {
    this.#replica = replica;
  }

  /** (R1) */
  refusal({ key, role }: Identity): string | null {
    const server = key === undefined ? null : this.#replica.state.servers.withKey(key);
    if (server === null || server.phase === "member") return null;
    if (server.phase === "leaving") {
      const status = this.#replica.raft().status();
      const isMember = status.members.some(({ id }) => id === server.nodeId);
      if (isMember || (role === "manager" && !isOutOfCluster(server, status))) return null; // (R3)
    }
    return `server ${server.name} was removed from the site: run ananta leave there, and join again`;
  }

  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Ends the connections of all keys that are refused by now. */
  disconnect(): void {
    for (const listener of this.#listeners) listener();
  }

  loaded(): void {
    this.#loadedAtMs = this.#replica.env.clock.nowMs();
  }

  /** Throws UNAUTHENTICATED if the key is refused. */
  check(identity: Identity): void {
    const problem = this.refusal(identity);
    if (problem !== null) throw new AnantaError("UNAUTHENTICATED", problem, { tls: true });
  }

  /**
   * (R2) Resolves with the replica as the handler of a call may use it. Rejects with UNAUTHENTICATED if the key is
   * refused, and with UNAVAILABLE or BEHIND if this replica has a leader, but not its state in time. With
   * `mayBeBehind`, a replica that catches up goes on like one without a majority.
   */
  async confirm(identity: Identity, deadlineMs: number, mayBeBehind: boolean): Promise<ReplicaView> {
    const replica = this.#replica;
    const isNewest = await this.#readNewest(deadlineMs, mayBeBehind);
    this.check(identity);
    if (isNewest) return replica;
    return {
      ...replica,
      submit: async (submitted, submitMs, wanted) => {
        const untilMs = replica.env.clock.nowMs() + submitMs;
        try {
          await readPoint(replica, false, submitMs);
          this.check(identity);
        } catch (caught) {
          return refusal(AnantaError.from(caught));
        }
        return replica.submit(submitted, Math.max(1, untilMs - replica.env.clock.nowMs()), wanted);
      },
    };
  }

  /** Resolves with false if this replica has no leader, and has had time to find one. */
  async #readNewest(deadlineMs: number, mayBeBehind: boolean): Promise<boolean> {
    const replica = this.#replica;
    const { clock } = replica.env;
    const untilMs = clock.nowMs() + deadlineMs;
    const hasNoMajority = (): boolean =>
      replica.leader() === null && Math.min(replica.quorumAgeMs(), clock.nowMs() - this.#loadedAtMs) >= ELECTION_MS;
    if (hasNoMajority()) return false;
    try {
      await readPoint(replica, false, Math.min(ELECTION_MS, deadlineMs));
    } catch {
      if (mayBeBehind || hasNoMajority()) return false;
      await readPoint(replica, false, Math.max(0, untilMs - clock.nowMs()));
    }
    return true;
  }
}
