/**
 * The leader's knowledge of one peer's log, and its rate of sending (Raft §5.3 `nextIndex`, `matchIndex`).
 *
 *   probe      --(an append was accepted)-->   replicate
 *   replicate  --(rejection, unreachable)-->   probe
 *   probe      --(entries compacted)------->   snapshot  --(installed or failed)--> probe
 *
 * - probe: the index where the logs agree is an estimate; send one append, then wait for its answer or the next
 *   heartbeat's.
 * - replicate: send appends without waiting, within the window.
 * - snapshot: the state is sent separately; no appends.
 *
 * (I6) matchIndex < nextIndex. matchIndex never decreases, except to 0 when the peer restarts (it may have lost its
 * disk).
 */
import { assert } from "../../../lib/core/assert.js";
import type { LogIndex, NodeId } from "../../../lib/core/brands.js";
import { Inflights } from "./inflights.js";

const asIndex = (value: number): LogIndex => value as LogIndex;

export class Progress {
  readonly id: NodeId;
  readonly inflights: Inflights;
  state: "probe" | "replicate" | "snapshot" = "probe";
  matchIndex: LogIndex = asIndex(0);
  nextIndex: LogIndex;
  /** In state probe: an append was sent and not yet answered. */
  probeSent = false;
  /** In state snapshot: index of the snapshot being sent. */
  snapshotIndex: LogIndex = asIndex(0);
  /** Highest commit index sent to this peer. */
  sentCommitIndex: LogIndex = asIndex(0);
  /** Highest heartbeat round that the peer answered. */
  ackedRound = 0;
  /** Core tick of the peer's last answer of any kind; null: none yet. */
  lastHeardTick: number | null = null;
  /** Core tick until which the peer has promised to grant no vote (read-index.ts, Q5). */
  promisedUntilTick = 0;
  /** Active ticks in which the peer has answered heartbeats and lacked entries, since it last stored one. */
  stalledTicks = 0;
  /** False when the peer lost its hard state. Its answers then count towards no quorum. */
  counts = true;
  /**
   * Active tick at which the peer was removed from the membership; null: it is a member. A removed peer still gets the
   * log entries that say so, and is then forgotten.
   */
  departingSince: number | null = null;

  constructor(id: NodeId, nextIndex: LogIndex, window: { readonly appendsMax: number; readonly bytesMax: number }) {
    this.id = id;
    this.nextIndex = nextIndex;
    this.inflights = new Inflights(window.appendsMax, window.bytesMax);
  }

  get paused(): boolean {
    switch (this.state) {
      case "probe":
        return this.probeSent;
      case "replicate":
        return this.inflights.full;
      case "snapshot":
        return true;
    }
  }

  becomeProbe(): void {
    // A completely sent snapshot may have arrived although its answer was lost. Probing after it costs nothing.
    this.nextIndex = asIndex(Math.max(this.matchIndex, this.state === "snapshot" ? this.snapshotIndex : 0) + 1);
    this.state = "probe";
    this.probeSent = false;
    this.inflights.clear();
  }

  becomeReplicate(): void {
    this.state = "replicate";
    this.nextIndex = asIndex(this.matchIndex + 1);
    this.inflights.clear();
  }

  becomeSnapshot(snapshotIndex: LogIndex): void {
    this.state = "snapshot";
    this.snapshotIndex = snapshotIndex;
    this.inflights.clear();
  }

  /** Returns to probing after a failed snapshot transfer. The peer's log is as unknown as before. */
  snapshotFailed(): void {
    this.snapshotIndex = asIndex(0);
    this.becomeProbe();
    this.probeSent = true; // wait for an answer to a heartbeat before the next attempt
  }

  /**
   * Resets the progress, because a new process answers for this peer and may have lost what the old one acknowledged.
   */
  restarted(lastIndex: LogIndex): void {
    this.matchIndex = asIndex(0);
    this.snapshotIndex = asIndex(0);
    this.sentCommitIndex = asIndex(0);
    this.stalledTicks = 0;
    this.state = "probe";
    this.probeSent = false;
    this.nextIndex = asIndex(lastIndex + 1);
    this.inflights.clear();
  }

  /** Records that an append up to `lastIndex` was sent. */
  sent(lastIndex: LogIndex, bytes: number): void {
    if (this.state === "probe") {
      this.probeSent = true;
      return;
    }
    if (lastIndex >= this.nextIndex) {
      this.inflights.add(lastIndex, bytes);
      this.nextIndex = asIndex(lastIndex + 1);
    }
  }

  /** Records an acknowledgement. Returns true when it is new. */
  acknowledged(matchIndex: LogIndex): boolean {
    this.inflights.freeUpTo(matchIndex);
    if (matchIndex >= this.nextIndex) this.nextIndex = asIndex(matchIndex + 1);
    if (matchIndex <= this.matchIndex) return false;
    this.matchIndex = matchIndex;
    this.stalledTicks = 0;
    assert(this.matchIndex < this.nextIndex, "matchIndex < nextIndex"); // (I6)
    return true;
  }

  /** Handles a rejection. Returns false when it is outdated and changes nothing. */
  rejected(rejectedIndex: LogIndex, agreeIndex: LogIndex): boolean {
    if (this.state === "replicate") {
      if (rejectedIndex <= this.matchIndex) return false;
      this.becomeProbe();
      return true;
    }
    if (this.state === "snapshot" || this.nextIndex - 1 !== rejectedIndex) return false;
    this.nextIndex = asIndex(Math.max(Math.min(rejectedIndex, agreeIndex + 1), this.matchIndex + 1));
    this.probeSent = false;
    return true;
  }
}
