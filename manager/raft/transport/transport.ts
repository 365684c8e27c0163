/**
 * Transport of messages between replicas. Messages may be lost, and Raft repairs that. Messages of one lane that arrive
 * are in order, unchanged, and from the sender they name. There are two implementations: `grpc-transport` and, for
 * tests, `loopback-transport`.
 *
 * (T1) `send` never blocks, and its queue is bounded. Messages that do not fit are dropped and reported.
 * (T2) Elections, heartbeats and reads never wait behind appends and snapshots (two lanes).
 * (T3) A message of a peer's earlier process is not delivered after its next process was announced.
 */
import type { NodeId, Term } from "../../../lib/core/brands.js";
import type { Message } from "../core/messages.js";
import type { SendNow } from "../core/ready.js";
import type { StoredSnapshot } from "../storage/storage.js";

/** Offer of a snapshot to a follower that is too far behind for the log. */
export interface SnapshotOffer {
  readonly kind: "snapshot-offer";
  readonly from: NodeId;
  readonly term: Term;
  readonly snapshot: StoredSnapshot;
}

/** One chunk of an offered snapshot. */
export interface SnapshotChunk {
  readonly kind: "snapshot-chunk";
  readonly from: NodeId;
  readonly term: Term;
  /** Digest of the snapshot, which identifies it. */
  readonly digest: string;
  /** Number of the chunk, from 0. */
  readonly number: number;
  readonly data: Uint8Array;
}

export interface SnapshotChunkAck {
  readonly kind: "snapshot-chunk-ack";
  readonly from: NodeId;
  readonly term: Term;
  readonly digest: string;
  /**
   * Number of the first chunk that is not yet durable. It equals the chunk count when all chunks are there and match
   * the digest.
   */
  readonly next: number;
  /** True: chunks from `next` on must be sent again. */
  readonly rewind: boolean;
}

export const FITNESS_STEPS = ["complaint", "trial", "passed"] as const;

/** A step in the replacement of a leader that cannot serve (`../fitness.ts`). */
export interface FitnessMessage {
  readonly kind: "fitness";
  readonly from: NodeId;
  readonly term: Term;
  readonly step: (typeof FITNESS_STEPS)[number];
  readonly probeBytes: number;
  /** With step "passed": timeout in ms for the leader's own trial. It is longer if the sender is slow. */
  readonly patienceMs: number;
}

/** Asks a peer whether it could work with the sender as its leader. */
export interface Probe {
  readonly bytes: number;
  /** True if the sender leads, and its entries do not reach the peer. */
  readonly isStalled: boolean;
  /** Time in ms that is left for the answer. */
  readonly deadlineMs: number;
}

/**
 * Reason why a peer could not work with the sender of a probe as its leader. "path": the probe or its answer was lost.
 * "api": the peer does not reach the sender's API. "disk": a write of the peer does not end. "unknown": its
 * build does not support probes.
 */
export type Obstacle = "path" | "api" | "disk" | "unknown";

/** Messages that are handled outside the Raft core. */
export type TransferMessage = SnapshotOffer | SnapshotChunk | SnapshotChunkAck | FitnessMessage;
export type PeerMessage = Message | TransferMessage;

export interface TransportListener {
  /**
   * Called for every message. `message.from` is authenticated as far as the transport can. The receiver may keep the
   * payloads.
   */
  received(message: PeerMessage): void;
  /** A message for `peer` was dropped. May be called from within `send`. */
  dropped(peer: NodeId): void;
  /** Every stream from and to `peer` is closed and connections are refused: its process has ended. */
  gone(peer: NodeId): void;
  /** A new process answers for `peer`. */
  restarted(peer: NodeId): void;
  /** Identity of `peer`'s data folder. Called at every new connection, only for replicas that joined later. */
  identified(peer: NodeId, folder: string): void;
  /** `peer` reports that this replica was removed from the cluster. May be called repeatedly. */
  removalReportedBy(peer: NodeId): void;
  /** A peer refuses this replica, for any reason. */
  refused?(): void;
  /** `peer` says that it listens at this Raft address. The listener may call `setMembers`. */
  located?(peer: NodeId, address: string): void;
  /** Answers a probe. Null: there is no obstacle. */
  probed?(peer: NodeId, probe: Probe): Promise<Obstacle | null>;
}

/**
 * Replicas to connect to. Others are answered while they are connected, because they may be members that are not yet
 * known here.
 */
export interface TransportMembers {
  /** Raft addresses "host:port". This node's own address is ignored. */
  readonly addresses: ReadonlyMap<NodeId, string>;
  /** Ids of removed replicas, which are refused. */
  readonly removed: readonly NodeId[];
}

export interface RaftTransport {
  /** Starts the transport. `folder` is the identity of this node's data folder; empty for a founder. */
  start(listener: TransportListener, folder: string): Promise<void>;
  setMembers(members: TransportMembers): void;
  /** Feature level that the build of each connected peer supports (lib/core/feature-level.ts). */
  featureLevels(): ReadonlyMap<NodeId, number>;
  /** Disconnects peers whose build supports only a lower level. */
  requireFeatureLevel(level: number): void;
  send(outgoing: SendNow): void;
  sendTransfer(to: NodeId, message: TransferMessage): void;
  /** Sends a probe, and returns why the peer could not work with this replica as leader, or null. Never rejects. */
  probe(to: NodeId, probe: Probe): Promise<Obstacle | null>;
  /** Replaces the connection that carries appends and their answers to this peer. */
  redialBulk(peer: NodeId): void;
  stop(): Promise<void>;
}

export type Lane = "control" | "bulk";

/** (T2) Returns the stream for a message: "bulk" for appends and snapshots, "control" for all others. */
export function laneOf(message: PeerMessage): Lane {
  switch (message.kind) {
    case "append-request":
    case "append-response":
    case "append-rejection":
    case "install-snapshot":
    case "snapshot-offer":
    case "snapshot-chunk":
    case "snapshot-chunk-ack":
      return "bulk";
    default:
      return "control";
  }
}

/** True when a healthy peer answers this message. */
export function expectsAnswer(message: PeerMessage): boolean {
  switch (message.kind) {
    case "append-request":
    case "pre-vote-request":
    case "vote-request":
    case "read-request":
    case "snapshot-offer":
    case "snapshot-chunk":
      return true;
    case "heartbeat":
      return message.round !== 0;
    default:
      return false;
  }
}
