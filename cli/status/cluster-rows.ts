/** Replicas, MUXes and hosts as the tables of the command line show them. */
import type { ReplicaStatus } from "../../lib/client/client.js";
import type { ananta } from "../../proto/gen/wire.js";

export interface ReplicaRow {
  /** Null: the replica did not answer, and no other replica lists its address. */
  readonly nodeId: number | null;
  readonly address: string;
  /** "leader", "follower", "candidate" and so on, or "unreachable". */
  readonly state: string;
  /** "voter", "learner" or "leaving", per the most up-to-date replica; "none": not in the Raft membership. */
  readonly membership: string;
  readonly answer: ReplicaStatus | null;
  /** Reason why the replica does not answer or does not vote; otherwise "". */
  readonly note: string;
}

export interface MuxRow {
  /** Index and counters from the replica with the newest data. */
  readonly mux: ananta.v1.MuxStatus;
  /** Node ids of the replicas that the MUX is connected to. */
  readonly connectedTo: readonly number[];
}

export interface HostRow {
  readonly host: ananta.v1.HostStatus;
  /** Node ids of the replicas that the host is connected to. */
  readonly connectedTo: readonly number[];
}

/** All reports about hosts. Every replica that answers reports each host. */
export const reportedHosts = (replicas: readonly ReplicaRow[]): readonly ananta.v1.HostStatus[] =>
  replicas.flatMap(({ answer }) => answer?.hosts ?? []);
