/** A MUX whose XDP program gets single packets by BPF_PROG_TEST_RUN, which needs root and no network. */
import type { IpAddress } from "../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { runXdp, type TestRun } from "../../lib/linux/bpf/bpf.js";
import { bareHop, WAY } from "../../mux/kernel/hop-table.js";
import { MuxProgram } from "../../mux/kernel/mux-program.js";
import { NO_ROUTE } from "../../mux/dataplane/kernel-tables.js";
import { dipItem, MUX_ADDRESS, MuxBench, ruleItem, SITE, SMALL_LAYOUT, vipItem } from "../mux/dataplane/mux-kit.js";
import { VIP6 } from "./over-ipv6.js";

export const MUX_IPV6 = "2001:db8::1" as IpAddress;
export const XDP = { drop: 1, pass: 2, tx: 3, redirect: 4 } as const;
export const ROUTER_MAC = Uint8Array.of(2, 0, 0, 0, 0, 1);
export const MUX_MAC = Uint8Array.of(2, 0, 0, 0, 0, 2);
export const TO_ROUTER = { ...bareHop(WAY.own), to: "02:00:00:00:00:01", from: "02:00:00:00:00:02" };

export const frame = (packet: Uint8Array, to = MUX_MAC, from = ROUTER_MAC): Uint8Array => {
  const type = packet[0]! >> 4 === 4 ? [0x08, 0x00] : [0x86, 0xdd];
  return Uint8Array.of(...to, ...from, ...type, ...packet);
};

export class KernelBench extends MuxBench {
  readonly program: MuxProgram;
  readonly items: readonly MuxItem[];

  constructor(locator: (dipId: number) => string = (dipId) => `10.0.0.${dipId}`, predecessor?: MuxProgram) {
    const program = new MuxProgram({
      predecessor,
      address: MUX_ADDRESS as IpAddress,
      addressIpv6: MUX_IPV6,
      queueCount: 1,
      vipCount: SMALL_LAYOUT.vips,
      dipCount: SMALL_LAYOUT.dips,
      entryCount: SMALL_LAYOUT.trustedFlows + SMALL_LAYOUT.untrustedFlows + 1,
      ruleCount: SMALL_LAYOUT.rules,
      poolCount: SMALL_LAYOUT.pools,
      memberCount: MUX_LAYOUT.members,
      flows: 1_024,
    });
    const dips = [1, 2, 3, 4].map((dipId) => dipItem(dipId, locator(dipId)));
    const items = [
      ...SITE.filter(({ kind }) => kind !== "dip"),
      ...dips,
      vipItem(2, VIP6),
      ruleItem(2, 80),
      ruleItem(2, 53, 17),
    ];
    super(items, { addressIpv6: MUX_IPV6, kernel: program });
    program.hops.set(NO_ROUTE, [TO_ROUTER]);
    this.items = items;
    this.program = program;
  }

  /** Runs the kernel's program on the packet. */
  run(packet: Uint8Array): TestRun {
    return runXdp(this.program.object.program("take"), frame(packet));
  }

  /** Sends the packet through the pipeline until the kernel knows its flow. Returns the pipeline's output. */
  learn(packet: Uint8Array): Uint8Array {
    let sent: Uint8Array[] = [];
    for (let count = 0; count < 6; count++) sent = this.send(packet);
    this.flushNotes();
    return sent[0]!;
  }

  /** Makes the program forward known flows only, as during a capture of other flows. */
  pause(): void {
    this.mux.watch([{ isAll: false, dipIds: new Set(), locators: [], vip: null }]);
  }

  flushNotes(): number {
    this.mux.known!.beforeWriting();
    const { ipv4, ipv6 } = this.mux.known!;
    const count = ipv4.count + ipv6.count;
    this.program.note(ipv4, ipv6);
    return count;
  }
}
