/** A host with ranges of ports behaves like one that has an endpoint for each of their ports. */
import { expect, test } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { type HostEndpointItem, type HostItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { testSeed } from "../../kit/virtual-world.js";
import { tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, dipItem, endpointItem, muxItem, remove, SMALL_LAYOUT, upsert, VIP } from "./agent-kit.js";
import { Kernel } from "./fake-kernel.js";

const VIPS = [VIP, "203.0.113.11"];
const portsFrom = (first: number, count: number): number[] => Array.from({ length: count }, (_, at) => first + at);
const range = (port: number, endPort: number, vip = VIP): HostEndpointItem => ({
  ...(endpointItem(port, port, 1, vip) as HostEndpointItem),
  endPort,
});

function hostWith(items: readonly HostItem[]) {
  const kernel = new Kernel();
  const bench = new AgentBench([dipItem(1), muxItem(), ...items], {
    kernel,
    layout: { ...SMALL_LAYOUT, endpoints: 256 },
  });
  bench.elapse(20);
  return { bench, kernel };
}

/** The kernel's entries, what becomes of a SYN to each port, and of a segment without a flow from each one. */
function behaviourOf(items: readonly HostItem[]) {
  const { bench, kernel } = hostWith(items);
  const entries = kernel.selected.flatMap(({ range: part, vipPort, dipPort, ...rest }) =>
    portsFrom(0, part?.portCount ?? 1).map((at) => JSON.stringify([vipPort + at, dipPort + at, rest])),
  );
  const sent = portsFrom(99, 32).flatMap((port) => [
    ...VIPS.map((vip, at) => bench.fromMux(tcp(`198.51.100.${at + 1}:${port + 2_000}`, `${vip}:${port}`, "S"))),
    bench.fromBackend(tcp(`${DIP}:${port}`, "198.51.100.9:2000", "A")),
  ]);
  return { entries: entries.sort(), sent };
}

test("beside other ranges, single ports and security groups", () => {
  const random = createRandom(testSeed("port ranges"));
  const port = (): number => 100 + random.below(20);
  for (let round = 0; round < 20; round++) {
    const ports = [`${port()}-119`, `${port()}`];
    const rule = { direction: "in", protocol: "tcp", ports, peer: "0.0.0.0/0", action: "allow", priority: 1 } as const;
    const group: HostItem = { kind: "group", group: "default/some", rules: [rule] };
    const drawn = VIPS.flatMap((vip) => [
      ...[port(), port()].map((first) => range(first, first + 1 + random.below(9), vip)),
      endpointItem(port(), port(), 1, vip) as HostEndpointItem,
    ]).map((item) => (item.vip === VIP ? { ...item, groups: ["default/some"] } : item));
    const byKey = new Map(drawn.map((item) => [hostItemKey(item), item]));
    const items = [...byKey.values()];
    for (const { endPort, ...item } of items) {
      byKey.set(hostItemKey(item), item);
      for (const each of portsFrom(item.port, (endPort ?? 0) - item.port + 1)) {
        const single = { ...item, port: each, dipPort: each };
        if (!byKey.has(hostItemKey(single))) byKey.set(hostItemKey(single), single);
      }
    }
    expect(behaviourOf([group, ...items])).toEqual(behaviourOf([group, ...byKey.values()]));
  }
});

test("the longest range needs two records in the kernel", () => {
  const { kernel } = hostWith([range(10_000, 26_384), endpointItem(80, 80)]);
  expect(kernel.selected.map(({ vipPort, range: part }) => [vipPort, part?.portCount])).toEqual([
    [10_000, 1],
    [10_001, 16_384],
    [80, undefined],
  ]);
});

test.each([
  { what: "another port of the backend", before: endpointItem(80, 8_080), after: range(70, 90), waits: true },
  { what: "a range", before: range(70, 90), after: endpointItem(80, 8_080), waits: true },
  { what: "the same port", before: endpointItem(80, 80), after: range(70, 90), waits: false },
])("the kernel waits for the flows of a port that has led to $what: $waits", ({ before, after, waits }) => {
  const { bench, kernel } = hostWith([before]);
  bench.change(remove(hostItemKey(before)), upsert(after));
  bench.elapse(20);
  expect(kernel.selected.length === 0).toBe(waits);
});
