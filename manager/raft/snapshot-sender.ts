/**
 * Sends the current snapshot to one follower. It sends an offer, and the follower answers with the first chunk that it
 * needs. Then it sends chunks with a few in flight, so that the follower's fsync overlaps with the next transmission.
 * An interrupted transfer continues where it stopped, because the follower names the chunk.
 *
 * The transfer always ends with the core's install-snapshot message or with a report of failure. Otherwise the leader
 * would never send to that follower again.
 */
import type { NodeId } from "../../lib/core/brands.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { InstallSnapshot } from "./core/messages.js";
import type { RaftStorage, StoredSnapshot } from "./storage/storage.js";
import type { RaftTransport, SnapshotChunkAck } from "./transport/transport.js";

/**
 * Time limit in ms for an acknowledgement. A chunk is at most 1 MiB and one fsync. For a slower follower the transfer
 * starts again when the follower answers.
 */
const ACK_TIMEOUT_MS = 2_000;
/**
 * Maximum number of chunks in flight: enough to overlap with the follower's fsync, and at most a quarter of the outbox.
 */
export const CHUNKS_UNDER_WAY_MAX = 4;
/** Maximum number of restarts because the received chunks did not match the digest. */
const RESTARTS_MAX = 3;

export interface SnapshotSenderOptions {
  readonly to: NodeId;
  /** Message of the core. The snapshot that is sent may be newer than the one it names. */
  readonly message: InstallSnapshot;
  readonly snapshot: StoredSnapshot;
  readonly storage: Pick<RaftStorage, "readSnapshotChunk">;
  readonly transport: Pick<RaftTransport, "send" | "sendTransfer">;
  readonly clock: Clock;
  readonly finished: (delivered: boolean) => void;
  /** Called when storage could not be read. The node must stop. */
  readonly failed: (error: unknown) => void;
}

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  /** Number of the first chunk that is not yet durable at the follower. */
  #acked = 0;
  #next = 0;
  #offered = false;
  #reading = false;
  #restarts = 0;
  #timer: Timer | null = null;
  #over = false;

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
  }

  start(): void {
    const { snapshot, message, transport, to } = this.#options;
    this.#armTimer();
    transport.sendTransfer(to, { kind: "snapshot-offer", from: message.from, term: message.term, snapshot });
  }

  /** Number of chunks that are durable at the follower. */
  get acked(): number {
    return this.#acked;
  }

  acknowledged(ack: SnapshotChunkAck): void {
    const { snapshot, transport, to, message } = this.#options;
    if (this.#over || ack.digest !== snapshot.digest || ack.next > snapshot.chunkCount) return;
    if (!ack.rewind && ack.next <= this.#acked) return; // an outdated acknowledgement
    this.#armTimer();
    const anew = ack.next < this.#acked || (ack.next === 0 && this.#next >= snapshot.chunkCount);
    if (ack.rewind && anew && ++this.#restarts > RESTARTS_MAX) {
      this.#end(false);
      return;
    }
    this.#offered = true;
    this.#acked = ack.next;
    this.#next = ack.rewind ? ack.next : Math.max(this.#next, ack.next);
    if (ack.next < snapshot.chunkCount) {
      this.#sendNext();
      return;
    }
    transport.send({ order: "now", to, message: { ...message, snapshot: snapshot.meta } });
    this.#end(true);
  }

  /** Stops the transfer, because the connection broke or this node no longer leads. */
  abort(): void {
    this.#end(false);
  }

  #armTimer(): void {
    this.#timer?.cancel();
    this.#timer = this.#options.clock.setTimer(ACK_TIMEOUT_MS, () => this.#end(false));
  }

  #sendNext(): void {
    const { snapshot, storage, message, transport, to, failed } = this.#options;
    const room = this.#next < Math.min(snapshot.chunkCount, this.#acked + CHUNKS_UNDER_WAY_MAX);
    if (this.#over || !this.#offered || this.#reading || !room) return;
    const number = this.#next;
    this.#reading = true;
    storage.readSnapshotChunk(snapshot.digest, number).then((data) => {
      this.#reading = false;
      if (this.#over) return;
      if (data === null) {
        this.#end(false); // a newer snapshot replaced this one; chunks of two snapshots must not be mixed
        return;
      }
      if (number === this.#next) {
        this.#next++;
        const { from, term } = message;
        transport.sendTransfer(to, { kind: "snapshot-chunk", from, term, digest: snapshot.digest, number, data });
      } // otherwise the follower has requested another chunk meanwhile
      this.#sendNext();
    }, failed);
  }

  #end(delivered: boolean): void {
    if (this.#over) return;
    this.#over = true;
    this.#timer?.cancel();
    this.#options.finished(delivered);
  }
}
