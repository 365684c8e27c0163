/** [pure] A packet as a capture sees it: capture point, bytes, and parsed headers without the tunnel header. */
import { createPacketHeader, type PacketHeader, clearTransport } from "../../packet/header.js";
import { NO_FAULT } from "../../packet/fault.js";
import { PROTOCOL_TCP } from "../../packet/ipv4.js";
import type { AddressWords } from "../../packet/ipv6.js";
import { parseIpHeader, parsePorts } from "../../packet/parse.js";
import { TCP_RST } from "../../packet/tcp.js";
import { innerOffset, tunnelledFamily } from "../../packet/tunnel.js";
import { mixWords } from "../flow-hash.js";
import type { PacketBatch } from "../packet-batch.js";
import type { CaptureScope } from "./capture-scope.js";
import type { CapturePoint } from "./points.js";

export class SeenPacket {
  arena: Uint8Array = new Uint8Array();
  offset = 0;
  length = 0;
  /** Where the packet came from or goes to, see `PacketBatch`. */
  link = 0;
  point: CapturePoint = 1;
  /** Index in `DROP_REASONS`; -1: the packet was not dropped here. */
  drop = -1;
  /** True if the bytes are an IP packet. Then `header` is that of the innermost one. */
  isValid = false;
  readonly header: PacketHeader = createPacketHeader();
  /** Outer destination; meaningless without an outer header. */
  readonly #outer = new Int32Array(4);
  #isEncapsulated = false;

  set(batch: PacketBatch, index: number, point: CapturePoint): void {
    const { header } = this;
    this.arena = batch.arena;
    this.offset = batch.offsets[index]!; // index < count, as below
    this.length = batch.lengths[index]!;
    this.link = batch.links[index]!;
    this.point = point;
    this.drop = -1;
    this.isValid = parseIpHeader(batch.view, this.offset, this.length, header) === NO_FAULT;
    this.#isEncapsulated = this.isValid && tunnelledFamily(batch.view, header) !== 0;
    if (this.#isEncapsulated) {
      this.#outer.set([header.destination0, header.destination1, header.destination2, header.destination3]);
      const at = innerOffset(header);
      this.isValid = parseIpHeader(batch.view, at, this.offset + this.length - at, header) === NO_FAULT;
    }
    if (this.isValid && parsePorts(batch.view, header) !== NO_FAULT) clearTransport(header);
  }

  /** `flowNumber` of the packet; 0: it is no IP packet. */
  get flow(): number {
    return this.isValid ? flowNumber(this.header) : 0;
  }

  get isReset(): boolean {
    return this.isValid && this.header.protocol === PROTOCOL_TCP && (this.header.tcpFlags & TCP_RST) !== 0;
  }

  /** True if this packet's destination is the other's source. Ignores ports: NAT may change the client's port. */
  goesToSourceOf({ header: other }: SeenPacket): boolean {
    const { destination0, destination1, destination2, destination3 } = this.header;
    return isSameAddress(
      [destination0, destination1, destination2, destination3],
      [other.source0, other.source1, other.source2, other.source3],
    );
  }

  isIn({ vip, dipIds, locators, isAll }: CaptureScope): boolean {
    if (isAll || dipIds.has(this.link)) return true;
    if (this.#isEncapsulated && locators.some((locator) => isSameAddress(locator, this.#outer))) return true;
    if (vip === null || !this.isValid) return false;
    const { source0, source1, source2, source3 } = this.header;
    const { destination0, destination1, destination2, destination3 } = this.header;
    return (
      (vip[3] === destination3 && vip[2] === destination2 && vip[1] === destination1 && vip[0] === destination0) ||
      (vip[3] === source3 && vip[2] === source2 && vip[1] === source1 && vip[0] === source0)
    );
  }
}

/** Addresses and ports of a packet, as in `PacketHeader`. */
export type FlowEnds = Pick<
  PacketHeader,
  | "protocol"
  | "source0"
  | "source1"
  | "source2"
  | "source3"
  | "sourcePort"
  | "destination0"
  | "destination1"
  | "destination2"
  | "destination3"
  | "destinationPort"
>;

/** Hash of a five-tuple, the same for both directions. Two flows hardly ever share one. */
export function flowNumber(ends: FlowEnds): number {
  const source = mixWords(ends.source0, ends.source1, ends.source2, ends.source3);
  const destination = mixWords(ends.destination0, ends.destination1, ends.destination2, ends.destination3);
  const [a, b] = [mixWords(source, ends.sourcePort, 0, 0), mixWords(destination, ends.destinationPort, 0, 0)];
  return mixWords(Math.min(a, b), Math.max(a, b), ends.protocol, 0);
}

export const isSameAddress = (a: AddressWords, b: AddressWords): boolean =>
  a[3] === b[3] && a[2] === b[2] && a[1] === b[1] && a[0] === b[0];
