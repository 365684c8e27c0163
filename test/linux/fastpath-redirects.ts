/**
 * Redirect messages that a MUX sends to the hosts at both ends of a flow between VIPs, so that they exchange packets
 * directly (FastPath).
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import {
  FASTPATH_ADDRESS,
  FASTPATH_MESSAGE_BYTES,
  FASTPATH_PORT,
  INITIATOR,
  REDIRECT,
  RESPONDER,
  writeFastpathMessage,
} from "../../lib/dataplane/fastpath-message.js";
import type { Ipv4 } from "../../lib/core/brands.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { buildIpv6Packet, buildUdpPacket } from "../../lib/packet/build.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { encapsulate } from "../packet/packet-kit.js";

/** One end of a flow, as described to the other end. */
export interface FlowEnd {
  readonly vip: IpAddress;
  readonly port: number;
  /** Locator of the backend. */
  readonly dip: IpAddress;
  readonly dipId: DipId;
}

export interface Redirects {
  readonly initiator: FlowEnd;
  readonly responder: FlowEnd;
  readonly mux: { readonly muxId: number; readonly address: IpAddress; readonly addressIpv6: IpAddress };
  readonly key: Uint8Array;
}

let sequence = 0;
const words = (address: IpAddress): AddressWords => [...addressWords(address)!] as [number, number, number, number];

/** Returns the redirects as IP-in-IP packets: first for the initiator's host, then for the responder's. */
export function redirects({ initiator, responder, mux, key }: Redirects): readonly Uint8Array[] {
  return [INITIATOR, RESPONDER].map((end) => {
    const [own, peer] = end === INITIATOR ? [initiator, responder] : [responder, initiator];
    const payload = new Uint8Array(FASTPATH_MESSAGE_BYTES);
    const message = {
      kind: REDIRECT,
      end: end as typeof INITIATOR,
      protocol: 6,
      source: words(initiator.vip),
      sourcePort: initiator.port,
      destination: words(responder.vip),
      destinationPort: responder.port,
      peerLocator: words(peer.dip),
      dipId: own.dipId,
      peerDipId: peer.dipId,
      muxId: mux.muxId,
      incarnation: 1,
      sequence: ++sequence,
      index: 1,
      lifetimeMs: 30_000,
    } as const;
    writeFastpathMessage(payload, 0, message, key);
    const inner = buildUdpPacket({
      source: (words(mux.address)[3] >>> 0) as Ipv4,
      destination: (FASTPATH_ADDRESS >>> 0) as Ipv4,
      sourcePort: FASTPATH_PORT,
      destinationPort: FASTPATH_PORT,
      payload,
    });
    if (!own.dip.includes(":")) return encapsulate(inner, mux.address, own.dip);
    const [source, destination] = [words(mux.addressIpv6), words(own.dip)];
    return buildIpv6Packet({ source, destination, protocol: 4, body: inner, writesChecksum: false });
  });
}
