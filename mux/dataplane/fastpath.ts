/**
 * The MUX's part of FastPath (Ananta §3.2.4). A flow from one VIP to another is redirected after its handshake, when
 * the client has sent its first segment after the SYN. This MUX finds both hosts, because every MUX has all SNAT
 * ranges:
 *
 *     source VIP1:p1 --SNAT range--> DIP1, host A        destination VIP2:p2 --flow table--> DIP2, host B
 *     a message to A, signed by A's key                  a message to B, signed by B's key
 *
 * If packets of the flow still arrive, because a message was lost or has expired, the flow is redirected again, at most
 * once per second.
 *
 * After some changes, redirected flows may have to go elsewhere: a DIP moves or ends, a pool changes, or a rule no
 * longer allows FastPath. Each `tick` then checks a part of the flow table and revokes such flows. The scan continues
 * from where it is until it has covered the whole table since the last change. Frequent changes therefore never keep it
 * from reaching a flow. It waits while there is no room for its messages.
 *
 * A flow has one word of state in the flow table: 0 (not examined), `NEVER`, or the time of the last message. A flow
 * causes few messages, and their rate is limited, so sending them may allocate memory.
 */
import { assert } from "../../lib/core/assert.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import {
  FASTPATH_ADDRESS,
  FASTPATH_MESSAGE_BYTES,
  FASTPATH_PORT,
  type FastpathMessage,
  fastpathHostKey,
  INITIATOR,
  REDIRECT,
  RESPONDER,
  REVOKE,
  writeFastpathMessage,
} from "../../lib/dataplane/fastpath-message.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import { ownerOfPort, ruleOf } from "../../lib/dataplane/port-owner.js";
import { TokenBucket } from "../../lib/dataplane/token-bucket.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { buildUdpPacket } from "../../lib/packet/build.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader, MAPPED_WORD, type PacketHeader } from "../../lib/packet/header.js";
import type { Ipv4 } from "../../lib/core/brands.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { parsePacket } from "../../lib/packet/parse.js";
import type { Encapsulator } from "./encapsulator.js";
import type { FlowTable } from "./flow-table.js";
import type { MuxTables } from "./tables.js";

/** Value of `redirectedAt` for a flow that is never redirected, for example because its source is no VIP. */
const NEVER = 1;
/**
 * Minimum time in ms between two redirects of one flow. Segments that were sent before the hosts got a redirect still
 * arrive here, and must not trigger another one.
 */
const AGAIN_MS = 1_000;
/**
 * Lifetime of a redirect at the hosts in ms. It limits the effect of a lost revocation, and is far below the idle times
 * of flows.
 */
export const REDIRECT_LIFETIME_MS = 30_000;
/** Maximum number of flows redirected per second; each needs two messages. */
const REDIRECTS_PER_SECOND = 5_000;
/** Maximum number of flow entries that one tick checks for revocations. */
const REVOKE_MAX = 65_536;

/** Scan positions per pass over the flow table, more than it has entries: position = pass * `ROUND` + entry. */
const ROUND = 2 ** 26;
const MESSAGES_PER_FLOW = 2;

interface End {
  readonly dipId: number;
  readonly dipSlot: number;
  readonly hostId: number;
}

/** A DIP that has moved or ended. */
interface Moved {
  /** Time in ms of the change. Earlier redirects lead to the DIP's former host. */
  readonly at: number;
  /** Position at which the scan will have covered all entries since the change. */
  readonly seenAt: number;
}

/** Maximum size of a message to a host: the smallest MTU of IPv6. Lists of sticky clients come close to it. */
const MESSAGE_BYTES_MAX = 1_280;

export class Fastpath {
  /** Number of flows redirected and revoked since the start. */
  redirected = 0;
  revoked = 0;
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #encapsulator: Encapsulator;
  readonly #bucket = new TokenBucket(REDIRECTS_PER_SECOND, REDIRECTS_PER_SECOND);
  readonly #message = new PacketBatch({ packets: 1, bytes: MESSAGE_BYTES_MAX });
  readonly #payload = new Uint8Array(FASTPATH_MESSAGE_BYTES);
  readonly #header = createPacketHeader();
  readonly #keys = new Map<number, Uint8Array>();
  #master: Uint8Array | null = null;
  #incarnation = 0;
  #sequence = 0;
  /** Position of the scan, and the position at which it has covered the table since the last change. */
  #position = 0;
  #seenAllAt = 0;
  readonly #moved = new Map<number, Moved>();
  #endsGeneration = 0;
  #tableEnd = 0;

  constructor(tables: MuxTables, flows: FlowTable, encapsulator: Encapsulator) {
    this.#tables = tables;
    this.#flows = flows;
    this.#encapsulator = encapsulator;
  }

  /** Handles a segment, not a SYN, of a TCP flow that has an entry. Redirects the flow if it is due. */
  segment(entry: number, header: PacketHeader, rule: number, dipSlot: number, now: number, out: PacketBatch): void {
    const flows = this.#flows;
    const at = flows.redirectedAt(entry);
    if (at === NEVER || (at !== 0 && (now - at) >>> 0 < AGAIN_MS)) return;
    const tables = this.#tables;
    if (tables.muxKey === null || tables.rules.staysOnMuxes(rule)) return;
    const vip = tables.vips.find(header.source0, header.source1, header.source2, header.source3);
    if (vip === NOT_FOUND) {
      flows.setRedirectedAt(entry, NEVER);
      return;
    }
    const initiator = this.#end(tables.snat.find(tables.vips.vipId(vip), PROTOCOL_TCP, header.sourcePort));
    const responder = this.#end(tables.dips.dipId(dipSlot));
    if (initiator === null || responder === null || initiator.dipId === responder.dipId) return;
    const { isIpv6 } = tables.dips;
    // The two hosts cannot tunnel to each other if their locators are of different address families.
    if (isIpv6[initiator.dipSlot] !== isIpv6[responder.dipSlot]) return;
    if (out.freePackets <= MESSAGES_PER_FLOW) return; // the segment itself needs room first
    if (!this.#bucket.take(now)) return;
    flows.setRedirectedAt(entry, now === 0 || now === NEVER ? now - 2 : now);
    const flow = {
      source: [header.source0, header.source1, header.source2, header.source3] as const,
      sourcePort: header.sourcePort,
      destination: [header.destination0, header.destination1, header.destination2, header.destination3] as const,
      destinationPort: header.destinationPort,
    };
    if (this.#sendMessages(REDIRECT, flow, initiator, responder, now, out)) this.redirected++;
  }

  /** True if FastPath does not redirect the flow of this entry, so that the MUX need not see its segments. */
  isExempt(entry: number, rule: number): boolean {
    const { muxKey, rules } = this.#tables;
    return muxKey === null || this.#flows.redirectedAt(entry) === NEVER || rules.staysOnMuxes(rule);
  }

  /** Excludes the flow of this entry from FastPath. */
  exempt(entry: number): void {
    if (this.#flows.redirectedAt(entry) === 0) this.#flows.setRedirectedAt(entry, NEVER);
  }

  tick(now: number, out: PacketBatch): void {
    const tables = this.#tables;
    if (this.#tableEnd !== this.#flows.end) {
      // The flow table was resized, which renumbers all entries: scan all of it again.
      this.#tableEnd = this.#flows.end;
      this.#seenAllAt = this.#position + ROUND;
      for (const [dipId, { at }] of this.#moved) this.#moved.set(dipId, { at, seenAt: this.#seenAllAt });
    }
    if (this.#endsGeneration !== tables.endsGeneration) {
      this.#endsGeneration = tables.endsGeneration;
      this.#seenAllAt = this.#position + ROUND;
      for (const dipId of tables.movedDips) {
        this.#moved.delete(dipId); // deleted first, so that the map stays in the order of the changes
        this.#moved.set(dipId, { at: now, seenAt: this.#seenAllAt });
      }
      tables.movedDips.clear();
    }
    const flows = this.#flows;
    for (let budget = REVOKE_MAX; budget > 0 && this.#position < this.#seenAllAt; budget--) {
      if (out.freePackets < MESSAGES_PER_FLOW) break;
      const from = this.#position % ROUND;
      const entry = flows.next(from);
      this.#position += (entry < flows.end ? entry + 1 : ROUND) - from;
      if (entry < flows.end) this.#revokeIfMoved(entry, now, out);
    }
    for (const [dipId, { seenAt }] of this.#moved) {
      if (this.#position < seenAt) break;
      this.#moved.delete(dipId);
    }
  }

  #revokeIfMoved(entry: number, now: number, out: PacketBatch): void {
    const { members, dips, snat, vips, rules } = this.#tables;
    const flows = this.#flows;
    const at = flows.redirectedAt(entry);
    // FastPath may have been enabled after the flow was offloaded, so the pipeline must see its segments again.
    if (at === 0 && this.#tables.muxKey !== null && flows.protocol(entry) === PROTOCOL_TCP) flows.takeBack(entry);
    if (at === 0 || at === NEVER || (now - at) >>> 0 > REDIRECT_LIFETIME_MS) return;
    const { source, ports, vipId } = flows.key(entry);
    const member = flows.member(entry);
    const vip = vips.find(...source);
    const initiatorId = vip === NOT_FOUND ? 0 : snat.find(vips.vipId(vip), PROTOCOL_TCP, ports >>> 16);
    const dipSlot = members.dipSlot[member]!; // a member of an entry has a slot
    const isStale = dipSlot === NOT_FOUND || flows.generation(entry) !== members.generation(member, PROTOCOL_TCP);
    const responderId = dipSlot === NOT_FOUND ? 0 : dips.dipId(dipSlot);
    const rule = ruleOf(ownerOfPort(this.#tables, vipId, PROTOCOL_TCP, ports & 0xffff));
    const isKept = rule !== NOT_FOUND && rules.staysOnMuxes(rule);
    const hasMoved = this.#movedSince(initiatorId, at) || this.#movedSince(responderId, at);
    if (!isStale && !isKept && initiatorId !== 0 && !hasMoved) return;
    flows.setRedirectedAt(entry, 0);
    const destination = vips.wordsOf(vipId);
    if (destination === null) return;
    const flow = { source, sourcePort: ports >>> 16, destination, destinationPort: ports & 0xffff };
    if (this.#sendMessages(REVOKE, flow, this.#end(initiatorId), this.#end(responderId), now, out)) this.revoked++;
  }

  /** True if the DIP has moved or ended since a redirect at the time `at`. */
  #movedSince(dipId: number, at: number): boolean {
    const moved = this.#moved.get(dipId);
    return moved !== undefined && ((moved.at - at) | 0) >= 0;
  }

  /** Returns the DIP with its host. Null: the DIP is unknown, or has no known host. */
  #end(dipId: number): End | null {
    if (dipId === 0) return null;
    const dipSlot = this.#tables.dips.find(dipId);
    if (dipSlot === NOT_FOUND) return null;
    const hostId = this.#tables.dips.hostIds[dipSlot]!;
    return hostId === 0 ? null : { dipId, dipSlot, hostId };
  }

  /** Sends a message to the host of each end that is not null. False: both are null, or a message was not sent. */
  #sendMessages(
    kind: FastpathMessage["kind"],
    flow: Pick<FastpathMessage, "source" | "sourcePort" | "destination" | "destinationPort">,
    initiator: End | null,
    responder: End | null,
    now: number,
    out: PacketBatch,
  ): boolean {
    const self = this.#tables.peers.self(this.#encapsulator.address);
    const master = this.#tables.muxKey;
    if (self === null || master === null) return false;
    if (this.#incarnation !== self.incarnation) {
      this.#incarnation = self.incarnation;
      this.#sequence = 0;
    }
    const about = { kind, protocol: PROTOCOL_TCP, ...flow, muxId: self.muxId, incarnation: self.incarnation };
    const send = (end: FastpathMessage["end"], to: End | null, peer: End | null): boolean => {
      if (to === null) return true;
      const message: FastpathMessage = {
        ...about,
        end,
        peerLocator: peer === null ? NOWHERE : this.#locator(peer.dipSlot),
        dipId: to.dipId,
        peerDipId: peer?.dipId ?? 0,
        sequence: ++this.#sequence,
        index: this.#tables.index(),
        lifetimeMs: kind === REDIRECT ? REDIRECT_LIFETIME_MS : 0,
      };
      return this.#send(message, to, now, out);
    };
    const [first, second] = [send(INITIATOR, initiator, responder), send(RESPONDER, responder, initiator)];
    return first && second && (initiator !== null || responder !== null);
  }

  /** Returns false if the message could not be sent. */
  #send(message: FastpathMessage, to: End, now: number, out: PacketBatch): boolean {
    writeFastpathMessage(this.#payload, 0, message, this.hostKey(to.hostId)!); // `#sendMessages` has the master key
    return this.sendToHost(to.dipSlot, FASTPATH_PORT, this.#payload, now, out);
  }

  /** Sends a message to a port of `FASTPATH_ADDRESS` at the DIP's host. Returns false if it could not be sent. */
  sendToHost(dipSlot: number, port: number, payload: Uint8Array, now: number, out: PacketBatch): boolean {
    const packet = buildUdpPacket({
      source: (this.#encapsulator.address >>> 0) as Ipv4,
      destination: (FASTPATH_ADDRESS >>> 0) as Ipv4,
      sourcePort: port,
      destinationPort: port,
      payload,
    });
    const batch = this.#message;
    batch.clear();
    assert(batch.append(packet), "a message to a host fits its buffer");
    const header = this.#header;
    if (parsePacket(batch.view, 0, packet.length, header) !== NO_FAULT) return false; // cannot fail: just built
    const { dips, hasher } = this.#tables;
    const ports = (port << 16) | port;
    const hash = hasher === null ? 0 : hasher.header(header, ports, header.protocol, DISTRIBUTION_FIVE_TUPLE);
    const isIpv6 = dips.isIpv6[dipSlot] === 1;
    const formats = dips.formats[dipSlot]!;
    const drop = this.#encapsulator.send(batch, header, dips.locators, dipSlot * 4, isIpv6, formats, hash, now, out);
    return drop === NO_FAULT;
  }

  /** Returns the key that signs messages from and to a host. Null: the site has no master key. */
  hostKey(hostId: number): Uint8Array | null {
    const master = this.#tables.muxKey;
    if (this.#master !== master) {
      this.#master = master;
      this.#keys.clear();
    }
    if (master === null) return null;
    return this.#keys.getOrInsertComputed(hostId, () => fastpathHostKey(master, hostId));
  }

  #locator(dipSlot: number): AddressWords {
    const { locators } = this.#tables.dips;
    const at = dipSlot * 4;
    return [locators[at]!, locators[at + 1]!, locators[at + 2]!, locators[at + 3]!]; // four words per slot
  }
}

const NOWHERE: AddressWords = [0, 0, MAPPED_WORD, 0];
