/**
 * Follows Raft's view of the leader: begins and ends the leadership of this replica, and connects it to another leader.
 *
 * (I1) This replica leads only once everything that earlier leaders committed is applied here.
 */
import type { HostId, NodeId, Term } from "../../../lib/core/brands.js";
import type { Leader } from "../../leader.js";
import type { Acknowledgements } from "../../projection/acknowledgements.js";
import type { RaftStatus, ServiceLinks } from "../../raft/index.js";
import type { ReplicaView } from "../../replica-view.js";
import type { Pipeline } from "../../stages/pipeline.js";
import { replicas } from "../methods.js";
import { askReplica } from "../other-replicas.js";
import { LeaderRequests } from "./leader-requests.js";
import { LocalLeader } from "./local-leader.js";
import { RemoteLeader } from "./remote-leader.js";
import { ReplicaService } from "./replica-service.js";

export interface LeadershipOptions {
  readonly replica: ReplicaView;
  readonly pipeline: Pipeline;
  readonly acknowledgements: Acknowledgements;
  /** Asks hosts over their streams to this replica. */
  readonly askHosts: (hosts: readonly HostId[], reportHealth: boolean) => void;
  /** Called with an unexpected error, which indicates a bug. */
  readonly failed: (error: unknown) => void;
}

export class Leadership implements ServiceLinks {
  /** Requests of this replica to the leader. */
  readonly requests: LeaderRequests;
  /** Serves the followers while this replica leads. */
  readonly followers: ReplicaService;
  readonly #options: LeadershipOptions;
  readonly #local: LocalLeader;
  readonly #remote: RemoteLeader;
  #known: { readonly nodeId: NodeId; readonly term: Term } | null = null;

  constructor(options: LeadershipOptions) {
    const { replica, pipeline, acknowledgements, askHosts, failed } = options;
    const { state, env } = replica;
    this.#options = options;
    this.#local = new LocalLeader(replica, pipeline);
    this.#remote = new RemoteLeader({
      replica,
      acknowledgements,
      askHosts,
      reachable: (isReachable) => {
        if (!pipeline.isLeading) this.requests.setLeader(isReachable ? this.#remote : null);
      },
    });
    this.followers = new ReplicaService(replica, pipeline);
    this.requests = new LeaderRequests({
      clock: env.clock,
      snatTenant: ({ origin, command }) => {
        if (command.kind !== "allocate-snat") return null;
        // The SNAT queue may refuse a request as "not executed", so the retry of an executed request bypasses it.
        if (origin !== null && state.decisionOn(origin).kind !== "execute") return null;
        return state.dip(command.dipId)?.tenant ?? "unknown";
      },
      failed,
    });
  }

  /** Destination of reports and lease renewals. While there is no leader, `RemoteLeader` discards them. */
  get leader(): Leader {
    return this.#options.pipeline.isLeading ? this.#local : this.#remote;
  }

  /** The replica that Raft names as leader; null while there is none. */
  get known(): { readonly nodeId: NodeId; readonly term: Term } | null {
    return this.#known;
  }

  leaderTroubleMs(): number {
    return this.#remote.troubleMs();
  }

  reaches(peer: NodeId, bytes: number, deadlineMs: number): Promise<boolean> {
    const { replica } = this.#options;
    const address = replica.members().find(({ nodeId }) => nodeId === peer)?.apiAddress;
    if (!address) return Promise.resolve(false);
    return askReplica(replica, address, replicas.echo, { padding: new Uint8Array(bytes) }, deadlineMs).then(
      () => true,
      () => false,
    );
  }

  roleChanged({ role, term, leader }: RaftStatus): void {
    const { replica } = this.#options;
    replica.env.log.info("role changed", { role, term, leader });
    if (role !== "leader") this.#stopLeading();
    this.#known = leader === null ? null : { nodeId: leader, term };
    this.#remote.follow(leader === replica.config.nodeId ? null : this.#known);
  }

  /** Begins to lead. Call it when everything committed before is applied (I1). */
  startLeading(term: Term): void {
    const { replica, pipeline, acknowledgements } = this.#options;
    replica.env.log.info("started to lead", { term });
    pipeline.startLeading(term);
    for (const report of acknowledgements.muxes()) pipeline.muxReported(report);
    for (const [host, index] of acknowledgements.hosts()) pipeline.hostReported(host, index);
    this.requests.setLeader(this.#local);
    this.followers.startLeading();
    pipeline.caughtUp();
  }

  stop(): void {
    this.#stopLeading();
    this.requests.stop();
    this.#remote.stop();
  }

  #stopLeading(): void {
    const { replica, pipeline } = this.#options;
    if (!pipeline.isLeading) return;
    replica.env.log.info("stopped leading", {});
    this.requests.setLeader(null);
    pipeline.stopLeading();
    this.followers.stopLeading();
  }
}
