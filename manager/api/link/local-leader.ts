/** This replica as the leader. It accepts any number of requests, because the queues of its stages are limited. */
import type { HostId, LogIndex } from "../../../lib/core/brands.js";
import type { ReplicaView } from "../../replica-view.js";
import type { HostsReport } from "../../stages/host-watch.js";
import type { OverloadReport } from "../../stages/isolation.js";
import type { MuxReport } from "../../stages/mux-pool-management.js";
import type { Pipeline } from "../../stages/pipeline.js";
import type { Submission } from "../../stages/submission.js";
import type { Leader } from "../../leader.js";

export class LocalLeader implements Leader {
  readonly openMax = { snat: Infinity, others: Infinity };
  readonly #replica: Pick<ReplicaView, "quorumAgeMs" | "config">;
  readonly #pipeline: Pipeline;

  constructor(replica: Pick<ReplicaView, "quorumAgeMs" | "config">, pipeline: Pipeline) {
    this.#replica = replica;
    this.#pipeline = pipeline;
  }

  submit(submission: Submission): void {
    this.#pipeline.submit(submission);
  }

  muxReported(report: MuxReport): void {
    this.#pipeline.muxReported(report);
  }

  hostReported(host: HostId, index: LogIndex): void {
    this.#pipeline.hostReported(host, index);
  }

  overloadReported(report: OverloadReport): void {
    this.#pipeline.overloadReported(report);
  }

  hostsReported(report: HostsReport): void {
    this.#pipeline.hostWatch.report(report);
  }

  hostAnswered(host: HostId): void {
    this.#pipeline.hostAnswered(host);
  }

  confirmedRenewal(name: string, bootId: string): number {
    if (!confirmsRenewals(this.#replica)) return 0;
    const reports = this.#pipeline.muxPool.confirmations();
    return reports.find((report) => report.name === name && report.bootId === bootId)?.renewal ?? 0;
  }

  leadingMs(): number {
    return this.#pipeline.muxPool.leadingMs();
  }
}

/** True if this leader may confirm MUX lease renewals. Without a recent quorum it must not keep a MUX announcing. */
export const confirmsRenewals = ({ quorumAgeMs, config }: Pick<ReplicaView, "quorumAgeMs" | "config">): boolean =>
  quorumAgeMs() < config.mux.leaseMs / 4;
