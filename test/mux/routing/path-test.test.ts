/** Test packets of two MUXes through routers of several kinds. */
import { describe, expect, it } from "vitest";
import { formatIpv4 } from "../../../lib/core/address.js";
import type { IpAddress, Ipv4 } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { PathTest } from "../../../mux/routing/path-test.js";
import { buildUdpPacket } from "../../../lib/packet/build.js";
import { testSeed } from "../../kit/virtual-world.js";

const ip = (text: string): IpAddress => text as IpAddress;
const [VIP, OTHER, VIP6] = [ip("203.0.113.10"), ip("203.0.113.11"), ip("2001:db8::10")];
const random = createRandom(testSeed("path test"));

class Site {
  nowMs = 0;
  vips: readonly IpAddress[] = [VIP, OTHER, VIP6];
  hairpins = true;
  clientPackets = 0;
  sent = 0;
  /** Returns the MUX that the router sends a packet to; null: none. */
  route: (vip: string) => number | null = () => random.below(2);
  readonly muxes = [0, 1].map(
    (n) =>
      new PathTest({
        random: random.fork(),
        address: ip(`10.0.0.${n}`),
        own: { ipv4: ip(`10.0.0.${n}`), ipv6: ip(`fd00::${n}`) },
        vips: () => this.vips,
        tables: {
          peers: { findIpv4: (address) => (address >>> 1 === 0x0a00_0000 >>> 1 ? address & 1 : -1) },
          vips: { find: () => 0, packetsOf: () => this.clientPackets },
        },
      }),
  );

  /** Returns all different problems of the first MUX during this time. */
  advance(ms: number, each: () => void = () => undefined): readonly (string | null)[] {
    const problems = new Set<string | null>();
    for (const end = this.nowMs + ms; this.nowMs < end; this.nowMs += 100) {
      each();
      for (const [n, mux] of this.muxes.entries()) {
        const out = new PacketBatch({ packets: 512 });
        mux.tick(this.nowMs, out);
        for (let index = 0; index < out.count; index++) this.#carry(out.packet(index), n);
      }
      problems.add(this.problem);
    }
    return [...problems];
  }

  get problem(): string | null {
    return this.muxes[0]!.problem(this.nowMs)?.text ?? null;
  }

  #carry(packet: Uint8Array, from: number): void {
    this.sent++;
    const to = packet[0] === 0x45 ? formatIpv4(Buffer.from(packet).readUInt32BE(16) as Ipv4) : VIP6;
    const direct = to.startsWith("10.") ? Number(to.at(-1)) : null;
    const receiver = direct !== null && direct !== from ? direct : this.hairpins ? (direct ?? this.route(to)) : null;
    if (receiver === null) return;
    const batch = new PacketBatch({ packets: 1 });
    batch.append(packet);
    this.muxes[receiver]!.take(batch);
    expect(batch.count).toBe(0); // no packet of the test reaches a data plane
  }
}

describe("the path test", () => {
  it.each<[string, (site: Site) => void]>([
    ["spreads flows", () => undefined],
    ["sends everything to the other MUX", (site) => (site.route = () => 1)],
    ["sends nothing back to the network that it came from", (site) => (site.hairpins = false)],
  ])("never finds a fault behind a router that %s", (_what, arrange) => {
    const site = new Site();
    arrange(site);
    expect(site.muxes[0]!.isPending).toBe(true);
    expect(site.advance(2_000)).toEqual([null]);
    expect(site.muxes[0]!.isPending).toBe(false);
    expect(site.advance(10_000)).toEqual([null]);
  });

  it("names a VIP without a route, also if no test has ever arrived", () => {
    const site = new Site();
    site.route = () => null;
    site.advance(2_000);
    expect(site.problem).toContain(`no test packet to ${VIP6}, ${VIP}, ${OTHER} comes`);
    site.route = (vip) => (vip === OTHER ? null : 0);
    site.advance(500);
    expect(site.problem).toContain(`no test packet to ${OTHER} comes`);
    site.vips = [VIP];
    expect(site.problem).toBeNull();
  });

  it.each([
    { filtered: [OTHER], isOfMux: false },
    { filtered: [VIP6], isOfMux: false },
    { filtered: [VIP, OTHER, VIP6], isOfMux: true },
  ])("blames the MUX only if no VIP arrives: the router filters $filtered", ({ filtered, isOfMux }) => {
    const site = new Site();
    site.advance(1_000);
    site.route = (vip) => (filtered.includes(ip(vip)) ? null : 0);
    site.advance(2_000);
    expect(site.muxes[0]!.problem(site.nowMs)).toMatchObject({ isOfMux });
  });

  it("notices within 2 s that the router has failed, and within 1 s that it is back", () => {
    const site = new Site();
    site.advance(1_000, () => site.clientPackets++);
    site.hairpins = false;
    site.advance(2_000);
    expect(site.problem).not.toBeNull();
    site.hairpins = true;
    site.advance(1_000);
    expect(site.problem).toBeNull();
  });

  it("believes packets of clients more than its own, for a minute", () => {
    const site = new Site();
    site.route = () => null;
    expect(site.advance(5_000, () => site.clientPackets++)).toEqual([null]);
    expect(site.advance(59_000)).toEqual([null]);
    site.advance(2_000);
    expect(site.problem).not.toBeNull();
  });

  it("finds one bad VIP among 200 with few packets, and sends none without VIPs", () => {
    const site = new Site();
    site.vips = Array.from({ length: 200 }, (_, n) => ip(`203.0.113.${n}`));
    site.route = (vip) => (vip === "203.0.113.199" ? null : 0);
    site.advance(8_000);
    expect(site.problem).toContain("to 203.0.113.199 comes");
    expect(site.sent).toBeLessThan(8 * 150);
    site.vips = [];
    site.advance(500);
    site.sent = 0;
    expect([site.advance(2_000), site.sent]).toEqual([[null], 0]);
  });

  it("keeps other packets in their order", () => {
    const test = new Site().muxes[0]!;
    const other = (sourcePort: number, length: number): Uint8Array =>
      buildUdpPacket({
        source: 1 as Ipv4,
        destination: 2 as Ipv4,
        sourcePort,
        destinationPort: 46_803,
        payload: new Uint8Array(length),
      });
    const sent = new PacketBatch();
    test.tick(0, sent);
    const batch = new PacketBatch();
    batch.append(other(1, 33)); // as long as a test packet, and to the same port
    batch.append(sent.packet(0));
    batch.append(other(2, 500), 7);
    batch.append(sent.packet(1));
    batch.append(other(3, 0));
    test.take(batch);
    expect([0, 1, 2].map((index) => batch.packet(index)[21])).toEqual([1, 2, 3]);
    expect([batch.count, batch.links[1]]).toEqual([3, 7]);
  });
});
