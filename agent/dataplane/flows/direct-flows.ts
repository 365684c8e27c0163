/**
 * State of FastPath (Ananta §3.2.4) by NAT entry: whether a flow's packets go straight to the host of its other end,
 * the peer.
 *
 *     by the VIP --a MUX's redirect--> unconfirmed --the peer is ready, too--> direct
 *     direct --lifetime over, revoked, a new SYN--> by the VIP
 *     direct --no packet of the peer for SILENCE_MS--> resting --redirect, after REST_MS--> unconfirmed
 *
 * Invariants
 *  (X1) A flow goes directly only during the lifetime of its redirect, and only after the peer has shown that it got
 *       one too (F4).
 *  (X2) A flow returns to the VIP's path for at least `REST_MS` if data was sent directly and nothing came back
 *       directly for a second: the peer's host may have failed, restarted or lost the DIP, or the path may drop long
 *       packets. Data that arrives by the VIP also starts this second, because a receiver sends only acknowledgements,
 *       which get no answer.
 *  (X3) Packets of the peer are accepted somewhat longer than the redirect lives, because both ends do not learn of it
 *       at the same time.
 *
 * An entry takes 41 bytes. Packets allocate nothing.
 */
import type { RecordAllocator } from "../../../lib/dataplane/record-allocator.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";

const BY_VIP = 0;
const UNCONFIRMED = 1;
const DIRECT = 2;
const RESTING = 3;

/**
 * Time in ms without a packet of the peer after which a flow returns to the VIP's path. It is longer than delayed
 * acknowledgements (RFC 9293: 500 ms) and the first retransmissions take.
 */
const SILENCE_MS = 1_000;
/** Minimum time in ms on the VIP's path after the peer was silent. */
const REST_MS = 30_000;
/** Tolerance in ms for (X3). Two messages of one MUX cross the site in milliseconds. */
const PEER_GRACE_MS = 5_000;
/** Longest lifetime in ms that a redirect may have. MUXes use 30 s. */
const LIFETIME_MAX_MS = 60_000;
const NOT_WAITING = -1;
const NO_REDIRECT = 0;

export class DirectFlows {
  readonly #state: Uint8Array;
  readonly #until: Float64Array;
  /** Time in ms since which the flow has been waiting for a packet from the peer (X2), or `NOT_WAITING`. */
  readonly #waitingSince: Float64Array;
  /** The `index` of the flow's newest redirect or revocation, a log index. Messages with a lower one are ignored. */
  readonly #index: Float64Array;
  readonly #peers: Int32Array;
  /** Time in ms at which the last redirect expires. */
  #latestMs = -Infinity;
  /** Number of flows that returned to the VIP's path because the peer was silent. */
  fellBack = 0;

  constructor(entries: RecordAllocator) {
    this.#state = entries.column(Uint8Array);
    this.#until = entries.column(Float64Array);
    this.#waitingSince = entries.column(Float64Array);
    this.#index = entries.column(Float64Array);
    this.#peers = entries.column(Int32Array, 4);
  }

  /** Locators of the peers: four words per entry, from `entry * 4` on. */
  get peers(): Int32Array {
    return this.#peers;
  }

  /** The flow's packets go straight to the peer. */
  isDirect(entry: number, nowMs: number): boolean {
    return this.#state[entry] === DIRECT && this.#isStillDirect(entry, nowMs);
  }

  #isStillDirect(entry: number, nowMs: number): boolean {
    if (nowMs >= this.#until[entry]!) {
      this.#state[entry] = BY_VIP;
      return false;
    }
    const since = this.#waitingSince[entry]!;
    if (since === NOT_WAITING || nowMs - since < SILENCE_MS) return true;
    this.#state[entry] = RESTING;
    this.fellBack++;
    return false;
  }

  /** True while any redirect may still be valid. */
  isInUse(nowMs: number): boolean {
    return nowMs < this.#latestMs;
  }

  /**
   * Applies a redirect, or returns false if a newer message has arrived. Afterwards `isUnconfirmed` says whether the
   * peer still has to confirm the redirect.
   */
  redirect(entry: number, peer: AddressWords, lifetimeMs: number, index: number, nowMs: number): boolean {
    if (index < this.#index[entry]!) return false;
    this.#index[entry] = index;
    const isSamePeer = this.#isPeer(entry, peer[0], peer[1], peer[2], peer[3]);
    const isDirect = isSamePeer && this.isDirect(entry, nowMs);
    const rests =
      isSamePeer && this.#state[entry] === RESTING && nowMs < this.#waitingSince[entry]! + SILENCE_MS + REST_MS;
    this.#peers.set(peer, entry * 4);
    this.#until[entry] = nowMs + Math.min(lifetimeMs, LIFETIME_MAX_MS);
    this.#latestMs = Math.max(this.#latestMs, this.#until[entry]);
    if (isDirect || rests) return true;
    this.#state[entry] = UNCONFIRMED;
    this.#waitingSince[entry] = NOT_WAITING;
    return true;
  }

  /** Applies a revocation. False: a newer message is known, or there was no redirect. */
  revoke(entry: number, index: number): boolean {
    if (index < this.#index[entry]! || this.#until[entry] === NO_REDIRECT) return false;
    this.forget(entry);
    this.#index[entry] = index;
    return true;
  }

  /** Call this when the flow ends, or when its ports start a new one. */
  forget(entry: number): void {
    this.#state[entry] = BY_VIP;
    this.#until[entry] = NO_REDIRECT;
    this.#index[entry] = 0;
  }

  /** This host has a redirect, and the peer has not confirmed it yet. */
  isUnconfirmed(entry: number): boolean {
    return this.#state[entry] === UNCONFIRMED;
  }

  /** The packet with this outer header came from the flow's peer. */
  isFromPeer(entry: number, { source0, source1, source2, source3 }: PacketHeader, nowMs: number): boolean {
    if (this.#until[entry] === NO_REDIRECT || nowMs >= this.#until[entry]! + PEER_GRACE_MS) return false; // (X3)
    return this.#isPeer(entry, source0, source1, source2, source3);
  }

  /** Records a packet from the peer, which confirms that the peer has a redirect, too. */
  receivedFromPeer(entry: number, nowMs: number): void {
    if (this.#state[entry] === RESTING) return; // the path from the peer works, the one to it may not
    this.#waitingSince[entry] = NOT_WAITING;
    if (this.#state[entry] === UNCONFIRMED && nowMs < this.#until[entry]!) this.#state[entry] = DIRECT;
  }

  /** Starts the `SILENCE_MS` timer of a direct flow (X2). Call it when data goes to the peer or comes by the VIP. */
  awaitPeer(entry: number, nowMs: number): void {
    if (this.#state[entry] === DIRECT && this.#waitingSince[entry] === NOT_WAITING) this.#waitingSince[entry] = nowMs;
  }

  #isPeer(entry: number, a: number, b: number, c: number, d: number): boolean {
    const peers = this.#peers;
    const at = entry * 4;
    return peers[at + 3] === d && peers[at + 2] === c && peers[at + 1] === b && peers[at] === a;
  }
}
