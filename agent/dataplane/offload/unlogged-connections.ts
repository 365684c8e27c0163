/**
 * Creates NAT entries for connections that the kernel has begun without logging them, in a flood or a stall. A scan
 * finds the established ones. A handshake is looked up when one of its segments reaches the pipeline:
 *
 *     the backend refuses a segment   -> the client may have chosen another backend (C7 in `second-chance.ts`)
 *     the endpoint has been removed   -> the kernel no longer translates the flow
 *     the entry's SYN was returned    -> the backend may have accepted another copy of it
 */
import type { UnloggedFlow } from "../../../lib/dataplane/offloaded-flow.js";
import { TokenBucket } from "../../../lib/dataplane/token-bucket.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { startsTcpFlow } from "../../../lib/packet/parse.js";
import { TCP_ACK, TCP_ACKNOWLEDGEMENT, TCP_RST } from "../../../lib/packet/tcp.js";
import { isReturned } from "../flows/tcp-track.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { endOf } from "../records/flow-ends.js";
import type { InheritedFlows } from "./inherited-flows.js";
import type { TrackerStages } from "./tracker.js";

/** Minimum interval in ms between scans. A scan takes up to 50 ms. */
const SCAN_MS = 500;
/** Rate of refused handshakes that get an entry. Forged segments can cause them, and each stays for four minutes. */
const REFUSALS_PER_SECOND = 100;

type Stages = Pick<TrackerStages, "life" | "pinned" | "sticky"> & { readonly inherited: InheritedFlows };

export class UnloggedConnections {
  readonly #parts: HostParts;
  readonly #stages: Stages;
  readonly #refusals = new TokenBucket(REFUSALS_PER_SECOND, REFUSALS_PER_SECOND);
  #scanAtMs = 0;

  constructor(parts: HostParts, stages: Stages) {
    this.#parts = parts;
    this.#stages = stages;
  }

  tick(nowMs: number): void {
    const { offload, nat, tables } = this.#parts;
    if (nowMs < this.#scanAtMs || tables.count("dip") === 0 || !nat.hasInboundRoom) return;
    const flows = offload.takeUnlogged();
    if (flows === null) return;
    this.#scanAtMs = nowMs + SCAN_MS;
    for (const flow of flows) this.#adopt(flow, nowMs);
  }

  /** Call it before the entry of a backend's packet is looked up. */
  fromBackend({ inner, dipId, source, destination }: HostPacket, nowMs: number): void {
    const { addresses, rules } = this.#parts;
    const isRefusal = inner.protocol === PROTOCOL_TCP && (inner.tcpFlags & (TCP_RST | TCP_ACK)) === TCP_RST;
    if (!isRefusal || !this.#stages.life.unknown.hasRefused(nowMs)) return;
    const backend = { dipId, dip: addresses.wordsOf(source), dipPort: inner.sourcePort };
    const flow = rules.findUnlogged(backend, addresses.wordsOf(destination), inner.destinationPort);
    if (flow !== null && this.#refusals.take(nowMs)) this.#takeOver(flow, nowMs);
  }

  /** Call it before the DIP of a decapsulated packet is chosen. */
  fromWire(packet: HostPacket, nowMs: number): void {
    const { addresses, rules } = this.#parts;
    const { inner, source, destination } = packet;
    if (inner.protocol !== PROTOCOL_TCP || startsTcpFlow(inner) || !this.#stages.life.unknown.hasRefused(nowMs)) return;
    this.#replaceReturned(packet, nowMs);
    if (rules.removed.isEmpty) return;
    for (const endpoint of rules.removed.at(addresses.wordsOf(destination), inner.destinationPort))
      this.#takeOver(rules.findUnlogged(endpoint, addresses.wordsOf(source), inner.sourcePort), nowMs);
  }

  /** Replaces the entry of a SYN that went back to the MUX, if the segment acknowledges an answer to another copy. */
  #replaceReturned({ batch, inner, source, destination: vip, slot }: HostPacket, nowMs: number): void {
    const { addresses, nat, rules, tables } = this.#parts;
    const { sourcePort, destinationPort, transportOffset } = inner;
    const entry = nat.findAtLocator(source, vip, sourcePort, destinationPort, PROTOCOL_TCP, slot, tables.locators);
    if (entry === NOT_FOUND || !isReturned(nat, entry)) return;
    const [dip, client] = [addresses.wordsOf(nat.dip(entry)), addresses.wordsOf(nat.remoteInside(entry))];
    const backend = { dipId: tables.dipId(nat.dipSlot(entry)), dip, dipPort: nat.dipPort(entry) };
    const ack = batch.view.getInt32(transportOffset + TCP_ACKNOWLEDGEMENT);
    const flow = rules.findUnlogged(backend, client, nat.remotePortInside(entry), ack);
    if (flow !== null) this.#stages.life.end(entry, endOf(nat, entry), nowMs); // first, to make room in a full table
    this.#takeOver(flow, nowMs);
  }

  /** Adopts the flow, and sends its next packets through the pipeline. */
  #takeOver(flow: UnloggedFlow | null, nowMs: number): void {
    const entry = flow === null ? NOT_FOUND : this.#adopt(flow, nowMs);
    if (entry !== NOT_FOUND) this.#parts.offload.takeBack(entry);
  }

  #adopt(flow: UnloggedFlow, nowMs: number): number {
    const { inherited, pinned, sticky, life } = this.#stages;
    const entry = inherited.adoptConnection(flow, nowMs);
    if (entry === NOT_FOUND) return NOT_FOUND;
    pinned.adopted(entry, nowMs);
    if (!flow.isHalfOpen) sticky.track(entry, nowMs);
    life.onChange(entry, false);
    return entry;
  }
}
