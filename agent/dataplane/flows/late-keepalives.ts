/**
 * Sends a keepalive to a backend a second after a reset, to test whether it still has the connection. Two cases:
 *
 * - This host aborted the connection. An answer shows that the reset was lost, and gets another reset.
 * - The remote reset it, and the backend has sent a segment since, which may have crossed the reset. The backend's
 *   reset to the keepalive ends the entry, which would otherwise count as open for its whole idle time.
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
      offload.read(entry); // the kernel may have newer acknowledgement numbers
      const isInDoubt = !nat.isDetached(entry) && (isAborted(nat, entry) || !nat.isClosed(entry));
      if (isInDoubt && !sendKeepalive(this.#parts, entry, out)) return;
      this.#due.delete(entry);
    }
  }
}
