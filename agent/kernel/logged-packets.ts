/** Passes packets to the tracker that the kernel has translated and sent by itself (`agent/kernel/bpf/host-log.h`). */
import { dipOfCookie } from "../../lib/dataplane/kernel-ports.js";
import { LoggedBatch, TRACKED } from "../../lib/dataplane/logged-batch.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { FROM_CARRIED, FROM_WIRE, type LoggedPacket, type PacketLog } from "./packet-log.js";
import { idleMs, type KernelClock, seenNow, SYSTEM_CLOCK } from "./seen-clock.js";
import type { DipsOfPort } from "../io/dips-of-port.js";

export type ReadLog = Pick<PacketLog, "waiting" | "read" | "takeOverflow">;

/** Returns the DIPs behind the interface with this index. Null: it leads to the wire. Undefined: it is gone. */
export type DipsAt = (interfaceIndex: number) => Pick<DipsOfPort, "link"> | null | undefined;

export class LoggedPackets {
  readonly #log: ReadLog;
  readonly #dipsAt: DipsAt;
  readonly #clock: KernelClock;
  readonly #batch = new LoggedBatch();

  constructor(log: ReadLog, dipsAt: DipsAt, clock = SYSTEM_CLOCK) {
    this.#clock = clock;
    this.#log = log;
    this.#dipsAt = dipsAt;
  }

  /**
   * Passes all packets that are in the log now to `track`. Packets logged meanwhile wait for the next call, or the loop
   * would never end under load. `ageMs`: time since the packets of a batch arrived.
   */
  pass(track: (batch: PacketBatch, ageMs: number) => void): void {
    const batch = this.#batch;
    const now = seenNow(this.#clock);
    let seen = 0;
    const flush = (): void => {
      if (batch.count > 0) track(batch, idleMs(now, seen));
      batch.clear();
    };
    const add = (packet: LoggedPacket): void => {
      const { length, head } = packet;
      const isFull = batch.freePackets === 0 || batch.usedBytes + Math.max(length, head.length) > TRACKED.bytes;
      if (packet.seen !== seen || isFull) flush();
      seen = packet.seen;
      const link = packet.interface === FROM_CARRIED ? dipOfCookie(packet.cookie) : WIRE_LINK;
      const dips = packet.interface === FROM_WIRE || link !== WIRE_LINK ? null : this.#dipsAt(packet.interface);
      if (dips === undefined) return;
      // `isFull` ensures room for all of `head`. The next packet overwrites any bytes beyond this packet's length.
      batch.arena.set(head, batch.reserve(length, link));
      batch.tags[batch.count - 1] = packet.cookie;
      batch.carriedBy[batch.count - 1] = packet.source;
      batch.setSummary(packet.summary);
      dips?.link(batch, batch.count - 1);
    };
    let left = this.#log.waiting();
    for (; left > 0; left--) {
      const packet = this.#log.read();
      if (packet === null) break;
      add(packet);
    }
    // The overflow map's packets are newer than the log's, so read them only once the log is drained.
    if (left === 0) for (const packet of this.#log.takeOverflow()) add(packet);
    flush();
  }
}
