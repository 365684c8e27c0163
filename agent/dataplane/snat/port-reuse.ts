/** Gives a new flow a free SNAT port, or the port of a flow that is over, on the terms of `reuse-terms.ts`. */
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { readTimestamp, TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import type { FlowLife } from "../flows/flow-life.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { mayReuse } from "../flows/tcp-track.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { endOf } from "../records/flow-ends.js";
import { NO_PORT, type TakenPorts } from "./port-search.js";
import { endOfBackend, followersOf, isOwnAttemptReset } from "./reuse-terms.js";

export class PortReuse implements TakenPorts {
  readonly #parts: HostParts;
  readonly #life: FlowLife;
  /** Sequence number and TCP timestamp of the SYN that needs a port. The timestamp is -1 if the SYN has none. */
  #sequence = 0;
  #timestamp = -1;
  #nowMs = 0;

  constructor(parts: HostParts, life: FlowLife) {
    this.#parts = parts;
    this.#life = life;
  }

  /**
   * Counts `packet.flow` on a port of its VIP and returns it, or `NO_PORT`. Has the effects of `SnatPorts.allocate`,
   * and may end a flow that is over.
   */
  allocate(packet: HostPacket, nowMs: number): number {
    const { ports } = this.#parts;
    const { batch, inner, dipId, flow } = packet;
    this.#nowMs = nowMs;
    if (flow.protocol === PROTOCOL_TCP) {
      this.#sequence = batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE);
      this.#timestamp = readTimestamp(batch.view, inner.transportOffset, inner.payloadOffset);
      if (this.#keepsPort(packet)) return ports.adopt(dipId, flow, nowMs) ? flow.vipPort : NO_PORT;
    }
    return ports.allocate(this, dipId, flow, nowMs);
  }

  isTaken(flow: NatFlow, port: number): boolean {
    const { nat, kernelSnat } = this.#parts;
    return nat.holderOfPort(flow, port) !== NOT_FOUND || !kernelSnat.claimPort(flow, port);
  }

  reclaim(flow: NatFlow, port: number): boolean {
    const { nat, kernelSnat } = this.#parts;
    for (let entry = nat.holderOfPort(flow, port); entry !== NOT_FOUND; entry = nat.holderOfPort(flow, port)) {
      if (!nat.hasPort(entry) || nat.sharesPort(entry) || !this.#mayFollow(entry)) return false;
      if (!kernelSnat.claimPort(flow, port, entry)) return false;
      this.#end(entry);
    }
    return kernelSnat.claimPort(flow, port);
  }

  /** Counts the flow on the port that the kernel has given it, and ends the flows that had it (`kernel-snat.ts`). */
  takeOver({ dipId, flow }: HostPacket, port: number, nowMs: number): number {
    const { nat, ports } = this.#parts;
    this.#nowMs = nowMs;
    let entry = nat.holderOfPort(flow, port);
    const wasFree = entry === NOT_FOUND;
    for (; entry !== NOT_FOUND; entry = nat.holderOfPort(flow, port)) this.#end(entry);
    flow.vipPort = port;
    return ports.adopt(dipId, flow, nowMs, wasFree) ? port : NO_PORT;
  }

  /** If the SYN may reuse the VIP port of `packet.closedEntry`, ends that entry and sets `flow.vipPort`. */
  #keepsPort(packet: HostPacket): boolean {
    const { nat, ports, kernelSnat } = this.#parts;
    const { closedEntry: entry, flow } = packet;
    if (entry === NOT_FOUND || !nat.hasPort(entry) || nat.vip(entry) !== flow.vip) return false;
    if (!ports.isUsable(nat.range[entry]!)) return false; // a recalled range would never become idle
    if (isOwnAttemptReset(nat, entry) || (!mayReuse(nat, packet, entry) && !this.#mayFollow(entry))) return false;
    if (!kernelSnat.claimPort(flow, nat.vipPort(entry), entry)) return false;
    flow.vipPort = nat.vipPort(entry);
    this.#end(entry);
    return true;
  }

  /** True if the flow of the entry is over, and the new one may have its port at once. */
  #mayFollow(entry: number): boolean {
    const { nat } = this.#parts;
    const followers = followersOf(nat, entry, this.#nowMs);
    if (followers !== "newer") return followers === "all";
    const before = nat.timestamp[entry]!;
    const isOlder = this.#timestamp >= 0 && before !== 0 && ((this.#timestamp - before) | 0) < 0;
    return ((this.#sequence - endOfBackend(nat, entry)) | 0) > 0 && !isOlder;
  }

  #end(entry: number): void {
    this.#life.end(entry, endOf(this.#parts.nat, entry), this.#nowMs);
  }
}
