import { expect, it } from "vitest";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { TooLongPackets } from "../../agent/kernel/ports/too-long-packets.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { FLAG_DONT_FRAGMENT, IPV4_FRAGMENT, writeIpv4Checksum } from "../../lib/packet/ipv4.js";
import { packetsOf, udp } from "../packet/packet-kit.js";

const SOURCES = { ipv4: addressWords("10.9.0.2"), ipv6: null };

/** A datagram of 3,028 bytes with this value in the field of flags and offset. */
function datagram(fragment: number): PacketBatch {
  const batch = new PacketBatch({ packets: 1 });
  batch.append(udp("203.0.113.1:53", "198.51.100.9:5000", new Uint8Array(3_000).fill(7)));
  batch.view.setUint16(IPV4_FRAGMENT, fragment);
  writeIpv4Checksum(batch.view, 0, 20);
  return batch;
}

it("a packet that may be fragmented leaves in pieces that fit", () => {
  const batch = datagram(0);
  const pieces = packetsOf(new TooLongPackets().fragments(batch, 0, 1_300)!);
  expect(pieces.map(({ length }) => length)).toEqual([1_300, 1_300, 468]);
  expect(pieces.flatMap((piece) => [...piece.subarray(20)])).toEqual([...batch.packet(0).subarray(20)]);
});

it("the source of another one learns the MTU from this server", () => {
  const packets = new TooLongPackets();
  const batch = datagram(FLAG_DONT_FRAGMENT);
  expect(packets.fragments(batch, 0, 1_300)).toBeNull();
  const [error] = packetsOf(packets.error(batch, 0, 1_300, SOURCES)!);
  expect([...error!.subarray(12, 22)], "addresses, type and code").toEqual([10, 9, 0, 2, 203, 0, 113, 1, 3, 4]);
  expect(error![26]! * 256 + error![27]!).toBe(1_300);
});

it("a later fragment gets no error", () => {
  expect(new TooLongPackets().error(datagram(FLAG_DONT_FRAGMENT | 100), 0, 1_300, SOURCES)).toBeNull();
});
