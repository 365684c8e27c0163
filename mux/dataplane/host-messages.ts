/** Checks the signed messages of hosts (`lib/dataplane/host-message.ts`), and passes each to its receiver. */
import { NOTICE_PORT, readFirstClaim, RECEIPT_PORT } from "../../lib/dataplane/claimed-flows.js";
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { FASTPATH_ADDRESS } from "../../lib/dataplane/fastpath-message.js";
import {
  CLAIMED_FLOWS,
  OPENED_FLOWS,
  ORPHANED_FLOWS,
  FIRST_CLAIM,
  type HostMessage,
  isSignedBy,
  MEMBER_LOADS,
  PORT_REPORT,
  readHostMessage,
  STICKY_CLIENTS,
  STICKY_REQUEST,
  PINNED_FLOWS,
} from "../../lib/dataplane/host-message.js";
import { readMemberLoads, readPortReport } from "../../lib/dataplane/member-reports.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { readClientList } from "../../lib/dataplane/sticky-clients.js";
import { readFlowList, HOST_MESSAGE_PORT, writeFlowList } from "../../lib/dataplane/pinned-flows.js";
import { TokenBucket } from "../../lib/dataplane/token-bucket.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { parsePacket } from "../../lib/packet/parse.js";
import { innerLength, innerOffset, tunnelledFamily } from "../../lib/packet/tunnel.js";
import type { ReturnedSyns } from "./dispatch/returned-syns.js";
import type { Fastpath } from "./fastpath.js";
import type { LostFlow, PinnedFlows } from "./pinned-flows.js";
import type { StickyAnswers } from "./sticky-answers.js";
import type { MuxTables } from "./tables.js";

/**
 * Maximum number of signature checks per second, separate for each kind because clients can trigger some kinds. A
 * thousand hosts send 500 messages/s about a million pinned flows, and 5,000 about their loads when busy.
 */
const CHECKS_PER_SECOND = [
  [PINNED_FLOWS, 1_000],
  [OPENED_FLOWS, 1_000],
  [ORPHANED_FLOWS, 1_000],
  [CLAIMED_FLOWS, 1_000],
  [FIRST_CLAIM, 10_000],
  [MEMBER_LOADS, 10_000],
  [PORT_REPORT, 10_000],
  [STICKY_CLIENTS, 10_000],
  [STICKY_REQUEST, 1_000],
] as const;

interface Receivers {
  readonly tables: MuxTables;
  readonly fastpath: Pick<Fastpath, "hostKey" | "sendToHost">;
  readonly pinned: PinnedFlows;
  readonly returned: ReturnedSyns;
  readonly sticky: StickyAnswers;
}

export class HostMessages {
  /** True if the last packet was a valid message about sticky clients. Hosts send those even when idle. */
  wasRoutine = false;
  readonly #receivers: Receivers;
  readonly #checks = new Map<number, TokenBucket>(
    CHECKS_PER_SECOND.map(([kind, rate]) => [kind, new TokenBucket(rate, rate)]),
  );
  readonly #inner = createPacketHeader();

  constructor(receivers: Receivers) {
    this.#receivers = receivers;
  }

  /** True if the tunnel packet contains a host's message. The source cannot tell: a host may share a MUX's address. */
  isIn(batch: PacketBatch, outer: PacketHeader): boolean {
    const inner = this.#inner;
    return (
      tunnelledFamily(batch.view, outer) === 4 &&
      parsePacket(batch.view, innerOffset(outer), innerLength(outer), inner) === NO_FAULT &&
      inner.protocol === PROTOCOL_UDP &&
      inner.destination3 === FASTPATH_ADDRESS &&
      inner.destinationPort === HOST_MESSAGE_PORT
    );
  }

  /** Handles the message that `isIn` has just found. Returns `NO_FAULT` or the number of a drop reason. */
  receive(batch: PacketBatch, now: number, out: PacketBatch): number {
    const { tables, fastpath, pinned, returned } = this.#receivers;
    const { payloadOffset, offset, totalBytes } = this.#inner;
    this.wasRoutine = false;
    const bytes = batch.arena.subarray(payloadOffset, offset + totalBytes);
    const message = readHostMessage(bytes);
    const checks = this.#checks.get(message?.kind ?? 0);
    if (message === null || checks === undefined) return DROP.peer_forged;
    if (!checks.take(now)) return DROP.peer_limit;
    const { kind, dipId, content } = message;
    const dipSlot = tables.dips.find(dipId);
    const key = dipSlot === NOT_FOUND ? null : fastpath.hostKey(tables.dips.hostIds[dipSlot]!);
    if (key === null) return DROP.peer_early;
    if (!isSignedBy(bytes, key)) return DROP.peer_forged;
    if (kind === MEMBER_LOADS) return this.#loads(content, dipSlot);
    if (kind === STICKY_CLIENTS || kind === STICKY_REQUEST) return this.#sticky(message, now);
    if (kind === PORT_REPORT) {
      const report = readPortReport(content);
      return report === null ? DROP.peer_forged : returned.receive(dipId, report, batch, now, out);
    }
    if (kind === FIRST_CLAIM) return this.#firstClaim(content, dipSlot, now, out);
    const flows = readFlowList(content);
    if (flows === null) return DROP.peer_forged;
    if (kind !== CLAIMED_FLOWS) return pinned.receive(flows, dipSlot, kind, now);
    this.#notify(pinned.claim(flows, dipSlot, false, now), now, out);
    return NO_FAULT;
  }

  /** Applies a host's first claim of new UDP flows. Sends a receipt even if it is refused: the host waits for one. */
  #firstClaim(content: DataView, dipSlot: number, now: number, out: PacketBatch): number {
    const { fastpath, pinned } = this.#receivers;
    const claim = readFirstClaim(content);
    if (claim === null) return DROP.peer_forged;
    this.#notify(pinned.claim(claim.flows, dipSlot, true, now), now, out);
    return fastpath.sendToHost(dipSlot, RECEIPT_PORT, claim.receipt, now, out) ? NO_FAULT : DROP.output_full;
  }

  #notify(lost: readonly LostFlow[], now: number, out: PacketBatch): void {
    for (const { flow, dipSlot } of lost)
      this.#receivers.fastpath.sendToHost(dipSlot, NOTICE_PORT, new Uint8Array(writeFlowList([flow]).buffer), now, out);
  }

  #sticky({ kind, dipId, content }: HostMessage, now: number): number {
    const { tables, sticky } = this.#receivers;
    const list = kind === STICKY_CLIENTS ? readClientList(content) : null;
    if (list?.dipId === dipId) tables.sticky.put(list, now);
    else if (kind === STICKY_REQUEST && content.byteLength === 4) sticky.request(content.getUint32(0), dipId);
    else return DROP.peer_forged;
    this.wasRoutine = true;
    return NO_FAULT;
  }

  /** Applies reported connection counts. Ignores members that are not at the reporting host. */
  #loads(content: DataView, dipSlot: number): number {
    const { dips, members, loads } = this.#receivers.tables;
    for (const { poolId, dipId, open } of readMemberLoads(content)) {
      const member = members.find(poolId, dipId);
      if (member !== NOT_FOUND && dips.hostIds[dips.find(dipId)] === dips.hostIds[dipSlot]) loads.correct(member, open);
    }
    this.wasRoutine = true;
    return NO_FAULT;
  }
}
