// Flows that the kernel translates without the pipeline: when that begins, how their packets still count here, and how
// the next agent process takes them over.
import { describe, expect, it } from "vitest";
import { RECORD_WORDS } from "../../../lib/dataplane/offloaded-flow.js";
import type { HostChange, HostEndpointItem, HostItem } from "../../../lib/dataplane/host-items.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { read, tcp } from "../../packet/packet-kit.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  HOST,
  MUX,
  muxItem,
  outboundItem,
  rangeItem,
  remove,
  SMALL_LAYOUT,
  upsert,
  VIP,
} from "./agent-kit.js";
import { Kernel } from "./fake-kernel.js";

const CLIENT = "198.51.100.7:40000";
const REMOTE = "192.0.2.99:443";
const OFFLOADED_AFTER_MS = 300;

const INBOUND = `${CLIENT} > ${VIP}:80 > ${DIP}:8080`;

function connect(bench: AgentBench): void {
  bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 100 }));
  bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { sequence: 5_000, acknowledgement: 101 }));
  bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
}

function benchOf(kernel: Kernel, items: readonly HostItem[] = HOST): AgentBench {
  const bench = new AgentBench(items, { kernel });
  bench.elapse(20);
  return bench;
}

function connected(kernel: Kernel, items?: readonly HostItem[]): AgentBench {
  const bench = benchOf(kernel, items);
  connect(bench);
  bench.elapse(OFFLOADED_AFTER_MS);
  expect(kernel.flows).toEqual([INBOUND]);
  return bench;
}

it("the kernel learns a flow again by the new locator of its backend", () => {
  const kernel = new Kernel();
  const bench = connected(kernel);
  expect(kernel.locators).toEqual([DIP]);
  bench.change(upsert(dipItem(1, DIP, "10.5.0.1")));
  expect(kernel.flows).toEqual([]);
  bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }), "10.5.0.1");
  bench.elapse(OFFLOADED_AFTER_MS);
  expect([kernel.flows, kernel.locators]).toEqual([[INBOUND], ["10.5.0.1"]]);
});

it.each([{ floating: true }, { dipPort: 8_444 }] as const)(
  "the kernel waits for old flows after a change to %o",
  (change) => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    const endpoint = endpointItem(443, 8_443) as HostEndpointItem;
    for (const [item, count] of [
      [{ ...endpoint, ended: true }, 1],
      [endpoint, 2],
      [{ ...endpoint, ...change }, 1],
    ] as const) {
      bench.change(upsert(item));
      bench.elapse(20);
      expect(kernel.endpoints, JSON.stringify(item)).toHaveLength(count);
    }
    bench.elapse(300_000);
    expect(kernel.endpoints).toHaveLength(2);
  },
);

it("the kernel begins no connections to another port soon after a service came back, as old ones may be open", () => {
  const kernel = new Kernel();
  const bench = benchOf(kernel);
  const endpoints = () => kernel.endpoints.join();
  const change = (...items: HostChange[]): void => {
    for (const item of items) bench.change(item);
    bench.elapse(20);
  };
  change(remove("endpoint/1/6/80/1"));
  expect(endpoints()).toBe("");
  change(upsert(endpointItem(80, 8_080)));
  expect(endpoints(), "the same port").toBe(`${VIP}:80 > ${DIP}:8080`);
  change(remove("endpoint/1/6/80/1"));
  change(upsert(endpointItem(80, 8_081)));
  expect(endpoints()).toBe("");
  bench.elapse(300_000);
  expect(endpoints()).toBe(`${VIP}:80 > ${DIP}:8081`);
  change(remove("endpoint/1/6/80/1"));
  bench.elapse(300_000);
  change(upsert(endpointItem(80, 8_082)));
  expect(endpoints(), "after a long time").toBe(`${VIP}:80 > ${DIP}:8082`);
});

it("the kernel begins no UDP flows to another port before unanswered ones to the former port have ended", () => {
  const kernel = new Kernel();
  const syslog = (dipPort: number): HostItem =>
    ({ ...endpointItem(514, dipPort, 1, VIP, 17), idleSeconds: 900 }) as HostItem;
  const bench = benchOf(kernel, [dipItem(1), syslog(514)]);
  const portsAfter = (ms: number): readonly number[] => {
    bench.elapse(ms);
    return kernel.selected.map(({ dipPort }) => dipPort);
  };
  expect(portsAfter(20)).toEqual([514]);
  bench.change(upsert(syslog(1_514)));
  expect([20, 899_000, 1_000].map(portsAfter)).toEqual([[], [], [1_514]]);
});

it.each([
  ["treat them alike", [], 300],
  ["name each of them", Array.from({ length: 300 }, (_, at) => `${1_000 + at}`), 256],
])("the kernel gets guarded ports while rules that %s fit its table; the pipeline serves others", (_, ports, count) => {
  const kernel = new Kernel();
  const allowed = { direction: "in", protocol: "tcp", ports, action: "allow" } as const;
  const rules = Array.from({ length: 256 }, (_, at) => ({ ...allowed, peer: `198.51.${at}.0/24`, priority: 1 + at }));
  const items: readonly HostItem[] = [
    { ...dipItem(1), groups: ["default/many"] } as HostItem,
    { kind: "group", group: "default/many", rules },
    muxItem(),
    ...Array.from({ length: 300 }, (_, at) => endpointItem(1_000 + at, 1_000 + at)),
  ];
  const bench = new AgentBench(items, { kernel, layout: { ...SMALL_LAYOUT, endpoints: 300 } });
  bench.elapse(20);
  expect(kernel.selected.map(({ backendAcl }) => backendAcl.length)).toEqual(new Array(count).fill(256));
  expect(bench.fromMux(tcp(CLIENT, `${VIP}:1299`, "S")).toBackend).toHaveLength(1);
});

it("the kernel gets as many endpoints as its table holds", () => {
  const kernel = new Kernel();
  const layout = { ...SMALL_LAYOUT, endpoints: 20_000 };
  const endpoints = Array.from({ length: 20_000 }, (_, at) => endpointItem(1_000 + at, 1_000 + at));
  const bench = new AgentBench([dipItem(1), muxItem(), ...endpoints], { kernel, layout });
  bench.elapse(20);
  expect(kernel.endpoints).toHaveLength(16_384);
  expect(bench.fromMux(tcp(CLIENT, `${VIP}:20999`, "S")).toBackend, "the pipeline serves the others").toHaveLength(1);
});

const ticks = (bench: AgentBench, count: number): void => {
  for (let tick = 0; tick < count; tick++) bench.elapse(20);
};

describe("a flow", () => {
  it("is passed to the kernel after some packets: short connections cost the kernel nothing", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    connect(bench);
    ticks(bench, 5);
    expect(kernel.flows).toEqual([]);
    bench.elapse(OFFLOADED_AFTER_MS);
    expect(kernel.flows).toEqual([INBOUND]);
  });

  it("is passed to the kernel at once when it sends much", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    connect(bench);
    for (let packet = 0; packet < 20; packet++) bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101 }));
    expect(kernel.flows).toEqual([INBOUND]);
  });

  it("stays there when one side has closed, because the other may continue to send, and ends with the second FIN", () => {
    const kernel = new Kernel();
    const bench = connected(kernel);
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "FA", { sequence: 101, acknowledgement: 5_001 }));
    expect(kernel.flows).toEqual([INBOUND]);
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "FA", { sequence: 5_001, acknowledgement: 102 }));
    expect(kernel.flows).toEqual([]);
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 102, acknowledgement: 5_002 }));
    bench.elapse(66_000);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it.each(["S", "R"])("is removed by a segment %s", (flags) => {
    const kernel = new Kernel();
    connected(kernel).fromMux(tcp(CLIENT, `${VIP}:80`, flags, { sequence: 101 }));
    expect(kernel.flows).toEqual([]);
  });

  it("comes back from the kernel while its VIP is captured, and only then", () => {
    const kernel = new Kernel();
    const bench = connected(kernel);
    const scope = { dipIds: new Set<number>(), locators: [], isAll: false };
    bench.agent.watch([{ ...scope, vip: addressWords("203.0.113.99") }]);
    expect(kernel.flows, "another VIP").toEqual([INBOUND]);
    bench.agent.watch([{ ...scope, vip: addressWords(VIP) }]);
    expect(kernel.flows).toEqual([]);
    const send = (): void => {
      for (let packet = 0; packet < 20; packet++) bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101 }));
    };
    send();
    expect(kernel.flows).toEqual([]);
    bench.agent.watch([]);
    send();
    expect(kernel.flows).toEqual([INBOUND]);
  });

  it("is removed when its DIP leaves the host", () => {
    const kernel = new Kernel();
    connected(kernel).change(remove("dip/1"), remove("endpoint/1/6/80/1"), remove("endpoint/1/17/53/1"));
    expect(kernel.flows).toEqual([]);
  });
});

const OUTBOUND = [...HOST, rangeItem(2_000)];

/** An outbound connection of the backend. Returns its port of the VIP. */
function connectOut(bench: AgentBench): number {
  const { toWire } = bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "S", { sequence: 1 }));
  const port = Number(read(toWire[0]!).flow.split(" ")[0]!.split(":")[1]);
  bench.fromMux(tcp(REMOTE, `${VIP}:${port}`, "SA", { sequence: 9, acknowledgement: 2 }));
  bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "A", { sequence: 2, acknowledgement: 10 }));
  return port;
}

describe("packets that pass without the pipeline", () => {
  it.each([20, 100])("count for the VIP and the DIP after a second with a tick every %i ms", (tickMs) => {
    const kernel = new Kernel();
    const bench = connected(kernel);
    const before = bench.agent.telemetry.counters();
    kernel.pass(30, 70);
    for (let ms = 0; ms < 1_000; ms += tickMs) bench.elapse(tickMs);
    const { dips, vips } = bench.agent.telemetry.counters();
    const grown = [dips, vips].map((counts, place) => {
      const old = [...[before.dips, before.vips][place]!.values()][0]!;
      const now = [...counts.values()][0]!;
      return [now.packets - old.packets, now.bytes - old.bytes];
    });
    expect(grown).toEqual([
      [100, 100_000],
      [100, 100_000],
    ]);
  });

  it("count by direction, for member and client, as soon as an operator asks", () => {
    const kernel = new Kernel();
    const bench = connected(kernel);
    kernel.pass(1, 2);
    const finish = bench.agent.traffic.begin({ has: () => true, withClients: true }, bench.nowMs);
    kernel.pass(30, 70);
    const flows = { open: 1, recent: { packetsIn: 30, packetsOut: 70, bytesIn: 30_000, bytesOut: 70_000 } };
    expect(finish(bench.nowMs)).toMatchObject({ members: [flows], clients: [flows] });
  });

  it("keep the entry alive, and no longer than its idle time after the last one", () => {
    const kernel = new Kernel();
    const bench = connected(kernel, [...HOST, { ...endpointItem(80, 8_080), idleSeconds: 60 } as HostItem]);
    bench.elapse(50_000);
    kernel.pass(1, 1, [5_777, 133]);
    ticks(bench, 50);
    expect(bench.elapse(58_000)).toEqual({ toBackend: [], toWire: [] });
    const { toBackend } = bench.elapse(3_000); // keepalive 60 s after the packet, with the numbers that the kernel saw
    expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080`, flags: "A" }]);
    expect(new DataView(toBackend[0]!.buffer, toBackend[0]!.byteOffset).getUint32(24)).toBe(132);
    expect(kernel.flows).toEqual([]); // so that the agent gets the answer
  });

  it("answer each other if both sides have sent some", () => {
    const kernel = new Kernel();
    const bench = connected(kernel);
    const repeated = tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001, payload: new Uint8Array(5) });
    for (let times = 0; times < 2; times++) bench.fromBackend(repeated);
    kernel.pass(30, 70, [5_777, 133]);
    ticks(bench, 50);
    const { flows } = bench.agent.findFlows({ state: "open" }, 10, bench.nowMs);
    expect(flows).toMatchObject([{ remote: { unanswered: 0 }, backend: { repeated: 1, unanswered: 0 } }]);
    expect(bench.agent.findFlows({ hasFailed: true }, 10, bench.nowMs).flows).toEqual([]);
  });

  it("count for the connection that sent them, when the backend uses its port again", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel, OUTBOUND);
    connectOut(bench);
    bench.elapse(OFFLOADED_AFTER_MS);
    expect(kernel.flows).toHaveLength(1);
    kernel.pass(30, 70, [1_000, 2_000]);
    bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "S", { sequence: 500 }));
    bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "A", { sequence: 501, payload: new Uint8Array(5) }));
    const packetsOf = (state: "open" | "ended"): unknown =>
      bench.agent
        .findFlows({ state }, 10, bench.nowMs)
        .flows.map(({ packetsIn, packetsOut, backend }) => [packetsIn, packetsOut, backend.repeated]);
    expect(packetsOf("ended")).toEqual([[31, 72, 0]]);
    expect(packetsOf("open")).toEqual([[0, 2, 0]]);
  });

  it("are accepted only from current MUXes", () => {
    const kernel = new Kernel();
    const bench = connected(kernel, [...HOST, muxItem(2, "192.0.2.2")]);
    expect(kernel.muxes).toEqual([MUX, "192.0.2.2"]);
    bench.change(remove("mux/2"));
    bench.elapse(20);
    expect(kernel.muxes).toEqual([MUX]);
  });
});

describe("the next agent process", () => {
  it("knows the flow, and resets it with sequence numbers that both ends accept", () => {
    const kernel = new Kernel();
    connected(kernel);
    kernel.pass(10, 10, [6_000, 200]);
    const { agent, elapse } = ((bench) => ({ agent: bench.agent, elapse: () => bench.elapse(20) }))(benchOf(kernel));
    expect(agent.telemetry.gauges().flows).toBe(1);
    agent.flows.reset({}, (count) => expect(count).toBe(1));
    const { toBackend, toWire } = elapse();
    const numbers = [toBackend[0]!, toWire[0]!].map((reset) =>
      new DataView(reset.buffer, reset.byteOffset).getUint32(24),
    );
    expect(numbers).toEqual([200, 6_000]);
    expect(kernel.flows).toEqual([]);
  });

  it("passes a flow to the kernel again that was forgotten before the rules arrived", () => {
    const kernel = new Kernel();
    connected(kernel);
    const flows = kernel.inherited();
    kernel.inherited = () => flows;
    kernel.records[flows[0]!.record * RECORD_WORDS]!++; // the interface of its backend has changed
    const bench = benchOf(kernel);
    expect(kernel.flows).toEqual([]);
    const data = { sequence: 101, acknowledgement: 5_001, payload: new Uint8Array(5) };
    for (let packet = 0; packet < 10; packet++) bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", data));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001, acknowledgement: 106 }));
    bench.elapse(OFFLOADED_AFTER_MS);
    expect(kernel.flows).toEqual([INBOUND]);
  });

  it("gives the port of a SNAT flow to no other flow to the same destination", () => {
    const kernel = new Kernel();
    const before = benchOf(kernel, OUTBOUND);
    const port = connectOut(before);
    before.agent.offloadFlows(before.nowMs);
    const bench = benchOf(kernel, OUTBOUND);
    expect(bench.agent.portLedger(10, bench.nowMs)).toMatchObject([{ inUse: 1 }]);
    const others = Array.from(
      { length: 8 },
      (_, at) => bench.fromBackend(tcp(`${DIP}:${6_000 + at}`, REMOTE, "S")).toWire,
    );
    const ports = others.flatMap((sent) =>
      sent.map((packet) => Number(read(packet).flow.split(" ")[0]!.split(":")[1])),
    );
    expect(ports).toHaveLength(7);
    expect(ports).not.toContain(port);
  });

  it("keeps the port when its range arrives after the rules, and ends the flow when the range is not owned any more", () => {
    for (const isOurs of [true, false]) {
      const kernel = new Kernel();
      const before = benchOf(kernel, OUTBOUND);
      connectOut(before);
      before.agent.offloadFlows(before.nowMs);
      const bench = benchOf(kernel); // without a range yet
      expect(bench.agent.telemetry.gauges().flows).toBe(1);
      if (isOurs) bench.change(upsert(rangeItem(2_000)));
      bench.elapse(11_000);
      expect(kernel.flows).toHaveLength(isOurs ? 1 : 0);
      expect(bench.agent.telemetry.gauges().flows).toBe(isOurs ? 1 : 0);
    }
  });

  it("ends flows of a backend that was removed", () => {
    const kernel = new Kernel();
    connected(kernel);
    benchOf(kernel, [muxItem(), outboundItem()]);
    expect(kernel.flows).toEqual([]);
  });

  it("leaves a new backend at a former one's address no flows of VIPs that it does not have", () => {
    const pod = (dipId: number) => ({ ...dipItem(dipId, DIP), identity: `pod-${dipId}` }) as HostItem;
    for (const [vip, count] of [
      [VIP, 2],
      ["203.0.113.99", 0],
    ] as const) {
      const kernel = new Kernel();
      const before = benchOf(kernel, OUTBOUND);
      connect(before);
      connectOut(before);
      before.agent.offloadFlows(before.nowMs);
      const bench = benchOf(kernel, [muxItem(), pod(2), endpointItem(80, 8_080, 2, vip), outboundItem(2, vip)]);
      expect([kernel.flows.length, bench.agent.telemetry.gauges().flows]).toEqual([count, count]);
    }
  });

  it("have the kernel's packets in their records", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    connect(bench);
    bench.elapse(OFFLOADED_AFTER_MS);
    kernel.pass(10, 8, [5_001, 101]);
    bench.nowMs += 30_000;
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "R", { sequence: 101 }));
    const { flows } = bench.agent.findFlows({ vip: VIP, hasFailed: true }, 10, bench.nowMs);
    expect(flows).toMatchObject([{ end: "reset by the remote", packetsIn: 13, packetsOut: 9 }]);
    expect(flows[0]!.backend.bytes).toBeGreaterThan(8_000);
  });

  it("show a slow answer in their records: its first byte, and the time before it", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    connect(bench);
    const request = { sequence: 101, acknowledgement: 5_001, payload: new Uint8Array(5) };
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", request));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001, acknowledgement: 106 }));
    for (let tick = 0; tick < 200; tick++) bench.elapse(20);
    kernel.pass(1, 1, [5_051, 106]);
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "FA", { sequence: 106, acknowledgement: 5_051 }));
    const [flow] = bench.agent.findFlows({ vip: VIP }, 10, bench.nowMs).flows;
    expect(flow!.backend.firstByteAtMs! - flow!.firstPacketAtMs).toBe(4_000);
    expect(flow!.longestPauseMs).toBeGreaterThanOrEqual(3_000);
    expect(flow!.longestPauseMs).toBeLessThanOrEqual(4_000);
  });

  it("have no pause that is not there, even if the agent stands still", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    connect(bench);
    bench.elapse(OFFLOADED_AFTER_MS);
    for (let second = 0; second < 5; second++) {
      kernel.pass(100, 100, [5_001, 101]);
      bench.elapse(1_000 * second);
    }
    const [flow] = bench.agent.findFlows({ vip: VIP }, 10, bench.nowMs).flows;
    expect(flow!.longestPauseMs).toBeLessThanOrEqual(OFFLOADED_AFTER_MS);
    expect(flow!.backend.firstByteAtMs).toBeNull();
  });

  it("pass through the agent again while one side does not answer, so that repeated segments are counted", () => {
    const kernel = new Kernel();
    const bench = benchOf(kernel);
    connect(bench);
    bench.elapse(OFFLOADED_AFTER_MS);
    expect(kernel.flows).toEqual([INBOUND]);
    bench.nowMs += 2_000;
    kernel.pass(3, 0, [5_001, 101]);
    for (let tick = 0; tick < 60; tick++) bench.elapse(20);
    expect(kernel.flows).toEqual([]);
    const data = { sequence: 101, acknowledgement: 5_001, payload: new Uint8Array(5) };
    for (let times = 0; times < 3; times++) bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", data));
    const { flows } = bench.agent.findFlows({ state: "open", hasFailed: true }, 10, bench.nowMs);
    expect(flows).toMatchObject([{ remote: { repeated: 2, unanswered: 7 } }]);
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001, acknowledgement: 106 }));
    expect(kernel.flows).toEqual([]); // until it has more packets, or after some time
    bench.elapse(OFFLOADED_AFTER_MS);
    expect(kernel.flows).toEqual([INBOUND]);
  });
});
