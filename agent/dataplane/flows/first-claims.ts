/**
 * Claims the flows that backends begin from the ports of a rule (`lib/dataplane/claimed-flows.ts`). Their datagrams
 * wait until every MUX has sent its receipt, because an answer may come back at once, and through any MUX.
 *
 * The list of MUXes may include dead ones. A MUX that has missed a receipt is not awaited until it sends one again.
 */
import { NOTICE_PORT, RECEIPT_PORT, TOKEN_BYTES, writeFirstClaim } from "../../../lib/dataplane/claimed-flows.js";
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { FIRST_CLAIM, type HostMessage } from "../../../lib/dataplane/host-message.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { readFlowList, type ReportedFlow } from "../../../lib/dataplane/pinned-flows.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import { PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { FROM_MUX, type HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";
import { END_REPLACED } from "../records/flow-ends.js";
import { isIpv6Number, NO_ADDRESS } from "../tables/addresses.js";
import { DONE, type Verdict } from "../verdict.js";
import type { FlowLife } from "./flow-life.js";
import { flowOfEntry } from "./flow-reports.js";
import type { PinnedFlowReporter } from "./pinned-flows.js";

/** Interval in ms at which a claim is repeated. `WAIT_MS`: longest wait for receipts, which usually take 1 ms. */
const AGAIN_MS = 100;
const WAIT_MS = 500;
/** Maximum number of waiting flows, and of all their datagrams. Further datagrams are sent without waiting. */
const FLOWS_MAX = 1_024;
const DATAGRAMS_MAX = 4_096;

interface Claim {
  readonly message: HostMessage;
  /** Addresses of the MUXes whose receipts are missing. */
  readonly awaited: Set<number>;
  /** Translated packets, oldest first. */
  readonly datagrams: Uint8Array[];
  readonly endMs: number;
  againMs: number;
}

export interface ClaimStages {
  readonly messages: MuxMessages;
  readonly pinned: Pick<PinnedFlowReporter, "claimed">;
  readonly life: Pick<FlowLife, "end">;
}

/** True for a packet to `FASTPATH_ADDRESS` that is a receipt or a notice. */
export const isAboutClaim = ({ protocol, destinationPort }: PacketHeader): boolean =>
  protocol === PROTOCOL_UDP && (destinationPort === RECEIPT_PORT || destinationPort === NOTICE_PORT);

export class FirstClaims {
  readonly #parts: HostParts;
  readonly #stages: ClaimStages;
  /** Open claims by NAT entry. The entry's index is also the token that receipts return. */
  readonly #claims = new Map<number, Claim>();
  readonly #silentMuxes = new Set<number>();
  readonly #scratch = new PacketBatch({ packets: 1 });
  #datagrams = 0;

  constructor(parts: HostParts, stages: ClaimStages) {
    this.#parts = parts;
    this.#stages = stages;
  }

  get isWaiting(): boolean {
    return this.#claims.size > 0;
  }

  /** True if the datagrams of the entry must pass `hold`. */
  holds(entry: number): boolean {
    return this.#claims.size > 0 && this.#datagrams < DATAGRAMS_MAX && this.#claims.has(entry);
  }

  /** Claims the flow of `packet.entry`, which is new. */
  begin({ entry, dipId, slot }: HostPacket, nowMs: number, out: PacketBatch): void {
    const { tables } = this.#parts;
    const message = { kind: FIRST_CLAIM, dipId, content: writeFirstClaim(entry, flowOfEntry(this.#parts, entry)) };
    const muxes = tables.muxAddresses().filter((mux) => isIpv6Number(mux) === tables.hasIpv6Locator(slot));
    this.#stages.messages.send(message, out, muxes);
    const awaited = new Set(muxes.filter((mux) => !this.#silentMuxes.has(mux)));
    const mayWait = awaited.size > 0 && this.#claims.size < FLOWS_MAX && !this.#claims.has(entry);
    if (mayWait)
      this.#claims.set(entry, { message, awaited, datagrams: [], endMs: nowMs + WAIT_MS, againMs: nowMs + AGAIN_MS });
    this.#stages.pinned.claimed(nowMs, mayWait);
  }

  /** Queues the packet that `send` writes until the entry's claim is confirmed or times out. */
  hold(entry: number, send: (out: PacketBatch) => Verdict): Verdict {
    this.#scratch.clear();
    const verdict = send(this.#scratch);
    if (verdict !== DONE) return verdict;
    this.#claims.get(entry)!.datagrams.push(this.#scratch.packet(0).slice()); // `holds` was true
    this.#datagrams++;
    return DONE;
  }

  /** Ends a UDP flow at the locator of `slot` that another backend has claimed, if its endpoint has `sendFirst`. */
  giveUp(slot: number, remote: number, remotePort: number, vip: number, vipPort: number, nowMs: number): void {
    const { nat, tables, offload } = this.#parts;
    const entry = nat.findAtLocator(remote, vip, remotePort, vipPort, PROTOCOL_UDP, slot, tables.locators);
    if (entry === NOT_FOUND) return;
    const { endpoints } = tables;
    if (!endpoints.sendsFirst(endpoints.find(vip, PROTOCOL_UDP, vipPort, tables.dipId(nat.dipSlot(entry))))) return;
    offload.takeBack(entry);
    this.#stages.life.end(entry, END_REPLACED, nowMs);
  }

  /** Handles a decapsulated packet for which `isAboutClaim` is true. */
  message({ batch, outer, inner, origin, slot }: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    if (origin !== FROM_MUX) return DROP.unknown_encapsulator;
    const bytes = inner.offset + inner.totalBytes - inner.payloadOffset;
    const content = new DataView(batch.view.buffer, inner.payloadOffset, bytes);
    if (inner.destinationPort === NOTICE_PORT)
      for (const flow of readFlowList(content) ?? []) this.#lose(flow, slot, nowMs);
    else if (bytes === TOKEN_BYTES) this.#confirm(content.getUint32(0), this.#parts.addresses.findSource(outer), out);
    return DONE;
  }

  #lose({ remote, remotePort, vip, vipPort }: ReportedFlow, slot: number, nowMs: number): void {
    const { addresses } = this.#parts;
    const numbers = [addresses.takeWords(...remote), addresses.takeWords(...vip)] as const;
    if (!numbers.includes(NO_ADDRESS)) this.giveUp(slot, numbers[0], remotePort, numbers[1], vipPort, nowMs);
    for (const number of numbers) if (number !== NO_ADDRESS) addresses.release(number);
  }

  #confirm(entry: number, mux: number, out: PacketBatch): void {
    this.#silentMuxes.delete(mux);
    const claim = this.#claims.get(entry);
    if (claim?.awaited.delete(mux) === true && claim.awaited.size === 0) this.#release(entry, claim, out);
  }

  tick(nowMs: number, out: PacketBatch): void {
    for (const [entry, claim] of this.#claims) {
      const { message, awaited, endMs, againMs } = claim;
      if (awaited.size > 0 && nowMs >= endMs) {
        for (const mux of awaited) this.#silentMuxes.add(mux);
        awaited.clear();
        this.#stages.pinned.claimed(nowMs, false);
      }
      if (awaited.size === 0) this.#release(entry, claim, out);
      else if (nowMs >= againMs) {
        claim.againMs = nowMs + AGAIN_MS;
        const muxes = [...awaited].filter((mux) => this.#parts.tables.isMux(mux));
        this.#stages.messages.send(message, out, muxes);
      }
    }
  }

  /** Sends the claim's queued datagrams. Those that do not fit into `out` are sent with a later tick. */
  #release(entry: number, { datagrams }: Claim, out: PacketBatch): void {
    while (datagrams.length > 0 && out.append(datagrams[0]!)) {
      datagrams.shift();
      this.#datagrams--;
    }
    if (datagrams.length === 0) this.#claims.delete(entry);
  }
}
