// Splitting of a super-packet, as NICs do it, for paths without such a NIC.
import { describe, expect, it } from "vitest";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { cutSegments, isTunnelOfSegments } from "../../lib/linux/ports/cut-segments.js";
import { batchOf, encapsulate, inUdp, packetsOf, read, readEncapsulated, tcp } from "../packet/packet-kit.js";

const FLOW = ["10.0.0.1:5000", "192.0.2.99:443"] as const;
/** Kind 1: TCP over IPv4. */
const HOW = { kind: 1, segmentBytes: 1_448 };
const data = Uint8Array.from({ length: 3_333 }, (_, at) => at & 0xff);

describe("a super-packet", () => {
  it("becomes segments with their own sequence numbers and valid checksums; only the last one has FIN", () => {
    const to = new PacketBatch();
    const from = batchOf(tcp(...FLOW, "FA", { sequence: 0xffff_fff0, payload: data }));
    expect(cutSegments(from, 0, HOW, to)).toBe(true);
    const packets = packetsOf(to);
    // `read` verifies lengths and checksums.
    expect(packets.map(read).map(({ flow, flags }) => [flow, flags])).toEqual([
      [FLOW.join(" > "), "A"],
      [FLOW.join(" > "), "A"],
      [FLOW.join(" > "), "FA"],
    ]);
    const numbers = packets.map((packet) => new DataView(packet.buffer, packet.byteOffset).getUint32(24));
    expect(numbers).toEqual([0xffff_fff0, 1_432, 2_880]);
    expect(Buffer.concat(packets.map((packet) => packet.subarray(40)))).toEqual(Buffer.from(data));
  });

  it("reports when there is no room for its segments", () => {
    const from = batchOf(tcp(...FLOW, "A", { payload: data }));
    expect(cutSegments(from, 0, HOW, new PacketBatch({ packets: 2 }))).toBe(false);
  });

  it.each([
    ["IP-in-IP", (packet: Uint8Array) => packet],
    ["UDP", (packet: Uint8Array) => inUdp(packet)],
  ])("gets its outer headers for each segment: %s", (_, format) => {
    const to = new PacketBatch();
    const from = batchOf(
      format(encapsulate(tcp(...FLOW, "A", { sequence: 1, payload: data }), "10.9.0.1", "10.9.0.2")),
    );
    expect(isTunnelOfSegments(from, 0, HOW)).toBe(true);
    expect(cutSegments(from, 0, HOW, to)).toBe(true);
    const packets = packetsOf(to).map(readEncapsulated);
    expect(packets.map(({ outer, inner }) => [outer.destination, inner.flow, inner.bytes.length])).toEqual([
      ["10.9.0.2", FLOW.join(" > "), 1_488],
      ["10.9.0.2", FLOW.join(" > "), 1_488],
      ["10.9.0.2", FLOW.join(" > "), 477],
    ]);
    expect(Buffer.concat(packets.map(({ inner }) => inner.bytes.subarray(40)))).toEqual(Buffer.from(data));
  });

  it("of which only an acknowledgement is left stays one packet", () => {
    const to = new PacketBatch();
    const acknowledgement = encapsulate(tcp(...FLOW, "A"), "10.9.0.1", "10.9.0.2");
    expect(cutSegments(batchOf(acknowledgement), 0, HOW, to)).toBe(true);
    expect(packetsOf(to)).toEqual([acknowledgement]);
  });
});
