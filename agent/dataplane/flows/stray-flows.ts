/**
 * Reports stray flows to all MUXes (`dataplane/stray-flows.ts`). These are inbound flows of this host's machines that a
 * MUX without state of them would send to another DIP. They are found by walking over the NAT entries:
 *
 *   - after a change of the tables at once, after 1 s and after 4 more: a message may be lost, or a MUX may still be
 *     starting
 *   - every minute while there are stray flows, because MUXes forget flows that they do not see
 */
import type { Ipv4 } from "../../../core/brands.js";
import { FASTPATH_ADDRESS } from "../../../dataplane/fastpath-message.js";
import { type PacketBatch, WIRE_LINK } from "../../../dataplane/packet-batch.js";
import {
  type FourWords,
  STRAY_FLOWS_MAX,
  STRAY_FLOWS_PORT,
  type StrayFlow,
  writeStrayFlows,
} from "../../../dataplane/stray-flows.js";
import { buildUdpPacket } from "../../../packet/build.js";
import { TunnelWriter } from "../../../packet/tunnel.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../packet/ipv4.js";
import { isIpv6Number } from "../tables/addresses.js";
import type { HostParts } from "../host-parts.js";
import { HALF_OPEN, INBOUND } from "./nat-state.js";
import type { SecondChance } from "../second-chance.js";
import type { PacketSender } from "../packet-sender.js";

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
  readonly #sender: PacketSender;
  #version = 0;
  /** Number of walks since the last change. */
  #walks = 0;
  #dueMs = Infinity;
  /** Next entry of the current walk; null: no walk is in progress. */
  #next: number | null = null;
  #found = 0;

  constructor(parts: HostParts, chance: SecondChance, sender: PacketSender) {
    this.#parts = parts;
    this.#chance = chance;
    this.#sender = sender;
  }

  tick(nowMs: number, out: PacketBatch): void {
    const { tables } = this.#parts;
    if (this.#version !== tables.selectionVersion) {
      this.#version = tables.selectionVersion;
      this.#walks = 0;
      this.#dueMs = Math.min(this.#dueMs, nowMs + AFTER_CHANGE_MS[0]);
    }
    if (this.#next === null && nowMs >= this.#dueMs) {
      this.#next = 0;
      this.#found = 0;
      this.#walks++;
      this.#dueMs = Infinity;
    }
    if (this.#next !== null) this.#walk(nowMs, out);
  }

  #walk(nowMs: number, out: PacketBatch): void {
    const { nat, tables } = this.#parts;
    let entry = this.#next ?? 0;
    const end = Math.min(nat.capacity, entry + ENTRIES_PER_TICK);
    const bySlot = new Map<number, StrayFlow[]>();
    // Each message goes to every MUX. The next tick continues with the first flow that finds no room.
    let messages = Math.floor(out.freePackets / Math.max(1, tables.muxAddresses().length));
    for (; entry < end; entry++) {
      if (!nat.isLive(entry) || nat.direction[entry] !== INBOUND || !this.#isStray(entry)) continue;
      const slot = nat.dipSlot(entry);
      const flows = bySlot.get(slot) ?? [];
      if (flows.length % STRAY_FLOWS_MAX === 0 && --messages < 0) break;
      flows.push(this.#flow(entry));
      bySlot.set(slot, flows);
      this.#found++;
    }
    for (const [slot, flows] of bySlot)
      for (let at = 0; at < flows.length; at += STRAY_FLOWS_MAX)
        this.#report(slot, flows.slice(at, at + STRAY_FLOWS_MAX), out);
    this.#next = entry === nat.capacity ? null : entry;
    if (this.#next !== null) return;
    this.count = this.#found;
    const pauseMs = AFTER_CHANGE_MS[this.#walks] ?? (this.#found > 0 ? AGAIN_MS : Infinity);
    this.#dueMs = Math.min(this.#dueMs, nowMs + pauseMs);
  }

  #isStray(entry: number): boolean {
    const { nat, reserved } = this.#parts;
    const protocol = nat.protocol(entry);
    if (protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_UDP) return false;
    if (nat.queues.queueOf[entry] === HALF_OPEN || nat.isClosed(entry)) return false;
    return !reserved.isHairpin(nat.remote(entry)) && !this.#chance.reaches(entry);
  }

  #flow(entry: number): StrayFlow {
    const { nat } = this.#parts;
    return {
      remote: this.#words(nat.remote(entry)),
      vip: this.#words(nat.vip(entry)),
      remotePort: nat.remotePort(entry),
      vipPort: nat.vipPort(entry),
      protocol: nat.protocol(entry),
    };
  }

  #words(address: number): FourWords {
    const [a = 0, b = 0, c = 0, d = 0] = this.#parts.addresses.wordsOf(address);
    return [a, b, c, d];
  }

  /** Sends the flows of one machine to every MUX. */
  #report(slot: number, flows: readonly StrayFlow[], out: PacketBatch): void {
    const { tables, answers, counters } = this.#parts;
    const key = tables.fastpathKey(slot);
    if (key === null) return; // the site has no master key
    const nobody = (FASTPATH_ADDRESS >>> 0) as Ipv4;
    const message = buildUdpPacket({
      source: nobody,
      destination: nobody,
      sourcePort: STRAY_FLOWS_PORT,
      destinationPort: STRAY_FLOWS_PORT,
      payload: writeStrayFlows(tables.dipId(slot), flows, key),
    });
    const locator = tables.locator(slot);
    const isIpv6 = isIpv6Number(locator);
    const outerBytes = this.#sender.outerBytes(slot);
    const tunnel = new TunnelWriter().set(answers.format, 4, 0, 0);
    for (const mux of tables.muxAddresses()) {
      if (isIpv6Number(mux) !== isIpv6) continue;
      const at = out.reserve(outerBytes + message.length, WIRE_LINK);
      if (at < 0) return;
      out.arena.set(message, at + outerBytes);
      this.#sender.writeBetween(out.view, at, tunnel, locator, mux, message.length);
      counters.sentPackets++;
      counters.sentBytes += outerBytes + message.length;
    }
  }
}
