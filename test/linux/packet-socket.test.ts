/** Packets of a backend and their copies, on a real interface of a network namespace. */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { FrameSocket } from "../../lib/linux/ports/frame-socket.js";
import { PacketTap } from "../../agent/kernel/ports/packet-tap.js";
import { DATAGRAMS, NOT_CUT, type Segmentation } from "../../lib/linux/ports/port.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { until } from "../kit/until.js";
import { batchOf, packetsOf, read, udp } from "../packet/packet-kit.js";

/** To all, from the backend. */
const ADDRESSES = Uint8Array.of(255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 1);

describe.skipIf(!isRoot)("packet sockets (need root)", () => {
  let tap: PacketTap;
  let backend: FrameSocket;

  beforeAll(() => {
    enterOwnNetwork();
    ip("link add con0 mtu 9000 type veth peer name far0 mtu 9000");
    ip("link set con0 up");
    ip("link set far0 up");
    tap = new PacketTap(ifNameToIndex("con0"), null);
    backend = new FrameSocket();
    backend.aim(ifNameToIndex("far0"), new DataView(ADDRESSES.buffer), 0);
  });
  afterAll(() => {
    if (!isRoot) return;
    backend.close();
    tap.close();
  });

  /** Sends a packet of the backend, and returns what the tap has copied. */
  function copiesOf(packet: Uint8Array, how: Segmentation = NOT_CUT): Promise<readonly Uint8Array[]> {
    backend.send(batchOf(packet), 0, how);
    return nextCopies();
  }

  async function nextCopies(): Promise<readonly Uint8Array[]> {
    const batch = new PacketBatch();
    await until("copies", () => {
      batch.clear();
      return tap.receive(batch) > 0 && batch.packet(0)[0]! >> 4 === 4; // the kernel itself sends IPv6 packets
    });
    return packetsOf(batch);
  }

  it("copy the right bytes of long packets also after the interface was down", async () => {
    ip("link set con0 down");
    ip("link set con0 up");
    for (const fill of [1, 2]) {
      const packet = udp("10.1.1.1:5000", "192.0.2.99:443", new Uint8Array(4_000).fill(fill));
      expect(await copiesOf(packet)).toEqual([packet]);
    }
  });

  it("copy datagrams one by one that the backend has sent as one packet", async () => {
    const bytes = Uint8Array.from({ length: 3_000 }, (_, at) => at & 0xff);
    const joined = udp("10.1.1.1:443", "192.0.2.99:5000", bytes);
    const copies = await copiesOf(joined, { kind: DATAGRAMS, segmentBytes: 1_200 });
    expect(copies.map((copy) => [...copy.subarray(28)])).toEqual(
      [bytes.subarray(0, 1_200), bytes.subarray(1_200, 2_400), bytes.subarray(2_400)].map((part) => [...part]),
    );
    for (const copy of copies) read(copy); // verifies lengths and checksums
  });
});
