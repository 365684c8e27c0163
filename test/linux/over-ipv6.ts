import type { AddressWords } from "../../lib/packet/ipv6.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { buildIpv6Packet } from "../../lib/packet/build.js";

export const VIP6 = "2001:db8:113::10";

/** Puts the segment or datagram of an IPv4 packet without options into an IPv6 packet from a client to `VIP6`. */
export function overIpv6(packet: Uint8Array, trafficClass = 0): Uint8Array {
  const words = (address: string): AddressWords => [...addressWords(address)!] as unknown as AddressWords;
  const built = buildIpv6Packet({
    source: words("2001:db8:51::7"),
    destination: words(VIP6),
    protocol: packet[9]!,
    body: packet.slice(20),
  });
  built[0] = 0x60 | (trafficClass >> 4);
  built[1] = (built[1]! & 15) | ((trafficClass & 15) << 4);
  return built;
}
