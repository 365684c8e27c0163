/**
 * Description of the packet that the pipeline works on. A pipeline has one and fills it again for every packet, so that
 * a packet allocates nothing.
 *
 *     from a MUX or another host    [ outer header | inner header | transport header | data ]
 *     all other packets                            [ inner header | transport header | data ]
 *
 * Headers keep addresses as words, as they are on the wire. `source` and `destination` are the numbers of the inner
 * addresses (`addresses.ts`), which all tables of the host use.
 */
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { NO_ADDRESS } from "./tables/addresses.js";
import { NO_COUNTER } from "./counters.js";
import { NatFlow } from "./flows/nat-flow.js";

// Values of `HostPacket.origin`.
/** A backend of this host sent the packet. */
export const FROM_BACKEND = 0;
/** The packet is not encapsulated: another backend inside the site sent it, or a router. */
export const FROM_FABRIC = 1;
export const FROM_MUX = 2;
/** An owner of the flow's Maglev slot forwarded the packet (`second-chance.ts`). */
export const FROM_OWNER = 3;
/** The host of the flow's other end sent the packet straight to this one (`fastpath.ts`). */
export const FROM_PEER = 4;
/** Encapsulated by an address that is no MUX and no owner. */
export const FROM_UNKNOWN = 5;

const NO_PACKETS = new PacketBatch({ packets: 0, bytes: 0 });

export class HostPacket {
  /** Batch with the bytes of the packet. Offsets in both headers are offsets into its arena. */
  batch = NO_PACKETS;
  /** Header of the tunnel. Valid only for encapsulated packets. */
  outer = createPacketHeader();
  /** Header of the packet that the backend sends or receives. */
  inner = createPacketHeader();
  origin = FROM_BACKEND;
  source = NO_ADDRESS;
  destination = NO_ADDRESS;
  /** Slot and id of the DIP whose backend sends or receives the packet. */
  slot = NOT_FOUND;
  dipId = 0;
  /** Locator from which an owner has forwarded the packet, with `FROM_OWNER`. */
  forwarder = NO_ADDRESS;
  /** ECN field that the packet leaves with. After decapsulation it is combined by RFC 6040. */
  ecn = 0;
  /** NAT entry of the packet's flow, or `NOT_FOUND`. */
  entry = NOT_FOUND;
  /** Detached entry of a closed connection whose inside tuple this SYN from a backend reuses, or `NOT_FOUND`. */
  closedEntry = NOT_FOUND;
  /** The backend talks to itself through a VIP. */
  isHairpin = false;
  /** The packet has waited for a SNAT port, and is tried again. It is not put into the queue a second time. */
  isRetried = false;
  /** Id of the DIP to which the kernel has delivered the packet by an endpoint (`tracker.ts`), or 0. */
  deliveredTo = 0;
  /** Source address and port that the kernel has chosen for a carried flow, packed (`carried-flows.ts`), or 0. */
  loggedSource = 0;
  /** Traffic counter of the packet's flow, which may have no entry. */
  counter = NO_COUNTER;
  /** Addresses and ports for the NAT entry that the packet creates. */
  readonly flow = new NatFlow();

  get isFromBackend(): boolean {
    return this.origin === FROM_BACKEND;
  }

  /** Number of packets on the wire that make up this one. The kernel coalesces TCP segments (GRO, TSO). */
  get packetsOnWire(): number {
    const { segmentBytes } = this.batch;
    const { offset, totalBytes, payloadOffset, protocol } = this.inner;
    if (segmentBytes === 0 || protocol !== PROTOCOL_TCP) return 1;
    return Math.max(1, Math.ceil((offset + totalBytes - payloadOffset) / segmentBytes));
  }

  /** Swaps `outer` and `inner`, for a packet that was parsed into `outer` but is not encapsulated. */
  hasNoOuterHeader(): void {
    const { outer } = this;
    this.outer = this.inner;
    this.inner = outer;
  }
}
