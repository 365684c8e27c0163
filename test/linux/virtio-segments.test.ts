/** A GSO packet from a tap device or a virtio NIC has a segment size, but the kernel has not counted its segments. */
import { describe, expect, it, onTestFinished } from "vitest";
import type { VipId } from "../../lib/core/brands.js";
import { DIP, endpointItem, VIP } from "../agent/dataplane/agent-kit.js";
import { VIP as MUX_VIP } from "../mux/dataplane/mux-kit.js";
import { tcp, udp } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { BACKEND_ITEMS, HostKernel, KernelHost } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const CLIENT = "198.51.100.7:40000";
const SEGMENT_BYTES = 100;
const DATA_OFFSET_AT = 20 + 12;
const SIZES = [
  { bytes: 1_000, segments: 10 },
  { bytes: 1_001, segments: 11 },
];

describe.skipIf(!isRoot)(`a GSO packet without a count of its segments (${needsRoot})`, () => {
  it.each([
    ...SIZES.flatMap((size) => ["TCP", "UDP"].map((protocol) => ({ ...size, protocol, isCut: false }))),
    { bytes: 10, segments: 1, protocol: "TCP", isCut: true },
  ])(
    "counts as $segments packets in a host's offloaded flow of $protocol; header cut off: $isCut",
    ({ bytes, segments, protocol, isCut }) => {
      const kernel = new HostKernel();
      onTestFinished(() => kernel.close());
      const host = new KernelHost(kernel, [
        ...BACKEND_ITEMS,
        endpointItem(80, 8_080),
        endpointItem(53, 5_353, 1, VIP, 17),
      ]);
      const packets = (): number => {
        host.elapse(2_000);
        return host.agent.telemetry.counters().dips.values().next().value!.packets;
      };
      const reply = (payload: Uint8Array): Uint8Array =>
        protocol === "TCP"
          ? tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 501, acknowledgement: 101, payload })
          : udp(`${DIP}:5353`, CLIENT, payload);
      host.elapse(20);
      if (protocol === "TCP") {
        host.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 100 }));
        host.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { sequence: 500, acknowledgement: 101 }));
        host.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 501 }));
      } else host.fromMux(udp(CLIENT, `${VIP}:53`));
      for (let sent = 0; sent < 20; sent++) host.fromBackend(reply(new Uint8Array(0)));
      const before = packets();
      const packet = reply(new Uint8Array(bytes));
      if (isCut) packet[DATA_OFFSET_AT] = 0xf0; // a header of 60 bytes
      kernel.segmentBytes = isCut ? 1 : SEGMENT_BYTES;
      host.fromBackend(packet);
      expect([host.tookLast, packets() - before]).toEqual([true, segments]);
    },
  );

  it.each(SIZES)("counts as $segments packets in a MUX's tc program", ({ bytes, segments }) => {
    const bench = new KernelBench();
    const run = new ProgramRun(bench.program.object.program("ananta_mux"));
    onTestFinished(() => {
      run.close();
      bench.program.object.close();
    });
    for (const item of bench.items) if (item.kind === "vip") bench.program.list(item.address);
    const packets = (): number => bench.mux.telemetry.counters().vips.get(1 as VipId)!.packets;
    bench.learn(tcp(CLIENT, `${MUX_VIP}:80`, "A"));
    const before = packets();
    run.segmentBytes = SEGMENT_BYTES;
    run.tc(tcp(CLIENT, `${MUX_VIP}:80`, "A", { payload: new Uint8Array(bytes) }));
    expect(packets() - before).toBe(segments);
  });
});
