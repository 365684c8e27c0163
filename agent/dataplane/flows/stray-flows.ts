/**
 * Reports stray flows to all MUXes (`lib/dataplane/stray-flows.ts`). These are inbound flows of this host's machines
 * that a MUX without state of them would send to another DIP. They are found by walking over the NAT entries:
 *
 *   - after a change of the tables at once, after 1 s and after 4 more: a message may be lost, or a MUX may still be
 *     starting
 *   - every minute while there are stray flows, because MUXes forget flows that they do not see
 *
 * A former member that fails its probes causes the same three walks. They disown its flows (`disowned-flows.ts`).
 */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import type { HostParts } from "../host-parts.js";
import type { PacketSender } from "../packet-sender.js";
import type { SecondChance } from "../second-chance.js";
import type { DisownedFlows } from "./disowned-flows.js";
import { FlowReports } from "./flow-reports.js";
import { HALF_OPEN, INBOUND } from "./nat-state.js";

/** Pauses in ms before the walks after a change. */
const AFTER_CHANGE_MS = [0, 1_000, 4_000] as const;
/** Pause in ms while there are stray flows. MUXes forget a silent flow after four minutes. */
const AGAIN_MS = 60_000;
/** Number of entries checked per tick, which takes less than 1 ms. A walk over 131,072 entries takes 0.7 s. */
const ENTRIES_PER_TICK = 4_096;

export class StrayFlows {
  /** Number of stray flows that the last complete walk found. */
  count = 0;
  readonly #parts: HostParts;
  readonly #chance: SecondChance;
  readonly #disowned: DisownedFlows;
  readonly #strayReports: FlowReports;
  readonly #disownedReports: FlowReports;
  /** DIPs that have failed a probe, with the number of walks that are left for each. */
  readonly #failed = new Map<number, number>();
  #version = 0;
  /** Number of walks since the last change. */
  #walks = 0;
  #dueMs = Infinity;
  /** Next entry of the current walk; null: no walk is in progress. */
  #next: number | null = null;
  #found = 0;

  constructor(parts: HostParts, chance: SecondChance, disowned: DisownedFlows, sender: PacketSender) {
    this.#parts = parts;
    this.#chance = chance;
    this.#disowned = disowned;
    this.#strayReports = new FlowReports(parts, sender, "stray");
    this.#disownedReports = new FlowReports(parts, sender, "disowned");
  }

  /** Disowns the flows of datagrams of a machine that has failed a probe. */
  machineFailed(dipId: number, nowMs: number): void {
    this.#failed.set(dipId, AFTER_CHANGE_MS.length);
    this.#changed(nowMs);
  }

  tick(nowMs: number, out: PacketBatch): void {
    const { tables } = this.#parts;
    if (this.#version !== tables.selectionVersion) {
      this.#version = tables.selectionVersion;
      this.#changed(nowMs);
    }
    if (this.#next === null && nowMs >= this.#dueMs) {
      this.#next = 0;
      this.#found = 0;
      this.#walks++;
      this.#dueMs = Infinity;
    }
    if (this.#next !== null) this.#walk(nowMs, out);
  }

  #changed(nowMs: number): void {
    this.#walks = 0;
    this.#dueMs = Math.min(this.#dueMs, nowMs + AFTER_CHANGE_MS[0]);
  }

  #walk(nowMs: number, out: PacketBatch): void {
    const { nat, tables } = this.#parts;
    const [strays, disowned] = [this.#strayReports, this.#disownedReports];
    let entry = this.#next ?? 0;
    const end = Math.min(nat.capacity, entry + ENTRIES_PER_TICK);
    // Each message goes to every MUX. The next tick continues with the first flow that finds no room.
    const messagesMax = Math.floor(out.freePackets / Math.max(1, tables.muxAddresses().length));
    for (; entry < end; entry++) {
      if (!nat.isLive(entry) || nat.direction[entry] !== INBOUND) continue;
      const dipId = tables.dipId(nat.dipSlot(entry));
      const isDisowned =
        this.#disowned.mayDisown(entry) && (this.#failed.has(dipId) || this.#disowned.isAtDownMember(entry));
      if (!isDisowned && !this.#isStray(entry, nowMs)) continue;
      const reports = isDisowned ? disowned : strays;
      if (strays.messages + disowned.messages >= messagesMax && !reports.hasRoomFor(dipId)) break;
      reports.addEntry(entry);
      if (isDisowned) this.#disowned.endIfLeft(entry, nowMs);
      else this.#found++;
    }
    strays.send(out);
    disowned.send(out);
    this.#next = entry === nat.capacity ? null : entry;
    if (this.#next === null) this.#endWalk(nowMs);
  }

  #endWalk(nowMs: number): void {
    this.count = this.#found;
    for (const [dipId, left] of this.#failed) {
      if (left > 1) this.#failed.set(dipId, left - 1);
      else this.#failed.delete(dipId);
    }
    const pauseMs = AFTER_CHANGE_MS[this.#walks] ?? (this.#found > 0 ? AGAIN_MS : Infinity);
    this.#dueMs = Math.min(this.#dueMs, nowMs + pauseMs);
  }

  #isStray(entry: number, nowMs: number): boolean {
    const { nat, reserved, tables } = this.#parts;
    const protocol = nat.protocol(entry);
    if (protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_UDP) return false;
    if (nat.queues.queueOf[entry] === HALF_OPEN || nat.isClosed(entry)) return false;
    if (nat.vip(entry) === tables.address[nat.dipSlot(entry)]) return false; // from machine to machine
    return !reserved.isHairpin(nat.remote(entry)) && !this.#chance.reaches(entry, nowMs);
  }
}
