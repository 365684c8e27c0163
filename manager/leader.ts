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
  /** Reports what a MUX with a stream to this replica has in force. */
  muxReported(report: MuxReport): void;
  /** Reports what a host with a stream to this replica has in force. */
  hostReported(host: HostId, index: LogIndex): void;
  /** Not stored: a MUX that is still overloaded repeats its report within 500 ms. */
  overloadReported(report: OverloadReport): void;
  /** Not stored: MUXes report on hosts every second. */
  hostsReported(report: HostsReport): void;
  /** Reports that a host has answered a request of the leader. */
  hostAnswered(host: HostId): void;
  /** Number of the newest renewal that the leader has counted for this process of a MUX; 0: none known. */
  confirmedRenewal(name: string, bootId: string): number;
  /** Time in ms since the leader was elected, or since its event loop last stalled; 0: unknown. */
  leadingMs(): number;
}
