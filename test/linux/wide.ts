/** Every IPv4 address of a test as an IPv6 address, 2001:db8::/96. */
import type { IpAddress } from "../../lib/core/brands.js";
import { addressWords, formatWords } from "../../lib/packet/address-words.js";
import { buildIpv6Packet } from "../../lib/packet/build.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";

const PREFIX = 0x2001_0db8;

export const wide = (ipv4: string): IpAddress => formatWords(PREFIX, 0, 0, addressWords(ipv4)![3]!);

/** Returns the segment or datagram of an IPv4 packet without options as an IPv6 packet between the same ends. */
export function widened(packet: Uint8Array): Uint8Array {
  const view = new DataView(packet.buffer, packet.byteOffset);
  const words = (at: number): AddressWords => [PREFIX, 0, 0, view.getInt32(at)];
  return buildIpv6Packet({
    source: words(12),
    destination: words(16),
    protocol: packet[9]!,
    body: packet.slice(20),
    hopLimit: packet[8]!,
    trafficClass: packet[1]!,
  });
}
