/** The kernel of a host serves for as long as its agent is stalled, and the agent then knows which flows are open. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { HOST_LAYOUT } from "../../lib/dataplane/layouts.js";
import { endpointItem, MUX, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, read, tcp, udp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS, BACKENDS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";

const LOG_SIZE = HOST_BPF.maps.log_packets.entries;
/** Number of short connections in a stall. */
const MANY = 500;
const FILLER = "198.51.100.9:1009";
const clientAt = (number: number): string => `198.18.${number >> 8}.${number & 255}:2000`;

describe.skipIf(!isRoot).each([BACKENDS.ipv4, BACKENDS.server])(
  `a host with a stalled agent and the backend $address (${needsRoot})`,
  ({ dipId, address }) => {
    let kernel: HostKernel;
    let host: KernelHost;

    /** Passes a packet of a client, or of the backend, and fails unless the kernel translates it. */
    function request(packet: Uint8Array): string {
      const sent = kernel.fromWire(dipId, encapsulate(packet, MUX, address));
      return sent === null ? expect.unreachable(`${read(packet).flow} waits`) : read(sent).flow;
    }
    function answer(packet: Uint8Array): string {
      const sent = kernel.fromBackend(dipId, packet);
      return sent === null ? expect.unreachable(`${read(packet).flow} waits`) : read(sent).flow;
    }

    /** Steps of one connection. `first`: number of the SYNs of both ends. */
    function connection(client: string, first = 100) {
      const numbers = (own: number, other: number) => ({ sequence: first + own, acknowledgement: first + other });
      const fromClient = (flags: string, own: number, other: number): string =>
        request(tcp(client, `${VIP}:80`, flags, numbers(own, other)));
      const fromBackend = (flags: string, own: number, other: number): string =>
        answer(tcp(`${address}:8080`, client, flags, numbers(own, other)));
      return {
        open: () => [fromClient("S", 0, 0), fromBackend("SA", 0, 1), fromClient("A", 1, 1)],
        talk: () => [fromClient("A", 1, 1), fromBackend("A", 1, 1)],
        close: () => [fromBackend("FA", 1, 1), fromClient("FA", 1, 2), fromBackend("A", 2, 2)],
        resetByClient: () => fromClient("R", 1, 0),
        resetByBackend: () => fromBackend("RA", 1, 1),
      };
    }

    function offloaded(client: string): ReturnType<typeof connection> {
      const steps = connection(client);
      steps.open();
      for (let round = 0; round < 10; round++) steps.talk();
      host.elapse(20);
      host.elapse(300);
      return steps;
    }

    function stall(): void {
      kernel.isAgentLate = true;
      kernel.nowMs += 10_000;
    }

    /** Repeats a segment of an open connection until the log has this share of its records. Each copy takes one. */
    function fillLog(share: number): void {
      const segment = tcp(FILLER, `${VIP}:80`, "A", { sequence: 99, acknowledgement: 101 });
      const tunnelled = encapsulate(segment, MUX, address);
      connection(FILLER).open();
      for (let left = LOG_SIZE * share; left > 0; left--) kernel.fromWire(dipId, tunnelled);
    }

    function resume(): void {
      kernel.isAgentLate = false;
      host.elapse(20);
    }

    const openClients = (): readonly string[] =>
      host.agent
        .findFlows({ state: "open" }, 100, host.nowMs)
        .flows.map(({ tuple }) => `${tuple.source}:${tuple.sourcePort}`)
        .sort();

    beforeEach(() => {
      kernel = new HostKernel();
      const items = [...BACKEND_ITEMS, endpointItem(80, 8_080, dipId), endpointItem(53, 53, dipId, VIP, 17)];
      host = new KernelHost(kernel, items, { layout: { flows: HOST_LAYOUT.flows } });
      host.elapse(20); // the kernel learns the endpoints
    });
    afterEach(() => kernel.close());

    it("serves connections with and without room in the log, counts all, and lists none that has ended", () => {
      stall();
      for (let number = 0; number < MANY; number++) {
        if (number === MANY / 2) fillLog(1 / 2);
        const steps = connection(clientAt(number));
        steps.open();
        steps.close();
      }
      const [client, dip, vip] = ["198.51.100.7:40000", `${address}:8080`, `${VIP}:80`];
      const last = connection(client);
      expect(last.open()).toEqual([`${client} > ${dip}`, `${vip} > ${client}`, `${client} > ${dip}`]);
      expect(request(udp(client, `${VIP}:53`))).toBe(`${client} > ${address}:53`);
      expect(answer(udp(`${address}:53`, client))).toBe(`${VIP}:53 > ${client}`);
      last.close();
      resume();
      expect(openClients()).toEqual([FILLER]);
      const { members } = host.agent.traffic.begin({ has: () => true, withClients: false }, host.nowMs)(host.nowMs);
      const [packetsIn, packetsOut] = [3 * (MANY + 1) + 3 + LOG_SIZE / 2, 3 * (MANY + 1) + 2];
      expect(members).toMatchObject([{ total: { connections: MANY + 3, packetsIn, packetsOut } }]);
    });

    it.each(["close", "resetByClient", "resetByBackend"] as const)(
      "reports the end of offloaded and pending connections by %s, also when the log is full",
      (end) => {
        const [ending, staying] = [offloaded("198.51.100.1:1001"), offloaded("198.51.100.2:1002")];
        const pending = connection("198.51.100.3:1003");
        pending.open();
        stall();
        fillLog(1);
        for (const steps of [ending, pending]) steps[end]();
        staying.talk();
        resume();
        expect(openClients()).toEqual(["198.51.100.2:1002", FILLER]);
        expect(kernel.packetLog.missed).toBeGreaterThan(0);
      },
    );

    it("serves a connection for which the table has no room, with a late agent and with one that works", () => {
      const flows = 64;
      const items = [...BACKEND_ITEMS, endpointItem(80, 8_080, dipId)];
      host = new KernelHost(kernel, items, { layout: { flows } });
      host.elapse(20);
      for (let number = 0; number < flows; number++) {
        connection(clientAt(number)).open();
        host.elapse(1);
      }
      const listed = openClients();
      const client = clientAt(flows);
      const steps = connection(client);
      const translated = [`${client} > ${address}:8080`, `${VIP}:80 > ${client}`];
      steps.open();
      stall();
      expect(steps.talk()).toEqual(translated);
      resume();
      kernel.nowMs += 10_000;
      const numbers = { sequence: 101, acknowledgement: 101 };
      const { toBackend } = host.wireTo(dipId, encapsulate(tcp(client, `${VIP}:80`, "A", numbers), MUX, address));
      const { toWire } = host.fromBackendOf(dipId, tcp(`${address}:8080`, client, "A", numbers));
      expect([...toBackend, ...toWire].map((packet) => read(packet).flow)).toEqual(translated);
      expect([openClients(), host.drops()]).toEqual([listed, {}]);
      expect(listed).not.toContain(client);
    });

    it("counts only logged packets as tracked, and none of an offloaded flow", () => {
      const steps = offloaded(clientAt(0));
      const before = host.agent.pipelinePackets().tracked;
      for (let round = 0; round < 50; round++) steps.talk();
      steps.close();
      host.elapse(20);
      expect(host.agent.pipelinePackets().tracked - before).toBe(2);
    });

    it("lists no connection as open that both ends have closed, although it has missed the last ACK", () => {
      const client = clientAt(0);
      connection(client).open();
      answer(tcp(`${address}:8080`, client, "FA", { sequence: 101, acknowledgement: 101 }));
      host.elapse(20);
      expect(openClients()).toEqual([client]);
      request(tcp(client, `${VIP}:80`, "FA", { sequence: 101, acknowledgement: 102 }));
      host.elapse(20);
      expect(openClients()).toEqual([]);
    });

    it("serves datagrams from well-known ports, also after a month", () => {
      stall();
      kernel.nowMs += 30 * 86_400_000;
      expect(request(udp("198.51.100.1:123", `${VIP}:53`))).toBe(`198.51.100.1:123 > ${address}:53`);
      expect(answer(udp(`${address}:53`, "198.51.100.1:123"))).toBe(`${VIP}:53 > 198.51.100.1:123`);
    });

    it("begins a connection with the ports of a known one that has ended meanwhile", () => {
      const client = "198.51.100.1:1001";
      const first = offloaded(client);
      stall();
      first.close();
      const second = connection(client, 70_000);
      second.open();
      second.talk();
      resume();
      expect(openClients()).toEqual([client]);
      second.close();
      host.elapse(20);
      expect(openClients()).toEqual([]);
    });

    it.each(["close", "resetByClient", "resetByBackend"] as const)(
      "finds a silent connection that has begun without the log, and learns of its end by %s",
      (end) => {
        stall();
        fillLog(1 / 2);
        const [early, late] = [connection("198.51.100.1:1001"), connection("198.51.100.2:1002")];
        for (const steps of [early, late]) steps.open();
        request(tcp("198.51.100.3:1003", `${VIP}:80`, "S")); // it stays half open
        resume();
        expect(openClients()).toEqual(["198.51.100.1:1001", "198.51.100.2:1002", FILLER]);
        early[end]();
        host.elapse(300);
        expect(host.agent.telemetry.gauges().entries["known-flows"]).toBeGreaterThan(0);
        late[end]();
        host.elapse(20);
        expect(openClients()).toEqual([FILLER]);
      },
    );

    it("keeps a silent connection of which only the end of the handshake is logged", () => {
      const client = "198.51.100.1:1001";
      kernel.hasEmptyBuckets = true;
      connection(client).open();
      request(tcp("198.51.100.2:1002", `${VIP}:80`, "S"));
      request(tcp("198.51.100.2:1002", `${VIP}:80`, "A", { acknowledgement: 1 << 30 })); // of a flood
      for (const ms of [20, 300, 60_000]) host.elapse(ms);
      expect([openClients(), host.agent.telemetry.gauges().entries["known-flows"]]).toEqual([[client], 1]);
    });

    it("reports a connection that has begun without the log with its next segment, unless it is closing", () => {
      stall();
      fillLog(1 / 2);
      const [open, closing] = [connection("198.51.100.1:1001"), connection("198.51.100.2:1002")];
      open.open();
      closing.open();
      answer(tcp(`${address}:8080`, "198.51.100.2:1002", "FA", { sequence: 101, acknowledgement: 101 }));
      resume();
      open.talk();
      request(tcp("198.51.100.2:1002", `${VIP}:80`, "A", { sequence: 101, acknowledgement: 102 }));
      host.elapse(20);
      expect(openClients()).toEqual(["198.51.100.1:1001", FILLER]);
    });
  },
);
