/** A MUX whose XDP program gets single packets by BPF_PROG_TEST_RUN, which needs root and no network. */
import type { IpAddress } from "../../lib/core/brands.js";
import { MUX_LAYOUT, type MuxLayout } from "../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { runXdp, type TestRun } from "../../lib/linux/bpf/bpf.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { parsePacket } from "../../lib/packet/parse.js";
import { TCP_SYN } from "../../lib/packet/tcp.js";
import { bareHop, HOP_KIND } from "../../mux/kernel/hop-table.js";
import { MuxProgram } from "../../mux/kernel/mux-program.js";
import { NO_ROUTE } from "../../mux/dataplane/offload/kernel-tables.js";
import { largestSizes } from "../../mux/dataplane/table-sizes.js";
import { dipItem, MUX_ADDRESS, MuxBench, ruleItem, SITE, SMALL_LAYOUT, vipItem } from "../mux/dataplane/mux-kit.js";
import { VIP6 } from "./over-ipv6.js";

export const MUX_IPV6 = "2001:db8::1" as IpAddress;
export const XDP = { drop: 1, pass: 2, tx: 3, redirect: 4 } as const;
export const ROUTER_MAC = Uint8Array.of(2, 0, 0, 0, 0, 1);
export const MUX_MAC = Uint8Array.of(2, 0, 0, 0, 0, 2);
export const TO_ROUTER = { ...bareHop(HOP_KIND.own), to: "02:00:00:00:00:01", from: "02:00:00:00:00:02" };

export const frame = (packet: Uint8Array, to = MUX_MAC, from = ROUTER_MAC): Uint8Array => {
  const type = packet[0]! >> 4 === 4 ? [0x08, 0x00] : [0x86, 0xdd];
  return Uint8Array.of(...to, ...from, ...type, ...packet);
};

export class KernelBench extends MuxBench {
  readonly program: MuxProgram;
  readonly items: readonly MuxItem[];

  constructor(
    locator: (dipId: number) => string = (dipId) => `10.0.0.${dipId}`,
    changes: Partial<MuxLayout> = SMALL_LAYOUT,
    queueCount = 1,
  ) {
    const layout = { ...MUX_LAYOUT, ...changes };
    const own = { address: MUX_ADDRESS as IpAddress, addressIpv6: MUX_IPV6 };
    const program = new MuxProgram({ ...own, queueCount, largest: largestSizes(layout) });
    const dips = [1, 2, 3, 4].map((dipId) => dipItem(dipId, locator(dipId)));
    const items = [
      ...SITE.filter(({ kind }) => kind !== "dip"),
      ...dips,
      vipItem(2, VIP6),
      ruleItem(2, 80),
      ruleItem(2, 53, 17),
    ];
    super(items, { addressIpv6: MUX_IPV6, kernel: program, layout });
    program.hops.set(NO_ROUTE, [TO_ROUTER]);
    this.items = items;
    this.program = program;
  }

  /** Runs the kernel's program on the packet. */
  run(packet: Uint8Array): TestRun {
    return runXdp(this.program.object.program("take"), frame(packet));
  }

  /** Lets the pipeline begin the packet's flow, and hand it over. Returns the pipeline's output for the packet. */
  learn(packet: Uint8Array): Uint8Array {
    const header = createPacketHeader();
    const first = packet.slice();
    parsePacket(new DataView(first.buffer), 0, first.length, header);
    if (header.protocol === PROTOCOL_TCP) first[header.transportOffset + 13] = TCP_SYN;
    this.send(first);
    return this.send(packet)[0]!;
  }

  /** Makes the program begin no flows, as during a capture of others. */
  pause(): void {
    this.mux.watch([{ isAll: false, dipIds: new Set(), locators: [], vip: null }]);
  }
}
