/** Floods from random sources stay in the kernel of a host, and real flows go on meanwhile (`host-floods.h`). */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { DIP, endpointItem, MUX, type Sent, VIP } from "../agent/dataplane/agent-kit.js";
import { asFirstFragment } from "../packet/first-fragment.js";
import { encapsulate, read, tcp, udp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { overIpv6 } from "./over-ipv6.js";

const CLIENT = "198.51.100.7:40000";
const ITEMS: readonly HostItem[] = [
  ...BACKEND_ITEMS,
  endpointItem(80, 8_080),
  endpointItem(443, 8_443),
  endpointItem(81, 8_081),
  endpointItem(82, 8_081),
  endpointItem(53, 53, 1, VIP, 17),
  { ...endpointItem(22, 22), groups: ["default/missing"] } as HostItem,
];
/** Number of packets after which a limit must have been reached. */
const FLOOD_MAX = 8_192;

const newClient = (number: number): string => `198.18.${(number >> 8) & 255}.${number & 255}:${2_000 + (number >> 16)}`;
const tunnelled = (packet: Uint8Array): Uint8Array => encapsulate(packet, MUX, DIP);
const flowsOf = ({ toWire, toBackend }: Sent): readonly string[] =>
  [...toWire, ...toBackend].map((packet) => read(packet).flow);

describe.skipIf(!isRoot)(`floods at a host (${needsRoot})`, () => {
  let kernel: HostKernel;
  let host: KernelHost;
  const hears = (packet: Uint8Array): boolean => kernel.hears(tunnelled(packet));
  /** True if the kernel translates a packet from a MUX and logs it. */
  const logs = (packet: Uint8Array): boolean => {
    kernel.catchUp(host);
    const before = kernel.logged;
    expect(kernel.fromWire(1, tunnelled(packet))).not.toBeNull();
    kernel.catchUp(host);
    return kernel.logged > before;
  };

  beforeEach(() => {
    kernel = new HostKernel();
    kernel.packetMs = 0; // the buckets get no new tokens
    host = new KernelHost(kernel, ITEMS);
    host.elapse(20); // the kernel learns the endpoints
  });
  afterEach(() => kernel.close());

  it.each([
    { what: "SYNs", packet: (from: string) => tcp(from, `${VIP}:80`, "S") },
    { what: "datagrams", packet: (from: string) => udp(from, `${VIP}:53`) },
  ])("of $what are logged up to a limit, which is that of one endpoint", ({ packet }) => {
    let count = 0;
    while (count < FLOOD_MAX && logs(packet(newClient(count)))) count++;
    expect(count).toBeGreaterThanOrEqual(4_096);
    expect(count).toBeLessThan(FLOOD_MAX);
    expect(logs(tcp(CLIENT, `${VIP}:443`, "S"))).toBe(true);
  });

  it("are not what clients cause who complete their handshakes", () => {
    for (let count = 0; count < 5_000; count++)
      for (const flags of ["S", "A"]) {
        kernel.fromWire(1, tunnelled(tcp(newClient(count), `${VIP}:80`, flags)));
        kernel.catchUp(host);
      }
    expect([kernel.translated, kernel.logged]).toEqual([10_000, 10_000]);
  });

  it("of SYNs are answered and counted, and a real connection gets its entry with its handshake", () => {
    kernel.hasEmptyBuckets = true;
    for (const client of [newClient(1), CLIENT]) {
      expect(flowsOf(host.fromMux(tcp(client, `${VIP}:80`, "S")))).toEqual([`${client} > ${DIP}:8080`]);
      expect(flowsOf(host.fromBackend(tcp(`${DIP}:8080`, client, "SA")))).toEqual([`${VIP}:80 > ${client}`]);
    }
    host.elapse(20);
    expect([kernel.translated, kernel.logged, host.agent.untracked()]).toEqual([4, 0, 4]);
    expect([...host.agent.telemetry.counters().vips.values()]).toMatchObject([{ packets: 4, bytes: 160 }]);
    host.fromMux(tcp(newClient(2), `${VIP}:80`, "S"));
    const { members } = host.agent.traffic.begin({ has: () => true, withClients: false }, host.nowMs)(host.nowMs);
    const total = { connections: 3, packetsIn: 3, bytesIn: 120, packetsOut: 2, bytesOut: 80 };
    expect(members).toMatchObject([{ total }]);
    host.fromMux(tcp(CLIENT, `${VIP}:80`, "A"));
    host.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A"));
    host.elapse(20);
    expect(host.agent.findFlows({}, 10, host.nowMs).flows).toMatchObject([{ state: "established" }]);
  });

  it("of datagrams leave no entries, and the agent translates an answer that comes too late for the kernel", () => {
    kernel.hasEmptyBuckets = true;
    const answer = udp(`${DIP}:53`, CLIENT);
    expect(logs(udp(CLIENT, `${VIP}:53`))).toBe(false);
    expect(flowsOf(host.fromBackend(answer))).toEqual([`${VIP}:53 > ${CLIENT}`]);
    kernel.nowMs += 2_000;
    host.elapse(20);
    expect([kernel.translated, host.agent.telemetry.gauges().flows]).toEqual([2, 0]);
    expect(flowsOf(host.fromBackend(answer))).toEqual([`${VIP}:53 > ${CLIENT}`]);
    expect(kernel.translated).toBe(2);
  });

  it("of datagrams do not keep a flow with a second one from its entry", () => {
    kernel.hasEmptyBuckets = true;
    expect([logs(udp(CLIENT, `${VIP}:53`)), logs(udp(CLIENT, `${VIP}:53`))]).toEqual([false, true]);
    expect(host.agent.telemetry.gauges().flows).toBe(1);
  });

  it("of ACKs reach the agent up to a limit, which is that of one endpoint", () => {
    let count = 0;
    while (count < FLOOD_MAX && hears(tcp(newClient(count), `${VIP}:80`, "A"))) count++;
    expect(count).toBeGreaterThanOrEqual(1_024);
    expect(hears(tcp(CLIENT, `${VIP}:443`, "A"))).toBe(true);
    host.elapse(20);
    expect(host.drops()).toEqual({ flood_limit: 1 });
  });

  it("do not keep segments from the agent whose flow it was asked about, or the backend has", () => {
    const [moved, refused, open, unknown] = [1, 2, 3, 4].map(newClient) as [string, string, string, string];
    const isHeard = (client: string): boolean => hears(tcp(client, `${VIP}:80`, "A"));
    expect([moved, refused].map(isHeard)).toEqual([true, true]);
    kernel.hasEmptyBuckets = true;
    host.fromBackend(tcp(`${DIP}:8080`, refused, "R"));
    host.fromBackend(tcp(`${DIP}:8080`, open, "A"));
    expect([moved, refused, open, unknown].map(isHeard)).toEqual([true, false, true, false]);
    expect(hears(tcp(unknown, `${VIP}:10400`, "A")), "a port of no endpoint").toBe(true);
  });

  it("of denied clients are counted, and have records up to the limit", () => {
    expect(hears(tcp(CLIENT, `${VIP}:22`, "S"))).toBe(true);
    host.fromMux(tcp(CLIENT, `${VIP}:22`, "S"));
    kernel.hasEmptyBuckets = true;
    const syn = tcp(newClient(1), `${VIP}:22`, "S");
    expect([hears(syn), kernel.translated]).toEqual([false, 0]);
    host.elapse(20);
    expect(host.drops()).toEqual({ security_group: 2 });
    expect(host.agent.findFlows({}, 10, host.nowMs).flows).toMatchObject([{ state: "security_group" }]);
  });

  describe("wait for the agent in other queues than real flows", () => {
    const queueOf = (packet: Uint8Array): string | null => kernel.queueOf(tunnelled(packet));
    const segment = (flags: string, port = 80, acknowledgement = 0): Uint8Array =>
      tcp(CLIENT, `${VIP}:${port}`, flags, { acknowledgement });
    const answer = (flags: string, port = 8_080): Sent =>
      host.fromBackend(tcp(`${DIP}:${port}`, CLIENT, flags, { sequence: 1_000_000 }));
    /** The kernel then leaves a pending flow's packets to the agent. */
    const endPendingTime = (): void => void (kernel.nowMs += 2_000);

    it.each([
      { what: "ACKs", queue: "untracked", packet: tunnelled(segment("A")) },
      { what: "resets", queue: "untracked", packet: tunnelled(segment("R")) },
      { what: "ACKs that another host passes on", queue: "hosts", packet: encapsulate(segment("A"), "10.0.9.9", DIP) },
      { what: "denied SYNs", queue: "other", packet: tunnelled(segment("S", 22)) },
      { what: "ACKs to a port of no endpoint", queue: "other", packet: tunnelled(segment("A", 10_400)) },
      { what: "fragments", queue: "other", packet: tunnelled(asFirstFragment(udp(CLIENT, `${VIP}:53`))) },
      { what: "no flood: a host probe", queue: "messages", packet: tunnelled(udp(CLIENT, "169.254.255.5:46804")) },
      { what: "no flood: a redirect", queue: "messages", packet: tunnelled(udp(CLIENT, "169.254.255.4:46801")) },
      {
        what: "no flood: a segment without a tunnel",
        queue: "tracked",
        packet: tcp("10.0.9.9:40000", `${DIP}:80`, "A"),
      },
    ])("$what, also if repeated", ({ packet, queue }) => {
      expect([kernel.queueOf(packet), kernel.queueOf(packet)]).toEqual([queue, queue]);
    });

    it.each([
      { what: "the same endpoint", port: 81 },
      { what: "another endpoint with the same backend port", port: 82 },
    ])("ACKs that follow a flood of SYNs to $what", ({ port }) => {
      host.fromMux(segment("S", port));
      answer("SA", 8_081);
      endPendingTime();
      expect(queueOf(segment("A", 81))).toBe("untracked");
    });

    it("ACKs to another endpoint with the ports of an open connection", () => {
      for (const flags of ["S", "A"]) host.fromMux(segment(flags, 82));
      expect(queueOf(segment("A", 81))).toBe("untracked");
    });

    it.each(["ff04", "ff05"])("datagrams to an IPv6 VIP that ends like the address of messages, a9fe:%s", (end) => {
      const datagram = overIpv6(udp(CLIENT, `${VIP}:53`));
      datagram.set(Buffer.from(`a9fe${end}`, "hex"), 36);
      expect(queueOf(datagram)).toBe("other");
    });

    it("ACKs that the backend has refused", () => {
      queueOf(segment("A"));
      answer("R");
      expect(queueOf(segment("A"))).toBe("untracked");
    });

    it("SYNs that the backend has answered through the agent, but not the segments after them", () => {
      queueOf(segment("S", 22));
      answer("SA", 22);
      expect([queueOf(segment("S", 22)), queueOf(segment("A", 22))]).toEqual(["other", "tracked"]);
    });

    it("a real flow: the reset and the SYN of a client whose backend has answered from TIME-WAIT", () => {
      host.fromMux(segment("S", 81));
      answer("A", 8_081);
      expect([queueOf(segment("R", 81)), queueOf(segment("S", 81))]).toEqual(["tracked", "tracked"]);
    });

    it("a real flow: the late end of a handshake", () => {
      host.fromMux(segment("S"));
      answer("SA");
      endPendingTime();
      expect(queueOf(segment("A", 80, 1_000_001))).toBe("tracked");
    });

    it("a real flow: a connection that the agent has not offloaded", () => {
      for (const flags of ["S", "A"]) host.fromMux(segment(flags));
      endPendingTime();
      expect(queueOf(segment("A"))).toBe("tracked");
    });

    it.each([true, false])("a real flow: one that only the backend knows; the client sends first: %s", (sendsFirst) => {
      if (sendsFirst) queueOf(segment("A"));
      answer("A");
      expect(queueOf(segment("A"))).toBe("tracked");
    });
  });
});
