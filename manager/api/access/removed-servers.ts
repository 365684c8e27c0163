/**
 * Refuses the keys of servers that were removed from the site. A key is refused instead of a name or a serial number:
 * the name may come back with another key, and nobody has a list of the certificates that a key got.
 *
 * (R1) Each handshake, call and message is checked against the state itself, not against a copy.
 * (R2) A replica may have missed a removal. Before a call it therefore reads the newest state. Without a majority the
 *      call proceeds on the local state, and is checked again after each linearizable read and before each write.
 * (R3) The key of a Manager is refused only after the removal of its replica is committed, which may need its vote.
 * (R4) A connection from before a rotation of the CA stays valid only if the state maps its key to its identity.
 * (R5) A credential is accepted only while the state lists it as valid. An unlisted one may be newer than the local
 *      state, so it is refused only after (R2).
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { type Identity, identityPath } from "../../../lib/core/identity.js";
import { type CallerFilter, type MessageStream, sleep } from "../../../lib/runtime/env.js";
import type { ReplicaView } from "../../replica-view.js";
import { isOutOfCluster } from "../../servers/server-watch.js";
import { refusal } from "../../stages/submission.js";
import { credentialState, type Server } from "../../state/servers/server-table.js";
import { readPoint } from "../read-state.js";

/** Time in ms without a leader after which this replica assumes that there is no majority. Elections are shorter. */
const ELECTION_MS = 1_000;

const endedText = (identity: Identity): string =>
  `the credential of ${identityPath(identity)} is no longer valid: make a new one with ananta credential create`;

/** True for a process of `server`. False for a joined operator program: it must reconnect to learn of a new CA. */
function isProcessOf(server: Server | null, { role, name }: Identity): boolean {
  if (server === null) return false;
  if (role === "manager") return server.nodeId !== 0 && name === String(server.nodeId);
  return name === server.name && server.roles.some((own) => own === (role === "operator" ? "manager" : role));
}

export class RemovedServers implements CallerFilter {
  readonly #replica: ReplicaView;
  readonly #listeners: (() => void)[] = [];
  /** Time in ms at which the stored state was loaded. */
  #loadedAtMs = 0;

  constructor(replica: ReplicaView) {
    this.#replica = replica;
  }

  /** (R1) */
  refusal(identity: Identity): string | null {
    const { env, state } = this.#replica;
    const { key = "", role, generation = Infinity } = identity;
    const server = state.servers.withKey(key);
    if (generation < state.servers.generation && !isProcessOf(server, identity))
      return `the site has replaced the CA of ${identityPath(identity)}: get a new certificate`; // (R4)
    const credential = state.servers.credential(key);
    if (credential !== null && credentialState(credential, env.clock.wallMs()) !== "valid") return endedText(identity);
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

  /** (R1) Returns the stream, which ends before a message to a refused key, as its connection soon will. */
  checking<Out>(stream: MessageStream<Out, never>): MessageStream<Out, never> {
    const { peer, identity } = stream;
    const send = (message: Out): boolean => {
      const problem = identity && this.refusal(identity);
      if (problem !== null) stream.end(new AnantaError("UNAVAILABLE", problem));
      return stream.send(message);
    };
    return { peer, identity, send, end: (error) => stream.end(error), listen: (listener) => stream.listen(listener) };
  }

  /**
   * (R2) Checks the key on the newest state, and resolves with the replica view for the call's handler. Rejects with
   * UNAUTHENTICATED if the key is refused, and with UNAVAILABLE or BEHIND if this replica has a leader but does not
   * catch up in time. With `mayBeBehind`, a lagging replica proceeds as if there were no majority.
   */
  async confirm(identity: Identity, deadlineMs: number, mayBeBehind: boolean): Promise<ReplicaView> {
    const replica = this.#replica;
    const isNewest = await this.#readNewest(deadlineMs, mayBeBehind);
    this.check(identity);
    if (identity.isCredential === true && replica.state.servers.credential(identity.key ?? "") === null)
      throw new AnantaError("UNAUTHENTICATED", endedText(identity), { tls: true }); // (R5)
    // Credentials revoked after the backup still look valid until the new epoch's first entry is applied.
    if (identity.isCredential === true && replica.state.clusterEpoch < replica.config.clusterEpoch)
      throw new AnantaError("UNAVAILABLE", "this replica was restored, and takes no credential before it has a leader");
    if (isNewest) return replica;
    const view: ReplicaView = {
      ...replica,
      whenCaughtUp: (waitMs) => replica.whenCaughtUp(waitMs).then(() => this.check(identity)), // ends `readPoint`
      submit: (submitted, submitMs, wanted) => {
        const untilMs = replica.env.clock.nowMs() + submitMs;
        return readPoint(view, false, submitMs).then(
          () => replica.submit(submitted, Math.max(1, untilMs - replica.env.clock.nowMs()), wanted),
          (caught: unknown) => refusal(AnantaError.from(caught)),
        );
      },
    };
    return view;
  }

  /** Waits for the newest state. Resolves with false if there is no majority, or after a delay with `mayBeBehind`. */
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
      // A starved replica takes seconds to notice that it has lost its majority, so it keeps checking during the read.
      const read = readPoint(replica, false, Math.max(0, untilMs - clock.nowMs())).then(() => true);
      while ((await Promise.race([read, sleep(clock, ELECTION_MS / 4)])) !== true) if (hasNoMajority()) return false;
    }
    return true;
  }
}
