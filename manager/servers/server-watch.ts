/**
 * Reconciles the Raft membership with the list of servers. The leader takes one step at a time, each derived from the
 * state and the membership alone, so that any later leader continues where it stopped:
 *
 *     join:      member --> its Manager becomes a learner --> a voter, when `chooseVoters` says so
 *     removal:   leaving --> its Manager loses its vote --> is removed --> key refused --> MUX and host forgotten
 *
 * (I1) A key is refused only after the removal of its Manager is committed, because that may need its vote.
 * (I2) MUX and host are deleted only after they are disconnected, so that no lease is renewed and no port granted.
 * (I3) A leader that leaves first transfers leadership. If the only voter demoted itself and then restarted, it might
 *      be alone with that entry, and would refuse its vote to every shorter log (raft/core/election.ts, E8).
 */
import { endpointText } from "../../lib/core/address.js";
import { nodeId, type NodeId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Timer } from "../../lib/runtime/env.js";
import { ManagerListChanges } from "../projection/manager-list.js";
import type { MembershipChange, RaftStatus } from "../raft/index.js";
import type { ReplicaView } from "../replica-view.js";
import type { ServerChange } from "../state/servers/server-changes.js";
import type { Server } from "../state/servers/server-table.js";
import { ANSWERS_MS, chooseVoters } from "./voters.js";

const COMMIT_MS = 5_000;
/** Time in ms without an answer after which a learner replaces a voter. A restart of a process is shorter. */
const VOTER_SILENCE_MS = 30_000;
/** (I2) Time in ms from the refusal of a key here until its connections to all replicas have ended. */
export const CUT_OFF_MS = 2_500;

/** (I1) True if the server has no Manager, or its Manager is not in the newest membership, which is committed. */
export function isOutOfCluster({ nodeId: id }: Server, status: RaftStatus): boolean {
  const isSettled = status.membershipIndex <= status.commitIndex;
  return id === 0 || (status.members.every((member) => member.id !== id) && isSettled);
}

/** Node ids of the servers that are no members any more. */
export const leavingNodes = (servers: readonly Server[]): ReadonlySet<number> =>
  new Set(servers.flatMap(({ phase, nodeId: id }) => (phase === "member" ? [] : [id])));

/** Commits a change of the server list as a command of the Managers themselves. Throws if it is refused. */
export async function commitServerChange(replica: ReplicaView, change: ServerChange): Promise<void> {
  const result = await replica.submit({ origin: null, command: { kind: "change-servers", change } }, COMMIT_MS);
  if (!result.ok) throw new AnantaError(result.code, result.message);
}

type Step = MembershipChange | { readonly kind: "hand-over"; readonly id: NodeId };

/** Returns the step that transfers leadership to one of `next`, or first promotes one; null: none of them answers. */
function handOver({ peers, voters }: RaftStatus, next: readonly NodeId[]): Step | null {
  const able = peers.filter(
    ({ id, lastHeardMsAgo }) => next.includes(id) && (lastHeardMsAgo ?? Infinity) <= ANSWERS_MS,
  );
  const voter = able.find(({ id }) => voters.includes(id));
  if (voter !== undefined) return { kind: "hand-over", id: voter.id };
  return able[0] === undefined ? null : { kind: "promote", id: able[0].id, replacing: null };
}

export class ServerWatch {
  readonly #replica: ReplicaView;
  readonly #disconnect: () => void;
  readonly #isLeading: () => boolean;
  readonly #managers: ManagerListChanges;
  /** Time in ms since which each key is refused here. */
  readonly #refusedSinceMs = new Map<string, number>();
  #timer: Timer | null = null;
  #leading: { readonly term: number; readonly sinceMs: number } | null = null;
  #isBusy = false;
  /** Last problem that was logged. */
  #problem = "";

  /** `disconnect` ends the connections of refused keys. */
  constructor(replica: ReplicaView, { isLeading, disconnect }: { isLeading: () => boolean; disconnect: () => void }) {
    this.#replica = replica;
    this.#disconnect = disconnect;
    this.#isLeading = isLeading;
    this.#managers = new ManagerListChanges(replica);
  }

  start(): void {
    this.#timer = this.#replica.ticker.add(() => this.#check());
    this.#check();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #check(): void {
    const { env, state } = this.#replica;
    const status = this.#replica.raft().status();
    const servers = state.servers.all();
    const { managers } = this.#managers.take();
    if (managers !== undefined) env.rememberManagers?.(managers);
    this.#cutOff(servers, status);
    if (!this.#isLeading() || this.#isBusy || status.changing) return;
    if (this.#leading?.term !== status.term) this.#leading = { term: status.term, sinceMs: env.clock.nowMs() };
    const change = this.#changeOfServers(servers, status);
    if (change !== null) {
      this.#attempt(change.kind, commitServerChange(this.#replica, change));
      return;
    }
    const step = this.#changeOfMembers(servers, status, env.clock.nowMs() - this.#leading.sinceMs);
    if (step === null) return;
    const raft = this.#replica.raft();
    this.#attempt(
      step.kind,
      step.kind === "hand-over" ? raft.transferLeadership(step.id) : raft.changeMembership(step),
    );
  }

  #cutOff(servers: readonly Server[], status: RaftStatus): void {
    const refused = this.#refusedSinceMs;
    const added = servers.filter(
      (one) => one.phase !== "member" && !refused.has(one.publicKey) && isOutOfCluster(one, status),
    );
    if (added.length === 0) return;
    for (const { publicKey } of added) refused.set(publicKey, this.#replica.env.clock.nowMs());
    this.#disconnect();
  }

  #changeOfServers(servers: readonly Server[], { removed }: RaftStatus): ServerChange | null {
    const retired = servers.find((one) => one.phase === "member" && removed.some((id) => id === one.nodeId));
    if (retired !== undefined) return { kind: "retire-manager", nodeId: retired.nodeId };
    const gone = servers.find((one) => one.phase === "leaving" && this.#isCutOff(one));
    return gone === undefined ? null : { kind: "forget", publicKey: gone.publicKey };
  }

  /** (I2) True once the server is disconnected and its MUX is not live, or is the last one, which is never lost. */
  #isCutOff({ publicKey, name }: Server): boolean {
    const { env, state } = this.#replica;
    const live = state.muxes().filter((mux) => mux.state === "live");
    const refusedMs = env.clock.nowMs() - (this.#refusedSinceMs.get(publicKey) ?? Infinity);
    return refusedMs >= CUT_OFF_MS && (live.length === 1 || live.every((mux) => mux.name !== name));
  }

  #changeOfMembers(servers: readonly Server[], status: RaftStatus, leadingMs: number): Step | null {
    const leaving = leavingNodes(servers);
    const learner = status.members.find(({ id, role }) => leaving.has(id) && role === "learner");
    if (learner !== undefined) return { kind: "remove", id: learner.id };
    const voters = this.#voters(servers, status, leadingMs);
    if (voters !== null && leaving.has(status.id)) return handOver(status, voters); // (I3)
    if (voters !== null && voters.join() !== status.voters.join()) return { kind: "set-voters", voters };
    const isMissing = ({ phase, nodeId: own }: Server): boolean =>
      phase === "member" && own !== 0 && status.members.every(({ id }) => id !== own);
    const joined = servers.find(isMissing);
    if (joined === undefined) return null;
    const [address, service] = [
      endpointText(joined.address, joined.raftPort),
      endpointText(joined.address, joined.apiPort),
    ];
    return { kind: "add-learner", member: { id: nodeId(joined.nodeId), address, service } };
  }

  /** Returns the voters that the cluster should have; null: leave them as they are. */
  #voters(servers: readonly Server[], status: RaftStatus, leadingMs: number): RaftStatus["voters"] | null {
    const leaving = leavingNodes(servers);
    if (status.voters.some((id) => leaving.has(id)))
      return chooseVoters(status, { leaving, voterSilenceMs: ANSWERS_MS });
    // An operator who adds replicas by hand also chooses the voters.
    if (!status.members.every(({ id }) => servers.some((server) => server.nodeId === id))) return null;
    // A new leader has no recent answers of its peers yet, so it must not count any voter as silent.
    return chooseVoters(status, {
      leaving,
      voterSilenceMs: leadingMs < VOTER_SILENCE_MS ? Infinity : VOTER_SILENCE_MS,
    });
  }

  /** Stays busy until the step has ended. If it fails, a later check finds it still needed and repeats it. */
  #attempt(step: string, work: Promise<void>): void {
    this.#isBusy = true;
    void work
      .then(
        () => "",
        (caught: unknown) => AnantaError.from(caught).message,
      )
      .then((problem) => {
        if (problem !== "" && problem !== this.#problem)
          this.#replica.env.log.info("a change of the servers must wait", { step, problem });
        this.#problem = problem;
        this.#isBusy = false;
      });
  }
}
