/**
 * Asks a backend, a moment after a reset, whether it still has the connection.
 *
 *     this host has aborted it          -> an answer shows that the reset was lost, and gets another one
 *     the remote has reset it, and the  -> that segment may have crossed the reset on its way. The backend's reset then
 *     backend has sent a segment since     ends the entry, which would otherwise count as open for its whole idle time
 */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import type { HostParts } from "../host-parts.js";
import { sendKeepalive } from "./idle-answers.js";
import { isAborted } from "./tcp-track.js";

const DELAY_MS = 1_000;

export class LateKeepalives {
  readonly #parts: HostParts;
  /** Time in ms of the keepalive, by entry. Oldest first. */
  readonly #due = new Map<number, number>();

  constructor(parts: HostParts) {
    this.#parts = parts;
  }

  add(entry: number, nowMs: number): void {
    this.#due.delete(entry);
    this.#due.set(entry, nowMs + DELAY_MS);
  }

  remove(entry: number): void {
    this.#due.delete(entry);
  }

  send(nowMs: number, out: PacketBatch): void {
    const { nat, offload } = this.#parts;
    for (const [entry, atMs] of this.#due) {
      if (nowMs < atMs) return;
      offload.read(entry); // the kernel may have later numbers
      const isInDoubt = !nat.isDetached(entry) && (isAborted(nat, entry) || !nat.isClosed(entry));
      if (isInDoubt && !sendKeepalive(this.#parts, entry, out)) return;
      this.#due.delete(entry);
    }
  }
}
