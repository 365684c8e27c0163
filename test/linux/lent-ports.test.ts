/** The promises about SNAT ports hold while the kernel begins flows with ports that the pipeline has lent it. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import type { HostChange, HostItem } from "../../lib/dataplane/host-items.js";
import { PORT_TABLES } from "../../lib/dataplane/kernel-ports.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../lib/packet/address-words.js";
import {
  DIP,
  dipItem,
  MUX,
  muxItem,
  outboundItem,
  rangeItem,
  remove,
  type Sent,
  SMALL_LAYOUT,
  upsert,
  VIP,
} from "../agent/dataplane/agent-kit.js";
import { read, tcp, udp } from "../packet/packet-kit.js";
import { redirects } from "./fastpath-redirects.js";
import { HostKernel, KernelHost, sourcePortOf } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";

const SERVER = "198.51.100.1:80";
const RESOLVER = "198.51.100.1:53";
const KEY = new Uint8Array(16).fill(7);
const RANGES = Array.from({ length: 32 }, (_, range) => 1_300 + range);
const OF_MACHINE = { dipId: 1 as DipId, vipId: 1 as VipId, vip: VIP as IpAddress } as const;
const ITEMS: readonly HostItem[] = [
  { ...dipItem(1), fastpathKey: KEY } as HostItem,
  muxItem(),
  outboundItem(),
  ...RANGES.flatMap((range) => [rangeItem(range), rangeItem(range, 1, 17)]),
];

let kernel: HostKernel;
let host: KernelHost;
let nextPort = 0;

const portOf = ({ toWire }: Sent): number => (toWire[0] === undefined ? 0 : sourcePortOf(toWire[0]));
/** Returns the VIP's port of a new connection; 0: nothing has left. */
const connect = (server = SERVER): number => portOf(host.fromMachine(tcp(`${DIP}:${++nextPort}`, server, "S")));
const query = (port = ++nextPort): number => portOf(host.fromMachine(udp(`${DIP}:${port}`, RESOLVER)));
const answer = (port: number, from = RESOLVER): Sent => host.fromMux(udp(from, `${VIP}:${port}`));
const times = (count: number, action: () => number): number[] => Array.from({ length: count }, action);

/** Returns the ports of the flows by which a destination has become busy. */
function makeBusy(begin: () => number): number[] {
  const ports = times(32, begin);
  host.elapse(20);
  return ports;
}

function start(): void {
  kernel = new HostKernel();
  host = new KernelHost(kernel, ITEMS, { layout: { ...SMALL_LAYOUT, flows: 4_096 } });
  nextPort = 30_000;
  host.elapse(20);
}

/** Begins a connection, and asserts that the kernel has sent its SYN. */
function connectByKernel(): number {
  const port = connect();
  expect(host.tookLast).toBe(true);
  return port;
}

function change(...changes: readonly HostChange[]): void {
  host.change(...changes);
  host.elapse(0);
}

describe.skipIf(!isRoot)(`ports that the kernel has on loan (${needsRoot})`, () => {
  beforeEach(start);
  afterEach(() => kernel.close());

  it("only a busy destination gets them, and loses them when it is idle", () => {
    times(31, () => connect());
    host.elapse(20);
    expect(host.agent.busyDestinations()).toBe(0);
    connect();
    host.elapse(20);
    connectByKernel();
    connect("198.51.100.1:81");
    expect(host.tookLast).toBe(false);
    for (let second = 0; second < 32; second++) host.elapse(1_000);
    expect(host.agent.busyDestinations()).toBe(0);
  });

  it("kernel and pipeline together give each port to one open connection, and the next one waits", () => {
    const ports = [...makeBusy(() => connect()), ...times(8 * RANGES.length - 32, () => connect())];
    expect(ports.sort((a, b) => a - b)).toEqual(ports.map((_, index) => 8 * RANGES[0]! + index));
    expect(connect()).toBe(0);
    host.change(upsert(rangeItem(2_000)));
    expect(portOf(host.elapse(0)) >> 3).toBe(2_000);
  });

  it("a destination loses them when another VIP begins to serve it", () => {
    makeBusy(() => connect());
    connectByKernel();
    const other = "203.0.113.11";
    const partner = { ...outboundItem(1, other), destinations: ["198.51.100.0/24"] };
    change(upsert(partner), upsert(rangeItem(2_000, 1, 6, other)));
    expect([connect() >> 3, host.tookLast]).toEqual([2_000, false]);
  });

  it("a repeated SYN keeps its port", () => {
    makeBusy(() => connect());
    const port = connectByKernel();
    nextPort--;
    expect(connect()).toBe(port);
  });

  it("the kernel's flows count for the demand, and have records", () => {
    makeBusy(() => connect());
    for (let second = 0; second < 10; second++) host.elapse(1_000);
    host.agent.snatDemand(host.nowMs);
    const ports = times(50, connectByKernel);
    host.elapse(100);
    const demand = host.agent.snatDemand(host.nowMs).find(({ protocol }) => protocol === 6)!;
    expect(demand.portsFree).toBe(8 * RANGES.length - 32 - 50);
    expect(demand.newFlowsPerSecond).toBeGreaterThan(300);
    const recorded = host.agent.findFlows({}, 100, host.nowMs).flows.map(({ tuple }) => tuple.sourcePort);
    expect(recorded).toEqual(expect.arrayContaining(ports));
  });

  it("a range cannot be stopped while the log has a flow on it, and gets no flow once it is stopped", () => {
    const used = new Set(makeBusy(() => connect()).map((port) => port >> 3));
    const unread = times(20, connectByKernel).map((port) => port >> 3);
    const stopped = RANGES.filter((range) => host.agent.stopRange(OF_MACHINE.vip, 6, range));
    expect(stopped).toEqual(RANGES.filter((range) => !used.has(range) && !unread.includes(range)));
    const later = times(8 * (RANGES.length - stopped.length) - 52, () => connect()).map((port) => port >> 3);
    expect(later.filter((range) => range === 0 || stopped.includes(range))).toEqual([]);
  });

  const HALF = RANGES.slice(0, 16);
  it.each([
    ["recalled", [upsert({ kind: "recall", ...OF_MACHINE, protocol: 6, ranges: HALF })]],
    ["taken away", HALF.map((range) => remove(`range/1/6/${range}`))],
  ])("a range that is %s gets no flow, even before the next tick", (_, changes) => {
    makeBusy(() => connect());
    host.change(...changes);
    expect(Math.min(...times(60, () => connect()))).toBeGreaterThanOrEqual(8 * RANGES[16]!);
  });

  it("a machine's port leaves a recalled range with the query after its answer, even before the next tick", () => {
    makeBusy(() => query());
    const port = query();
    expect(host.tookLast).toBe(true);
    change(upsert({ kind: "recall", ...OF_MACHINE, protocol: 17, ranges: [port >> 3] }));
    expect(answer(port).toMachine).toHaveLength(1);
    expect(RANGES.filter((range) => range !== port >> 3)).toContain(query(nextPort) >> 3);
  });

  const denies = { direction: "out", protocol: "all", ports: [], peer: "0.0.0.0/0", action: "deny" } as const;
  const group: HostItem = { kind: "group", group: "default/closed", rules: [{ ...denies, priority: 1 }] };
  it.each<[string, () => void, string | null]>([
    [
      "a security group denies it",
      () => change(upsert(group), upsert({ ...ITEMS[0], groups: ["default/closed"] } as HostItem)),
      null,
    ],
    ["it becomes internal", () => change(upsert({ kind: "internal", prefix: "198.51.100.0/24" })), DIP],
    ["the machine loses outbound NAT", () => change(remove("outbound/1/1")), null],
    ["a capture begins", () => host.agent.watch([{ vip: null, dipIds: new Set(), locators: [], isAll: true }]), VIP],
    ["the agent stops", () => host.agent.farewell(host.nowMs, new PacketBatch()), VIP],
    [
      "the machine gets another interface",
      () => {
        kernel.flows.connect(1, { from: 1, to: 2, address: addressWords(DIP)!, frame: null });
        host.elapse(20);
      },
      VIP,
    ],
  ])("the pipeline decides about a destination again when %s", (_, happen, source) => {
    makeBusy(() => connect());
    connectByKernel();
    happen();
    const [sent] = host.fromMachine(tcp(`${DIP}:50000`, SERVER, "S")).toWire;
    expect([host.tookLast, sent === undefined ? null : read(sent).source]).toEqual([false, source]);
  });

  /** Opens a connection by the kernel. Returns its port, and a function that sends a segment of the machine. */
  function establish(): { readonly port: number; readonly send: () => Sent } {
    makeBusy(() => connect());
    const port = connectByKernel();
    const segment = tcp(`${DIP}:${nextPort}`, SERVER, "A", { sequence: 1, acknowledgement: 1 });
    host.fromMux(tcp(SERVER, `${VIP}:${port}`, "SA", { sequence: 0, acknowledgement: 1 }));
    host.fromMachine(segment);
    expect(host.tookLast).toBe(true);
    kernel.catchUp(host);
    return { port, send: () => host.fromMachine(segment) };
  }

  it("a connection that an operator has reset sends nothing more", () => {
    const { send } = establish();
    host.agent.flows.reset({}, () => undefined);
    const { toWire, toMachine } = send();
    expect([toWire, toMachine.map((packet) => read(packet).flags)]).toEqual([[], ["R"]]);
  });

  it("a connection that is redirected for FastPath goes to the pipeline", () => {
    const { port, send } = establish();
    const [redirect] = redirects({
      initiator: { ...OF_MACHINE, port, dip: DIP as IpAddress },
      responder: { vip: "198.51.100.1" as IpAddress, port: 80, dip: "10.0.0.9" as IpAddress, dipId: 9 as DipId },
      mux: { muxId: 1, address: MUX as IpAddress, addressIpv6: "::" as IpAddress },
      key: KEY,
    });
    host.wire(redirect!);
    host.elapse(1_000);
    expect([portOf(send()), host.tookLast, host.agent.fastpath().redirected]).toEqual([port, false, 1]);
  });

  /** Sends so many answered queries that each port that is offered gets some. Returns their ports. */
  const manyQueries = (): number[] =>
    times(3_000, () => {
      const port = query();
      answer(port);
      if (nextPort % 50 === 0) host.elapse(1);
      return port;
    });

  it("the port of a query is not given away while a second one waits for its answer", () => {
    for (const port of makeBusy(() => query())) answer(port);
    const port = query(29_000);
    answer(port);
    kernel.catchUp(host);
    expect([query(29_000), host.tookLast]).toEqual([port, true]);
    expect(manyQueries()).not.toContain(port);
    expect(read(answer(port).toMachine[0]!).flow).toBe(`${RESOLVER} > ${DIP}:29000`);
    expect(manyQueries()).toContain(port);
  });

  it("the port of a query is not given away after a second one that the agent has not heard of yet", () => {
    makeBusy(() => query());
    times(8 * RANGES.length - 33, () => query());
    const port = query(29_000); // the last one
    /** Ports that the kernel finds for many new queries, while the agent does not read its log. */
    const taken = (): number[] =>
      Array.from({ length: 300 }, () => kernel.fromMachine(1, udp(`${DIP}:${++nextPort}`, RESOLVER)))
        .filter((packet) => packet !== null)
        .map(sourcePortOf);
    answer(port);
    host.elapse(20);
    expect([query(29_000), host.tookLast]).toEqual([port, true]);
    expect(taken()).toEqual([]);
    answer(port);
    host.elapse(20);
    expect(taken()).toEqual([port]);
  });

  it("the port of a query is not given away while another port of the server uses it", () => {
    for (const port of makeBusy(() => query())) answer(port);
    const port = query();
    answer(port);
    expect(answer(port, "198.51.100.1:5353").toMachine).toHaveLength(1);
    expect(manyQueries()).not.toContain(port);
  });

  it("a datagram that answers a client of the VIP is not taken for a new flow", () => {
    change(upsert({ kind: "endpoint", ...OF_MACHINE, protocol: 17, port: 500, dipPort: 29_000 }));
    for (const port of makeBusy(() => query())) answer(port);
    answer(500);
    expect(query(29_000)).toBe(500);
  });

  it("a much busier destination takes the table of another one", () => {
    for (let port = 1; port <= PORT_TABLES; port++) makeBusy(() => connect(`198.51.100.2:${port}`));
    expect(host.agent.busyDestinations()).toBe(PORT_TABLES);
    makeBusy(() => connect());
    connect();
    expect(host.tookLast).toBe(false);
    for (let round = 0; round < 3; round++) {
      makeBusy(() => connect());
      host.elapse(100);
    }
    connectByKernel();
  });
});
