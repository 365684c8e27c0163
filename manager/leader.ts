/**
 * The leader of the Managers, as seen by the other parts of a replica: this replica itself (`LocalLeader`) or another
 * one (`RemoteLeader`).
 */
import type { HostId, LogIndex } from "../lib/core/brands.js";
import type { HostsReport } from "./stages/host-watch.js";
import type { OverloadReport } from "./stages/isolation.js";
import type { MuxReport } from "./stages/mux-pool-management.js";
import type { Submission } from "./stages/submission.js";

export interface Leader {
  /** Maximum number of requests that this replica may have open at the leader. */
  readonly openMax: { readonly snat: number; readonly others: number };
  /** Calls `submission.reply` exactly once. Refuses with NOT_LEADER, or LEADERSHIP_LOST if the outcome is unknown. */
  submit(submission: Submission): void;
  /** Reports the log index in force at a MUX that has a stream to this replica. */
  muxReported(report: MuxReport): void;
  /** Reports the log index in force at a host that has a stream to this replica. */
  hostReported(host: HostId, index: LogIndex): void;
  /** Reports a MUX's overload. A lost report is not retried: an overloaded MUX sends the next within 500 ms. */
  overloadReported(report: OverloadReport): void;
  /** Reports the results of a MUX's host probes. A lost report is not retried: MUXes send one every second. */
  hostsReported(report: HostsReport): void;
  /** Reports that a host has answered a request of the leader. */
  hostAnswered(host: HostId): void;
  /** Number of the newest lease renewal that the leader has received from this MUX process; 0: none known. */
  confirmedRenewal(name: string, bootId: string): number;
  /** Time in ms since the leader was elected, or since its event loop last stalled; 0: unknown. */
  leadingMs(): number;
}
