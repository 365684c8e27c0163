/** Captures of a process: a ring that waits for resets, and the flows whose packets it has. */
import { expect, test } from "vitest";
import { Captures } from "../../lib/dataplane/capture/captures.js";
import type { CaptureSpec } from "../../lib/dataplane/capture/capture.js";
import { DROP, DROP_REASONS } from "../../lib/dataplane/drop-reasons.js";
import { PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { batchOf, tcp } from "../packet/packet-kit.js";

const SECOND_MS = 1_000;
const DAY_MS = 86_400_000;
const spec = (more: Partial<CaptureSpec> = {}): CaptureSpec => ({
  name: "rare",
  about: "host host-1",
  scope: { vip: null, dipIds: new Set(), locators: [], isAll: true },
  filter: "",
  forMs: DAY_MS,
  isRing: true,
  trigger: "rst",
  packetBytes: 65_535,
  ...more,
});

const newCaptures = (): Captures =>
  new Captures({ role: "host", bytesMax: 64 << 20, drops: new Float64Array(DROP_REASONS.length), watch: () => {} });

const tupleOf = (port: number) =>
  ({
    protocol: 6,
    source: "198.51.100.7",
    sourcePort: port,
    destination: "203.0.113.10",
    destinationPort: 80,
  }) as never;

test("a day with three resets leaves three times two minutes, and the memory stays small", () => {
  const captures = newCaptures();
  captures.start(spec(), 0);
  const [out, batch] = [new PacketBatch(), new PacketBatch()];
  const [packet, reset] = ["A", "R"].map((flags) => tcp("198.51.100.7:40000", "203.0.113.10:80", flags)) as [
    Uint8Array,
    Uint8Array,
  ];
  const resets = [3_600, 43_200, 86_000];
  const others = [60, 3_500, 3_665, 43_100, 80_000];
  for (let second = 0; second < 86_400; second++) {
    batch.clear();
    batch.append(resets.includes(second) ? reset : packet);
    out.clear();
    captures.process(batch, second * SECOND_MS, out, () => {});
    captures.tick(second * SECOND_MS, second * SECOND_MS);
    if (captures.counts.usedBytes > 1 << 20) expect.fail(`${captures.counts.usedBytes} bytes after ${second} s`);
  }
  const { packets } = captures.read("rare", 0, 1 << 30)!;
  const kept = new Set(packets.map(({ timeMs }) => timeMs / SECOND_MS));
  expect(kept.size).toBe(packets.length);
  expect(packets).toHaveLength(3 * 121);
  for (const at of resets) for (const around of [-60, 0, 60]) expect(kept.has(at + around)).toBe(true);
  for (const other of others) expect(kept.has(other)).toBe(false);
  captures.tick(DAY_MS, DAY_MS);
  expect(captures.list()[0]).toMatchObject({ end: "time is over", events: 3 });
});

test("the pipeline gets each packet with its tag", () => {
  const captures = newCaptures();
  captures.start(spec(), 0);
  const segment = tcp("198.51.100.7:40000", "203.0.113.10:80", "A");
  const batch = batchOf(segment, segment, segment);
  batch.tags[1] = 9;
  const tags: unknown[] = [];
  captures.process(batch, 1, new PacketBatch(), (single) => void tags.push(single.tags[0]));
  expect(tags).toEqual([0, 9, 0]);
});

test("a dropped packet has its reason, also if it was answered", () => {
  const drops = new Float64Array(DROP_REASONS.length);
  const captures = new Captures({ role: "mux", bytesMax: 64 << 20, drops, watch: () => {} });
  captures.start(spec({ trigger: null, scope: { ...spec().scope, vip: [0, 0, 0xffff, 0xcb00_710a | 0] } }), 0);
  const segment = tcp("198.51.100.7:40000", "203.0.113.10:80", "A");
  captures.process(batchOf(segment), 1, new PacketBatch(), (_batch, _nowMs, out) => {
    drops[DROP.rule_removed]!++;
    out.append(tcp("203.0.113.10:80", "198.51.100.7:40000", "R"));
  });
  captures.process(batchOf(segment), 2, new PacketBatch(), (_batch, _nowMs, out) => void out.append(segment));
  const { packets } = captures.read("rare", 0, 1 << 20)!;
  expect(packets.map(({ drop }) => drop)).toEqual([DROP.rule_removed, -1, -1, -1]);
});

test("a host's two resets stay together, also if the backend sees another port of the client", () => {
  const captures = newCaptures();
  captures.start(spec({ trigger: null, scope: { ...spec().scope, isAll: false, dipIds: new Set([1]) } }), 0);
  const out = new PacketBatch();
  out.append(tcp("198.51.100.7:1024", "10.0.0.1:8080", "R"), 1);
  out.append(tcp("203.0.113.10:80", "198.51.100.7:40000", "R"), WIRE_LINK);
  out.append(tcp("198.51.100.7:1025", "10.0.0.1:8080", "R"), 1);
  out.append(tcp("203.0.113.10:80", "198.51.100.8:1025", "R"), WIRE_LINK); // to another client
  captures.sent(out, 0, 1);
  expect(captures.list()).toMatchObject([{ packets: 3 }]);
});

test("it names the captures that hold packets of a flow, in either direction", () => {
  const captures = newCaptures();
  captures.start(spec({ name: "all", trigger: null }), 0);
  captures.start(spec({ name: "other", trigger: null, filter: "port 81" }), 0);
  captures.start(spec(), 0);
  const out = new PacketBatch();
  captures.process(batchOf(tcp("203.0.113.10:80", "198.51.100.7:40000", "A")), 1, out, () => {});
  expect(captures.holding(tupleOf(40_000))).toEqual(["all"]);
  expect(captures.holding(tupleOf(40_001))).toEqual([]);
  captures.process(batchOf(tcp("198.51.100.7:40000", "203.0.113.10:80", "R")), 2, out, () => {});
  expect(captures.holding(tupleOf(40_000))).toEqual(["all", "rare"]);
});

test("a repeated request follows a backend that has moved", () => {
  const watched: (readonly CaptureSpec["scope"][])[] = [];
  const captures = new Captures({
    role: "mux",
    bytesMax: 64 << 20,
    drops: new Float64Array(DROP_REASONS.length),
    watch: (scopes) => watched.push(scopes),
  });
  const first = { ...spec().scope, vip: addressWords("203.0.113.10") };
  const second = { ...first, vip: addressWords("203.0.113.11") };
  captures.start(spec({ trigger: null, scope: first }), 0);
  captures.start(spec({ trigger: null, scope: second }), 1);
  const segment = tcp("198.51.100.7:40000", "203.0.113.11:80", "A");
  captures.process(batchOf(segment), 2, new PacketBatch(), () => {});
  expect(captures.list()).toMatchObject([{ packets: 1 }]);
  expect(watched.map(([scope]) => scope?.vip)).toEqual([first.vip, second.vip]);
});

test("a repeated request lets a capture run on, and never pretends to start one", () => {
  const captures = newCaptures();
  const minute = spec({ forMs: 60 * SECOND_MS });
  captures.start(minute, 0);
  captures.start(minute, 50 * SECOND_MS);
  captures.tick(100 * SECOND_MS, 0);
  expect(captures.list()).toMatchObject([{ end: null, endsAtMs: 110 * SECOND_MS }]);
  captures.start({ ...minute, forMs: SECOND_MS }, 100 * SECOND_MS);
  expect(captures.list()).toMatchObject([{ endsAtMs: 110 * SECOND_MS }]);
  for (const other of [
    { about: "vip web" },
    { filter: "udp" },
    { isRing: false },
    { trigger: null },
    { packetBytes: 64 },
  ])
    expect(() => captures.start({ ...minute, ...other }, 101 * SECOND_MS)).toThrow('"rare" takes other packets');
  captures.stop("rare", 102 * SECOND_MS);
  expect(() => captures.start(minute, 103 * SECOND_MS)).toThrow('"rare" has ended, and keeps its packets');
});
