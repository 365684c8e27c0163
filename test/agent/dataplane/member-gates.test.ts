// A member of a pool with one active member gets packets only while its gate is open.
import { expect, it } from "vitest";
import { HOLD_MS } from "../../../agent/dataplane/tables/member-gates.js";
import type { DipId, LogIndex, PoolId } from "../../../lib/core/brands.js";
import { given } from "../../../lib/core/present.js";
import type { HostEndpointItem, HostGateItem } from "../../../lib/dataplane/host-items.js";
import { read, tcp, udp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, dipItem, endpointItem, muxItem, remove, upsert, VIP } from "./agent-kit.js";
import { Kernel } from "./fake-kernel.js";

const CLIENT = "198.51.100.7:40000";
const TERM = { poolId: 1 as PoolId, epoch: 1, dipId: 1 as DipId };
const OFFLOADED_AFTER_MS = 300;

const gate = (active: Partial<HostGateItem["active"]> = {}): HostGateItem => ({
  kind: "gate",
  poolId: TERM.poolId,
  dipId: TERM.dipId,
  active: { epoch: 1, dipId: TERM.dipId, ...active },
});

function benchOf(item: HostGateItem, port = 80, fields: Partial<HostEndpointItem> = {}) {
  const kernel = new Kernel();
  const endpoint = { ...(endpointItem(port, port) as HostEndpointItem), poolId: TERM.poolId, ...fields };
  const bench = new AgentBench([dipItem(1), muxItem(), endpoint, item], { kernel });
  bench.elapse(20);
  return { bench, kernel, gates: bench.agent.gates };
}

function connect(bench: AgentBench): void {
  expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 100 })).toBackend).toHaveLength(1);
  bench.fromBackend(tcp(`${DIP}:80`, CLIENT, "SA", { sequence: 5_000, acknowledgement: 101 }));
  bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
  bench.elapse(OFFLOADED_AFTER_MS);
}

it.each(["S", "A"])("a standby gets no segment (%s), and its client a reset", (flags) => {
  const { bench } = benchOf(gate({ dipId: 2 as DipId }));
  const { toBackend, toWire } = bench.fromMux(tcp(CLIENT, `${VIP}:80`, flags));
  expect(toBackend).toEqual([]);
  expect(toWire.map((packet) => read(packet).flags)).toEqual([flags === "S" ? "RA" : "R"]);
  expect(bench.drops()).toEqual({ not_active: 1 });
});

it.each([
  ["another member becomes active", upsert(gate({ epoch: 2, dipId: 2 as DipId }))],
  ["the member leaves the pool", remove("endpoint/1/6/80/1")],
])("when %s, the kernel forgets the flows at once, and both ends are reset", (_, change) => {
  const { bench, kernel } = benchOf(gate());
  connect(bench);
  expect(kernel.flows).toHaveLength(1);
  bench.change(change);
  expect(kernel.flows).toEqual([]);
  const { toBackend, toWire } = bench.elapse(20);
  for (const packets of [toBackend, toWire]) expect(packets.map((packet) => read(packet).flags).join()).toContain("R");
});

it("an earlier term from a MUX does not open a gate, and no term from a MUX opens a fenced one", () => {
  const { gates } = benchOf(gate({ epoch: 3, dipId: 2 as DipId }));
  gates.hear(1, { epoch: 2, dipId: TERM.dipId });
  expect(gates.openUntilMs(1, 1)).toBe(-Infinity);
  gates.hear(1, { epoch: 4, dipId: TERM.dipId });
  expect(gates.openUntilMs(1, 1)).toBe(Infinity);
  const fenced = benchOf(gate({ dipId: 2 as DipId, fenced: true })).gates;
  fenced.hear(1, { epoch: 4, dipId: TERM.dipId });
  expect(fenced.reports(false)).toEqual([{ poolId: 1, dipId: 1, verdict: null, term: null }]);
});

it("the kernel gets the lease of a fenced member before its flows, and keeps nothing of it afterwards", () => {
  const { bench, kernel, gates } = benchOf(gate({ fenced: true }));
  const untilMs = bench.nowMs + 2_000;
  gates.grant({ ...TERM, epoch: 2 }, untilMs);
  expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S")).toBackend, "a lease of another epoch").toEqual([]);
  gates.grant(TERM, untilMs);
  connect(bench);
  expect(kernel.leases).toMatchObject([{ protocol: 6, port: 80, untilMs }]);
  expect(kernel.flows).toHaveLength(1);
  expect(kernel.selected).toMatchObject([{ isFenced: true }]);
  bench.elapse(2_000);
  expect(kernel.leases, "the lease that has ended holds the flow").toMatchObject([{ untilMs }]);
  bench.elapse(HOLD_MS);
  expect([kernel.flows, kernel.leases, kernel.selected]).toEqual([[], [], []]);
});

it.each([
  ["another member", 2],
  ["the same member", 1],
])("the lease of a fenced member ends with its term, if the next one is that of %s", (_, next) => {
  const { bench, gates } = benchOf(gate({ fenced: true }));
  const takes = (port: number): number => bench.fromMux(tcp(`198.51.100.7:${port}`, `${VIP}:80`, "S")).toBackend.length;
  gates.grant(TERM, bench.nowMs + 2_000);
  expect(takes(40_001)).toBe(1);
  bench.change(upsert(gate({ epoch: 2, dipId: next as DipId, fenced: true })));
  bench.change(upsert(gate({ epoch: 3, fenced: true })));
  expect(takes(40_002)).toBe(0);
  gates.grant({ ...TERM, epoch: 3 }, bench.nowMs + 1_000);
  expect(takes(40_003)).toBe(1);
});

it.each([
  ["all ports", 0, {}],
  ["a range", 80, { endPort: 90 }],
])("the flows of a fenced member for %s stay with the pipeline", (_, port, fields) => {
  const { bench, kernel, gates } = benchOf(gate({ fenced: true }), port, fields);
  gates.grant(TERM, bench.nowMs + 2_000);
  connect(bench);
  expect(kernel.flows).toEqual([]);
});

it.each([80, 70])("the kernel forgets a fenced member's flows when their port becomes a range from %i", (port) => {
  const { bench, kernel, gates } = benchOf(gate({ fenced: true }));
  gates.grant(TERM, bench.nowMs + 2_000);
  connect(bench);
  expect(kernel.flows).toHaveLength(1);
  const range = { ...(endpointItem(port, port) as HostEndpointItem), poolId: TERM.poolId, endPort: 90 };
  bench.change(...(port === 80 ? [] : [remove("endpoint/1/6/80/1")]), upsert(range));
  expect(kernel.flows).toEqual([]);
});

it("the kernel forgets flows that fall to a fenced rule for all ports", () => {
  const { bench, kernel, gates } = benchOf(gate({ fenced: true }), 0);
  gates.grant(TERM, bench.nowMs + 2_000);
  bench.change(upsert(endpointItem(80, 80)));
  connect(bench);
  expect(kernel.flows).toHaveLength(1);
  bench.change(remove("endpoint/1/6/80/1"));
  expect(kernel.flows).toEqual([]);
});

it.each([
  { before: [70, 90], after: [70, 79], flows: 0 },
  { before: [70, 90], after: [81, 90], flows: 0 },
  { before: [70, 90], after: [70, 80], flows: 1 },
  { before: [70, 90], after: [60, 99], flows: 1 },
  { before: [70, 90], after: [80], flows: 1 },
  { before: [80], after: [70, 90], flows: 1 },
])("when the ports $before become $after, $flows flows of port 80 go on", ({ before, after, flows }) => {
  const { bench, kernel } = benchOf(gate(), before[0], given({ endPort: before[1] }));
  connect(bench);
  const [port = 0, endPort] = after;
  const next = { ...(endpointItem(port, port) as HostEndpointItem), poolId: TERM.poolId, ...given({ endPort }) };
  bench.change(...(port === before[0] ? [] : [remove(`endpoint/1/6/${before[0] ?? 0}/1`)]), upsert(next));
  bench.elapse(20);
  expect(kernel.flows).toHaveLength(flows);
});

it("a term that waits is heard only in a pool without commands", () => {
  const commands = { timeoutSeconds: 30, port: 0, members: [] };
  const later = { epoch: 2, dipId: 2 as DipId };
  const heard = (item: HostGateItem, isWaiting: boolean) => {
    const { gates } = benchOf(item);
    gates.hear(1, later, isWaiting);
    return gates.heardTerms.length;
  };
  const withCommands = { ...gate(), commands };
  expect([heard(gate(), true), heard(withCommands, true), heard(withCommands, false)]).toEqual([1, 0, 1]);
});

it.each([
  ["keeps the kernel's flows of a member that waits for its lease", { fenced: true }, 1],
  ["ends those of a fenced standby", { fenced: true, dipId: 2 as DipId }, 0],
  ["ends those of another standby", { dipId: 2 as DipId }, 0],
] as const)("a new process with the rules from its disk %s", (_, active, flows) => {
  const { bench: former, kernel } = benchOf(gate());
  connect(former);
  const bench = new AgentBench([], { kernel });
  const items = [...former.agent.tables.items()].map((item) => (item.kind === "gate" ? gate(active) : item));
  bench.agent.tables.apply({ kind: "snapshot", items }, 0 as LogIndex);
  bench.elapse(20);
  expect(kernel.flows).toHaveLength(flows);
});

it.each([
  ["the endpoint", ["endpoint", "gate"]],
  ["the backend", ["endpoint", "gate", "dip"]],
])("a new process ends the kernel's fenced flows if its rules lack %s", (_, lacking) => {
  const { bench: former, kernel, gates } = benchOf(gate({ fenced: true }));
  gates.grant(TERM, former.nowMs + 2_000);
  connect(former);
  expect(kernel.flows).toHaveLength(1);
  const bench = new AgentBench([], { kernel });
  const items = [...former.agent.tables.items()].filter(({ kind }) => !lacking.includes(kind));
  bench.agent.tables.apply({ kind: "snapshot", items }, 0 as LogIndex);
  bench.elapse(20);
  expect([kernel.flows, kernel.leases]).toEqual([[], []]);
});

it("the datagrams of a former member begin no flow in the kernel", () => {
  const { bench, kernel } = benchOf(gate({ fenced: true, dipId: 2 as DipId }), 80, { protocol: 17 });
  bench.agent.restarted();
  for (let round = 0; round < 5; round++) {
    bench.fromBackend(udp(`${DIP}:80`, CLIENT));
    bench.elapse(OFFLOADED_AFTER_MS);
  }
  expect(kernel.flows).toEqual([]);
});
