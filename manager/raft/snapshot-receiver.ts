/**
 * Receives a snapshot in chunks, in order. Each chunk is durable before it is acknowledged. The snapshot becomes the
 * state only through the core (`install-snapshot`), and only when it is complete and matches the offered digest.
 *
 *   offer --> "from chunk n on"      n > 0 when the same snapshot (same digest) was begun before, from any sender
 *   chunk --> written, acknowledged; the first chunk out of order is answered with "again from n on"
 *   last  --> everything is read back and compared with the digest, then acknowledged
 *
 * (Y1) While the core installs a snapshot, no other is received, so that its chunks are not overwritten.
 */
import type { NodeId } from "../../lib/core/brands.js";
import type { Log } from "../../lib/runtime/env.js";
import type { SnapshotMeta } from "./core/types.js";
import type { RaftStorage, ReceivingSnapshot, StoredSnapshot } from "./storage/storage.js";
import type { RaftTransport, SnapshotChunk, SnapshotOffer } from "./transport/transport.js";

/**
 * Maximum number of chunks that wait to be written. A sender has half as many in flight. Chunks that do not fit are
 * requested again.
 */
const WAITING_CHUNKS_MAX = 8;
/** Bytes that must stay free when a snapshot is accepted, so that the log does not run out of disk space. */
export const SPACE_KEPT_BYTES = 16 * 1024 * 1024;

type Storage = Pick<RaftStorage, "receiveSnapshotChunk" | "verifyReceived" | "freeBytes">;

interface Receiving {
  readonly snapshot: StoredSnapshot;
  /** Number of the first chunk that is not yet durable. */
  next: number;
  /** Chunks in order, behind the one being written. */
  waiting: SnapshotChunk[];
  /** Number of the chunk that must arrive next. */
  expected: number;
  rewindAsked: boolean;
  working: boolean;
  /** An offer that arrived during a write. It is handled afterwards. */
  afterwards: (() => void) | null;
  verified: boolean;
}

interface LogState {
  /** The log already includes the snapshot, so the sender is told that nothing is missing. */
  readonly held: boolean;
  readonly installing: boolean;
}

export interface SnapshotReceiverOptions {
  readonly id: NodeId;
  readonly storage: Storage;
  readonly transport: Pick<RaftTransport, "sendTransfer">;
  readonly log: Log;
  readonly failed: (error: unknown) => void;
}

export class SnapshotReceiver {
  readonly #options: SnapshotReceiverOptions;
  #receiving: Receiving | null = null;
  #refusedFor: string | null = null;

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  /** Resumes a transfer that an earlier process began, from the chunks found in storage. */
  resume({ snapshot, next }: ReceivingSnapshot): void {
    this.#receiving = begun(snapshot, next);
  }

  /** Handles an offer. It is checked again after each wait, because other messages arrive meanwhile. */
  offered(offer: SnapshotOffer, stateNow: () => LogState, free: number | null = null): void {
    const { storage, log, failed } = this.#options;
    const state = stateNow();
    const { snapshot } = offer;
    if (state.held) {
      this.#acknowledge(offer.from, offer, snapshot.digest, snapshot.chunkCount, true);
      return;
    }
    if (state.installing) return; // (Y1)
    const known = this.#receiving;
    if (known?.working === true) {
      known.waiting = [];
      known.afterwards = () => this.offered(offer, stateNow); // the current write finishes first
      return;
    }
    if (known !== null && isSame(known.snapshot, snapshot)) {
      known.waiting = [];
      known.expected = known.next;
      known.rewindAsked = false;
      if (known.next === snapshot.chunkCount && !known.verified) this.#work(known, offer);
      else this.#acknowledge(offer.from, offer, snapshot.digest, known.next, true);
      return;
    }
    if (free === null) storage.freeBytes().then((bytes) => this.offered(offer, stateNow, bytes), failed);
    else if (free >= snapshot.byteCount + SPACE_KEPT_BYTES) {
      this.#receiving = begun(snapshot, 0);
      this.#acknowledge(offer.from, offer, snapshot.digest, 0, true);
    } else if (this.#refusedFor !== snapshot.digest) {
      this.#refusedFor = snapshot.digest;
      log.warn("no room for a snapshot", { index: snapshot.meta.index, bytes: snapshot.byteCount, free });
    }
  }

  received(chunk: SnapshotChunk, state: LogState): void {
    const receiving = this.#receiving;
    if (receiving === null || receiving.snapshot.digest !== chunk.digest || state.installing) return; // (Y1)
    if (state.held) {
      this.#acknowledge(chunk.from, chunk, chunk.digest, receiving.snapshot.chunkCount, true);
      return;
    }
    if (chunk.number !== receiving.expected || receiving.waiting.length >= WAITING_CHUNKS_MAX) {
      if (chunk.number < receiving.expected || receiving.rewindAsked) return; // a duplicate, or requested again already
      receiving.rewindAsked = true;
      this.#acknowledge(chunk.from, chunk, chunk.digest, receiving.expected, true);
      return;
    }
    receiving.rewindAsked = false;
    receiving.expected++;
    receiving.waiting.push(chunk);
    this.#work(receiving, chunk);
  }

  /** Index of the snapshot being received; 0: none. */
  get index(): number {
    return this.#receiving?.snapshot.meta.index ?? 0;
  }

  /** Returns the received snapshot of this index if it is complete, otherwise null. */
  complete(meta: SnapshotMeta): StoredSnapshot | null {
    const receiving = this.#receiving;
    if (receiving?.verified !== true) return null;
    const { index, term } = receiving.snapshot.meta;
    return index === meta.index && term === meta.term ? receiving.snapshot : null;
  }

  /** Forgets the snapshot, which has become the state. */
  installed(): void {
    this.#receiving = null;
  }

  /** Writes the waiting chunks one after another and acknowledges them to `from`. */
  #work(receiving: Receiving, from: { readonly from: NodeId; readonly term: SnapshotChunk["term"] }): void {
    if (receiving.working) return;
    receiving.working = true;
    this.#drain(receiving, from).then(
      () => {
        receiving.working = false;
        const { afterwards } = receiving;
        receiving.afterwards = null;
        afterwards?.();
      },
      (error: unknown) => this.#options.failed(error),
    );
  }

  async #drain(receiving: Receiving, from: Pick<SnapshotChunk, "from" | "term">): Promise<void> {
    const { storage, log } = this.#options;
    const { snapshot } = receiving;
    for (let chunk = receiving.waiting.shift(); chunk !== undefined; chunk = receiving.waiting.shift()) {
      await storage.receiveSnapshotChunk(snapshot, chunk.number, chunk.data);
      receiving.next = chunk.number + 1;
      if (receiving.next < snapshot.chunkCount)
        this.#acknowledge(chunk.from, chunk, snapshot.digest, receiving.next, false);
    }
    if (receiving.next < snapshot.chunkCount || receiving.verified) return;
    if (await storage.verifyReceived()) {
      receiving.verified = true;
      this.#acknowledge(from.from, from, snapshot.digest, snapshot.chunkCount, false);
      return;
    }
    log.warn("a received snapshot does not have its digest; it is fetched again", { index: snapshot.meta.index });
    receiving.next = 0;
    receiving.expected = 0;
    this.#acknowledge(from.from, from, snapshot.digest, 0, true);
  }

  #acknowledge(to: NodeId, { term }: Pick<SnapshotChunk, "term">, digest: string, next: number, rewind: boolean): void {
    const { id, transport } = this.#options;
    transport.sendTransfer(to, { kind: "snapshot-chunk-ack", from: id, term, digest, next, rewind });
  }
}

const begun = (snapshot: StoredSnapshot, next: number): Receiving => ({
  snapshot,
  next,
  waiting: [],
  expected: next,
  rewindAsked: false,
  working: false,
  afterwards: null,
  verified: false,
});

const isSame = (a: StoredSnapshot, b: StoredSnapshot): boolean =>
  a.digest === b.digest &&
  a.meta.index === b.meta.index &&
  a.meta.term === b.meta.term &&
  a.chunkCount === b.chunkCount;
