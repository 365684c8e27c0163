/** The promises about SNAT ports hold while the kernel begins outbound flows, with and without its agent. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import type { HostChange, HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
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
import { encapsulate, read, tcp, udp } from "../packet/packet-kit.js";
import { redirects } from "./fastpath-redirects.js";
import { HostKernel, KernelHost, sourcePortOf } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";

const SERVER = "198.51.100.1:80";
const RESOLVER = "198.51.100.1:53";
const KEY = new Uint8Array(16).fill(7);
const RANGES = Array.from({ length: 32 }, (_, range) => 1_300 + range);
const OF_BACKEND = { dipId: 1 as DipId, vipId: 1 as VipId, vip: VIP as IpAddress } as const;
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
const connect = (server = SERVER): number => portOf(host.fromBackend(tcp(`${DIP}:${++nextPort}`, server, "S")));
const query = (port = ++nextPort): number => portOf(host.fromBackend(udp(`${DIP}:${port}`, RESOLVER)));
const answer = (port: number, from = RESOLVER): Sent => host.fromMux(udp(from, `${VIP}:${port}`));
const times = (count: number, action: () => number): number[] => Array.from({ length: count }, action);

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

describe.skipIf(!isRoot)(`outbound flows of the kernel (${needsRoot})`, () => {
  beforeEach(start);
  afterEach(() => kernel.close());

  it("begin at once, to any destination", () => {
    for (let server = 1; server <= 100; server++) {
      connect(`198.51.100.${server}:${server}`);
      expect(host.tookLast).toBe(true);
    }
  });

  it("kernel and pipeline together give each port to one open connection, and the next one waits", () => {
    const ports = times(8 * RANGES.length, () => connect());
    expect(ports.sort((a, b) => a - b)).toEqual(ports.map((_, index) => 8 * RANGES[0]! + index));
    expect(connect()).toBe(0);
    host.change(upsert(rangeItem(2_000)));
    expect(portOf(host.elapse(0)) >> 3).toBe(2_000);
  });

  it("leave by another VIP when that begins to serve their destination", () => {
    connectByKernel();
    const other = "203.0.113.11";
    const partner = { ...outboundItem(1, other), destinations: ["198.51.100.0/24"] };
    change(upsert(partner), upsert(rangeItem(2_000, 1, 6, other)));
    expect([connect() >> 3, host.tookLast]).toEqual([2_000, true]);
    expect(RANGES).toContain(connect("198.51.101.1:80") >> 3);
  });

  it.each([
    ["one port", endpointItem(53, 53, 1, VIP, 17), true],
    ["all ports", endpointItem(0, 0, 1, VIP, 17), false],
  ])("begin with a datagram to a high port just after a restart, beside a rule for %s", (_, item, isKernels) => {
    host.agent.restarted();
    change(upsert(item));
    host.fromBackend(udp(`${DIP}:30000`, "198.51.100.1:5353"));
    expect(host.tookLast).toBe(isKernels);
  });

  it("a repeated SYN keeps its port", () => {
    const port = connectByKernel();
    nextPort--;
    expect(connect()).toBe(port);
  });

  it.each([[[0, 100, 0, 100]], [[100, 0, 100, 0]]])("a flow keeps its port with UDP_SEGMENT of %j bytes", (sizes) => {
    const datagram = udp(`${DIP}:29000`, "198.51.100.1:443", new Uint8Array(300));
    const ports = sizes.map((bytes) => {
      kernel.segmentBytes = bytes;
      return portOf(host.fromBackend(datagram));
    });
    expect(ports).toEqual(sizes.map(() => ports[0]));
    expect(read(answer(ports[0]!, "198.51.100.1:443").toBackend[0]!).flow).toBe(`198.51.100.1:443 > ${DIP}:29000`);
    kernel.segmentBytes = 0;
    host.elapse(20);
    expect([portOf(host.fromBackend(datagram)), host.drops()]).toEqual([ports[0], {}]);
  });

  it("a flow keeps its port after a datagram with a wrong length", () => {
    const port = query(29_000);
    const damaged = udp(`${DIP}:29000`, RESOLVER);
    damaged[24] = 1; // high byte of the UDP length
    expect([portOf(host.fromBackend(damaged)), query(29_000)]).toEqual([0, port]);
  });

  it("the kernel's flows count for the demand, and have records", () => {
    for (let second = 0; second < 10; second++) host.elapse(1_000);
    host.agent.snatDemand(host.nowMs);
    const ports = times(50, connectByKernel);
    host.elapse(100);
    const demand = host.agent.snatDemand(host.nowMs).find(({ protocol }) => protocol === 6)!;
    expect(demand.portsFree).toBe(8 * RANGES.length - 50);
    expect(demand.newFlowsPerSecond).toBeGreaterThan(300);
    const recorded = host.agent.findFlows({}, 100, host.nowMs).flows.map(({ tuple }) => tuple.sourcePort);
    expect(recorded).toEqual(expect.arrayContaining(ports));
  });

  it("a range cannot be stopped while the log has a flow on it, and gets no flow once it is stopped", () => {
    const used = new Set(times(32, connectByKernel).map((port) => port >> 3));
    host.elapse(20);
    const unread = times(20, connectByKernel).map((port) => port >> 3);
    const stopped = RANGES.filter((range) => host.agent.stopRange(OF_BACKEND.vip, 6, range));
    expect(stopped).toEqual(RANGES.filter((range) => !used.has(range) && !unread.includes(range)));
    const later = times(8 * (RANGES.length - stopped.length) - 52, () => connect()).map((port) => port >> 3);
    expect(later.filter((range) => range === 0 || stopped.includes(range))).toEqual([]);
  });

  const HALF = RANGES.slice(0, 16);
  it.each([
    ["recalled", [upsert({ kind: "recall", ...OF_BACKEND, protocol: 6, ranges: HALF })]],
    ["taken away", HALF.map((range) => remove(`range/1/6/${range}`))],
  ])("a range that is %s gets no flow, even before the next tick", (_, changes) => {
    host.change(...changes);
    expect(Math.min(...times(60, () => connect()))).toBeGreaterThanOrEqual(8 * RANGES[16]!);
  });

  it("a backend's port leaves a recalled range with the query after its answer, even before the next tick", () => {
    const port = query();
    expect(host.tookLast).toBe(true);
    change(upsert({ kind: "recall", ...OF_BACKEND, protocol: 17, ranges: [port >> 3] }));
    expect(answer(port).toBackend).toHaveLength(1);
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
    ["the backend loses outbound NAT", () => change(remove("outbound/1/1")), null],
    ["a capture begins", () => host.agent.watch([{ vip: null, dipIds: new Set(), locators: [], isAll: true }]), VIP],
    ["the agent stops for good", () => host.agent.farewell(host.nowMs, null), VIP],
    ["the agent has not renewed its lease", () => (kernel.nowMs += 101_000), VIP],
  ])("the pipeline decides again when %s", (_, happen, source) => {
    connectByKernel();
    happen();
    const [sent] = host.fromBackend(tcp(`${DIP}:50000`, SERVER, "S")).toWire;
    expect([host.tookLast, sent === undefined ? null : read(sent).source]).toEqual([false, source]);
  });

  /** Opens a connection by the kernel. Returns its port, and a function that sends a segment of the backend. */
  function establish(): { readonly port: number; readonly send: () => Sent } {
    const port = connectByKernel();
    const segment = tcp(`${DIP}:${nextPort}`, SERVER, "A", { sequence: 1, acknowledgement: 1 });
    host.fromMux(tcp(SERVER, `${VIP}:${port}`, "SA", { sequence: 0, acknowledgement: 1 }));
    host.fromBackend(segment);
    expect(host.tookLast).toBe(true);
    kernel.catchUp(host);
    return { port, send: () => host.fromBackend(segment) };
  }

  it("a connection that an operator has reset sends nothing more", () => {
    const { send } = establish();
    host.agent.flows.reset({}, () => undefined);
    const { toWire, toBackend } = send();
    expect([toWire, toBackend.map((packet) => read(packet).flags)]).toEqual([[], ["R"]]);
  });

  it("a connection that is redirected for FastPath goes to the pipeline", () => {
    const { port, send } = establish();
    const [redirect] = redirects({
      initiator: { ...OF_BACKEND, port, dip: DIP as IpAddress },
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
    const port = query(29_000);
    answer(port);
    kernel.catchUp(host);
    expect([query(29_000), host.tookLast]).toEqual([port, true]);
    expect(manyQueries()).not.toContain(port);
    expect(read(answer(port).toBackend[0]!).flow).toBe(`${RESOLVER} > ${DIP}:29000`);
    expect(manyQueries()).toContain(port);
  });

  it("the port of a query is not given away after a second one that the agent has not heard of yet", () => {
    const port = query(29_000);
    times(8 * RANGES.length - 1, () => query());
    /** Ports that the kernel finds for many new queries, while the agent does not read its log. */
    const taken = (): number[] =>
      Array.from({ length: 300 }, () => kernel.fromBackend(1, udp(`${DIP}:${++nextPort}`, RESOLVER)))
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
    const port = query();
    answer(port);
    expect(answer(port, "198.51.100.1:5353").toBackend).toHaveLength(1);
    expect(manyQueries()).not.toContain(port);
  });

  it("a datagram that answers a client of the VIP is not taken for a new flow", () => {
    change(upsert({ kind: "endpoint", ...OF_BACKEND, protocol: 17, port: 500, dipPort: 29_000 }));
    answer(500);
    expect(query(29_000)).toBe(500);
  });

  const rule = { direction: "out", protocol: "tcp", action: "allow", priority: 1 } as const;
  it.each([
    ["198.51.100.1:443", true],
    ["198.51.100.1:8005", true],
    ["198.51.100.1:442", false],
    ["198.51.100.1:8011", false],
    ["198.51.101.1:443", false],
    ["198.51.100.200:443", false],
  ])("follow the security groups and exceptions for %s", (server, isAllowed) => {
    change(
      upsert({ ...group, rules: [{ ...rule, ports: ["443", "8000-8010"], peer: "198.51.100.0/24" }] }),
      upsert({ ...ITEMS[0], groups: ["default/closed"] } as HostItem),
      upsert({ ...outboundItem(), except: ["198.51.100.128/25"] } as HostItem),
    );
    expect([connect(server) !== 0, host.tookLast]).toEqual([isAllowed, isAllowed]);
  });

  describe("while the agent is stalled", () => {
    /** Both pass a packet to the kernel, and fail unless that translates it. */
    const send = (packet: Uint8Array): number =>
      sourcePortOf(kernel.fromBackend(1, packet) ?? expect.unreachable(`${read(packet).flow} waits`));
    const receive = (packet: Uint8Array): string =>
      read(kernel.fromWire(1, encapsulate(packet, MUX, DIP)) ?? expect.unreachable(`${read(packet).flow} waits`)).flow;

    /** Opens a connection. Each has higher numbers than the one before. */
    function beginSession() {
      const inside = `${DIP}:${++nextPort}`;
      const first = 100 * nextPort;
      const fromBackend = (flags: string, own: number, other: number): number =>
        send(tcp(inside, SERVER, flags, { sequence: first + own, acknowledgement: other }));
      const port = fromBackend("S", 0, 0);
      const fromServer = (flags: string, own: number, other: number): string =>
        receive(tcp(SERVER, `${VIP}:${port}`, flags, { sequence: own, acknowledgement: first + other }));
      expect(fromServer("SA", 0, 1)).toBe(`${SERVER} > ${inside}`);
      fromBackend("A", 1, 1);
      return {
        port,
        fromBackend,
        close: () => [fromServer("FA", 1, 1), fromBackend("FA", 1, 2), fromServer("A", 2, 2)],
      };
    }

    /** Leaves the log no room for new flows. Each copy of an irregular segment takes a record. */
    function fillLog(): number {
      const { port } = beginSession();
      const segment = tcp(`${DIP}:${nextPort}`, SERVER, "A", { sequence: 1, acknowledgement: 1 });
      for (let left = HOST_BPF.maps.log_packets.entries / 2; left > 0; left--) kernel.fromBackend(1, segment);
      return port;
    }

    const openPorts = (): readonly number[] =>
      host.agent.findFlows({ state: "open", protocol: 6 }, 100, host.nowMs).flows.map(({ tuple }) => tuple.sourcePort);

    beforeEach(() => {
      kernel.isAgentLate = true;
      kernel.nowMs += 60_000;
    });

    it("use their ports again, but never that of an open one", () => {
      const { port: open } = beginSession();
      for (let left = 4 * 8 * RANGES.length; left > 0; left--) {
        const { port, close } = beginSession();
        expect(port).not.toBe(open);
        close();
        const asked = send(udp(`${DIP}:${nextPort}`, RESOLVER));
        expect(receive(udp(RESOLVER, `${VIP}:${asked}`))).toBe(`${RESOLVER} > ${DIP}:${nextPort}`);
      }
      kernel.isAgentLate = false;
      host.elapse(20);
      expect([openPorts(), host.drops()]).toEqual([[open], {}]);
    });

    it("begin without the log, keep their ranges, and get entries afterwards", () => {
      const filler = fillLog();
      const [open, closed] = [beginSession(), beginSession()];
      closed.close();
      kernel.catchUp(host);
      kernel.nowMs += 1_000;
      kernel.catchUp(host);
      expect(host.agent.stopRange(OF_BACKEND.vip, 6, open.port >> 3)).toBe(false);
      kernel.isAgentLate = false;
      host.elapse(1_000);
      expect(new Set(openPorts())).toEqual(new Set([filler, open.port]));
      open.close();
      host.elapse(20);
      expect(openPorts()).toEqual([filler]);
      const { members } = host.agent.traffic.begin({ has: () => true, withClients: false }, host.nowMs)(host.nowMs);
      expect(members).toMatchObject([{ total: { connections: 3 } }]);
    });

    it("leave the port of an ended session without the log to the pipeline's next flow", () => {
      fillLog();
      const ports = times(8 * RANGES.length, () => {
        const port = send(udp(`${DIP}:${++nextPort}`, RESOLVER));
        receive(udp(RESOLVER, `${VIP}:${port}`));
        return port;
      });
      kernel.nowMs += 11_000;
      kernel.isAgentLate = false;
      host.elapse(20);
      // This datagram bypasses the kernel.
      const port = portOf(AgentBench.prototype.fromBackendOf.call(host, 1, udp(`${DIP}:29000`, RESOLVER)));
      expect(ports).toContain(port);
      expect(read(answer(port).toBackend[0]!).flow).toBe(`${RESOLVER} > ${DIP}:29000`);
    });

    it("report the next query of a socket whose last one was not logged", () => {
      fillLog();
      receive(udp(RESOLVER, `${VIP}:${send(udp(`${DIP}:29000`, RESOLVER))}`));
      kernel.isAgentLate = false;
      host.elapse(20);
      const port = query(29_000);
      host.elapse(20);
      expect(host.agent.findFlows({ protocol: 17 }, 9, host.nowMs).flows).toMatchObject([
        { tuple: { sourcePort: port } },
      ]);
    });

    it("go on after the lease if they are open, while no other begins", () => {
      const { fromBackend, port, close } = beginSession();
      kernel.nowMs += 3_600_000;
      expect(kernel.fromBackend(1, tcp(`${DIP}:29000`, SERVER, "S"))).toBeNull();
      expect(fromBackend("A", 1, 1)).toBe(port);
      close();
    });

    it("get no lease back when the kernel's clock wraps around", () => {
      kernel.nowMs += 30 * 86_400_000;
      expect(kernel.fromBackend(1, tcp(`${DIP}:29000`, SERVER, "S"))).toBeNull();
      kernel.restartPorts();
      expect(kernel.ports.formerLeaseMs()).toBe(0);
    });

    it("end with the next agent as handshakes do, if they have had no answer", () => {
      send(tcp(`${DIP}:29000`, SERVER, "S"));
      kernel.restartPorts();
      host = new KernelHost(kernel, ITEMS, { layout: { ...SMALL_LAYOUT, flows: 4_096 } });
      host.elapse(20);
      expect(openPorts()).toHaveLength(1);
      host.elapse(31_000);
      expect(openPorts()).toEqual([]);
    });

    it("keep their ports from the next agent while the remote is in TIME-WAIT, except for newer SYNs", () => {
      const sessions = Array.from({ length: 8 * RANGES.length - 56 }, beginSession);
      for (const { close } of sessions) close();
      kernel.restartPorts();
      kernel.isAgentLate = false;
      host = new KernelHost(kernel, ITEMS, { layout: { ...SMALL_LAYOUT, flows: 4_096 } });
      host.elapse(20);
      host.elapse(20);
      const held = new Set(sessions.map(({ port }) => port));
      expect(times(56, () => connect()).filter((port) => port === 0 || held.has(port))).toEqual([]);
      expect(held).toContain(beginSession().port);
    });

    it.each([false, true])("go on with the next agent, also if the log has none of them: %s", (isFull) => {
      if (isFull) fillLog();
      const { port } = beginSession();
      const inside = `${DIP}:${nextPort}`;
      kernel.restartPorts();
      host = new KernelHost(kernel, ITEMS, { layout: { ...SMALL_LAYOUT, flows: 4_096 } });
      host.elapse(20);
      host.elapse(20);
      expect(portOf(host.fromBackend(tcp(inside, SERVER, "A")))).toBe(port);
      expect(times(8 * RANGES.length, () => connect())).not.toContain(port);
      expect(host.drops()).toEqual({});
    });
  });
});
