/** Copies of mirrored packets: what their target receives, and how many there are. */
import { describe, expect, it } from "vitest";
import { CopyWriter } from "../../../agent/dataplane/mirrors/copy-writer.js";
import { isCopy } from "../../../agent/dataplane/mirrors/is-copy.js";
import { type MirrorState, Mirrors, type PacketTap } from "../../../agent/dataplane/mirrors/mirrors.js";
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HostMirrorItem } from "../../../lib/dataplane/host-items.js";
import { IP_IN_IP } from "../../../lib/packet/tunnel.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { batchOf, packetsOf, read, readEncapsulated, SEED, tcp, udp } from "../../packet/packet-kit.js";

const MTU = 1_500;
const random = createRandom(SEED);
const words = (text: string): Int32Array => addressWords(text)!;

/** Joins the fragments of one datagram, and returns it behind its UDP header. */
function datagram(packets: readonly Uint8Array[]): Uint8Array {
  const isIpv6 = packets[0]![0]! >> 4 === 6;
  const parts = packets.map((packet) => {
    const { body } = read(packet);
    const view = new DataView(packet.buffer, packet.byteOffset);
    if (!isIpv6) return { at: (view.getUint16(6) & 0x1fff) * 8, more: (view.getUint16(6) & 0x2000) !== 0, body };
    if (packet[6] === 17) return { at: 0, more: false, body };
    return { at: view.getUint16(42) & 0xfff8, more: (view.getUint16(42) & 1) === 1, body: body.subarray(8) };
  });
  expect(parts.map(({ more }) => more)).toEqual(parts.map((_, at) => at < parts.length - 1));
  const whole = new Uint8Array(parts.reduce((sum, { body }) => sum + body.length, 0));
  for (const { at, body } of parts) whole.set(body, at);
  const view = new DataView(whole.buffer);
  expect([view.getUint16(2), view.getUint16(4)], "VXLAN port, and length").toEqual([4_789, whole.length]);
  if (isIpv6) {
    const header = packets[0]!.slice(0, 40);
    header[6] = 17;
    new DataView(header.buffer).setUint16(4, whole.length);
    read(Uint8Array.from([...header, ...whole])); // checks the checksum
  }
  return whole.subarray(8);
}

describe("a copy", () => {
  const families = ["10.0.0.9", "fd00::9"];
  const tunnels = [null, ["10.0.0.4", "10.9.0.9"], ["fd00::4", "fd00:9::9"]] as const;
  const cases = families.flatMap((target) => tunnels.map((tunnel) => ({ target, tunnel })));

  it.each(cases)("arrives whole at $target through $tunnel, whatever its length", ({ target, tunnel }) => {
    const isIpv6 = target.includes(":");
    const writer = new CopyWriter({
      backend: words("10.0.0.4"),
      vni: 77,
      sourcePort: 50_000,
      source: words(isIpv6 ? "fe80::a9fe:6401" : "169.254.100.1"),
      target: words(target),
      link: 9,
      tunnel: tunnel === null ? null : { source: words(tunnel[0]), destination: words(tunnel[1]) },
      mtuBytes: MTU,
      format: () => IP_IN_IP,
      packetBytes: 65_535,
    });
    for (let round = 0; round < 60; round++) {
      const payload = Uint8Array.from({ length: random.below(round < 50 ? 1_500 : 9_000) }, () => random.below(256));
      const packet = udp("198.51.100.7:40000", "10.0.0.4:80", payload);
      const out = new PacketBatch({ packets: 64 });
      const isToBackend = round % 2 === 0;
      expect(writer.write(batchOf(packet), 0, isToBackend, out)).toBe(true);
      const sent = packetsOf(out);
      for (const one of sent) expect(one.length).toBeLessThanOrEqual(MTU);
      expect([...out.links.subarray(0, out.count)].every((link) => link === (tunnel === null ? 9 : 0))).toBe(true);
      const inner = tunnel === null ? sent : sent.map((one) => readEncapsulated(one).inner.bytes);
      expect(inner.every((one) => isCopy(batchOf(one), 0))).toBe(true);
      expect(isCopy(batchOf(packet), 0)).toBe(false);
      const frame = datagram(inner);
      const view = new DataView(frame.buffer, frame.byteOffset);
      expect([view.getUint32(0), view.getUint32(4)], "flags and identifier").toEqual([0x0800_0000, 77 << 8]);
      const [backend, other] = [
        [2, 0, 10, 0, 0, 4],
        [2, 0, 0, 0, 0, 0],
      ];
      expect([...frame.subarray(8, 22)]).toEqual(
        isToBackend ? [...backend, ...other, 8, 0] : [...other, ...backend, 8, 0],
      );
      expect(Buffer.compare(frame.subarray(22), packet)).toBe(0);
    }
  });
});

describe("a session", () => {
  const START_MS = Date.parse("2026-05-01T12:00:00Z"); // oxlint-disable-line no-restricted-globals -- a constant
  const item: HostMirrorItem = {
    kind: "mirror",
    dipId: 4 as DipId,
    target: 9 as DipId,
    targetAddress: "10.0.0.9" as IpAddress,
    targetLocator: "10.0.0.9" as IpAddress,
    until: "2026-05-01T12:01:00Z",
    vni: 1,
    packetBytes: 100,
    packetsPerSecond: 1_000,
  };
  const toWeb = tcp("198.51.100.7:40000", "10.0.0.4:80", "A", { payload: new Uint8Array(500) });

  /** A host with one mirrored backend. `waiting`: number of packets at its tap; null: it has no tap. */
  function host(waiting: number | null, packet = toWeb) {
    const copies: Uint8Array[] = [];
    const state = { waiting: waiting ?? 0, watched: [] as readonly DipId[], generation: 1, items: [item], nowMs: 0 };
    const tap: PacketTap = {
      receive: (batch) => (state.waiting === 0 ? 0 : (state.waiting--, batch.append(packet, 1), 1)),
      takeLost: () => 0,
    };
    const mirrors = new Mirrors({
      format: () => IP_IN_IP,
      table: {
        get mirrored() {
          return state.items;
        },
      },
      generation: () => state.generation,
      dipOf: (dipId) => {
        const address = "10.0.0.4" as IpAddress;
        return dipId === 4 ? { kind: "dip", dipId, address, locator: address, tenant: "default" } : null;
      },
      mtuBytes: MTU,
      tap: (dipIds) => new Map(waiting === null ? [] : dipIds.map((dipId) => [dipId, tap])),
      watch: (dipIds) => (state.watched = dipIds),
      send: (batch) => copies.push(...packetsOf(batch)),
    });
    const advance = (ms: number, tickMs = 20): MirrorState | undefined => {
      for (let left = ms; left > 0; left -= tickMs) mirrors.tick((state.nowMs += tickMs), START_MS + state.nowMs);
      return mirrors.states()[0];
    };
    return { copies, state, mirrors, advance };
  }

  it("copies no more packets than its rate allows; the others wait at the tap", () => {
    const { copies, state, advance } = host(100_000);
    expect(advance(10_000)).toMatchObject({ isRunning: true, missed: 0 });
    expect(copies.length).toBeGreaterThan(9_900);
    expect(copies.length).toBeLessThan(10_300);
    expect(state.waiting).toBe(100_000 - copies.length);
    expect(state.watched, "the kernel goes on to forward the flows").toEqual([]);
    expect(readEncapsulated(copies[0]!).inner.bytes.length, "its limit").toBe(20 + 8 + 8 + 14 + 100);
  });

  it.each([20, 50, 100])("copies at its full rate with ticks every %i ms", (tickMs) => {
    const { copies, advance } = host(100_000);
    advance(10_000, tickMs);
    expect(copies).toHaveLength(10_000);
  });

  it.each([
    ["169.254.100.1:50000", "10.0.0.4:4789", 0],
    ["169.254.100.1:50000", "10.0.0.4:53", 100], // a health check
    ["10.0.0.7:50000", "10.0.0.4:4789", 100], // VXLAN of the tenant
  ])("never copies copies: %s > %s", (source, destination, copied) => {
    for (const hasTap of [true, false]) {
      const datagram = udp(source, destination, new Uint8Array(60));
      const { copies, mirrors, advance } = host(hasTap ? 100 : null, datagram);
      advance(200);
      const batch = new PacketBatch();
      for (let at = 0; at < 100; at++) batch.append(datagram, 4);
      if (!hasTap) mirrors.sent(batch);
      expect(advance(200)).toMatchObject({ packets: copied, missed: 0 });
      expect(copies).toHaveLength(copied);
    }
  });

  it("ends at its time, without a Manager", () => {
    const { copies, mirrors, advance } = host(1_000_000);
    advance(59_980);
    const before = copies.length;
    expect(before).toBeGreaterThan(50_000);
    expect(advance(5_000)).toMatchObject({ isRunning: false, packets: before });
    expect(mirrors.counts).toEqual({ packets: before, missed: 0 });
  });

  it("copies packets that pass the process if there is no tap, and counts those beyond its rate", () => {
    const { copies, state, mirrors, advance } = host(null);
    advance(1_000);
    expect(state.watched).toEqual([4]);
    const batch = new PacketBatch();
    for (let at = 0; at < 200; at++) batch.append(toWeb, at % 2 === 0 ? 4 : 5);
    for (let round = 0; round < 15; round++) mirrors.received(batch);
    advance(20);
    expect(copies).toHaveLength(1_100); // of 100 ms, and in advance of 1 s
    expect(mirrors.counts).toEqual({ packets: 1_100, missed: 400 });
    state.items = [];
    state.generation++;
    advance(20);
    expect(state.watched, "its flows return to the kernel").toEqual([]);
    expect(mirrors.watches).toBe(false);
    expect(mirrors.counts, "metrics never go back").toEqual({ packets: 1_100, missed: 400 });
  });
});
