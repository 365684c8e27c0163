// Idle TCP connections: the agent sends the backend a keepalive before it removes the flow, and then informs both ends.
import { describe, expect, it } from "vitest";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { read, tcp, udp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, endpointItem, HOST, outboundItem, rangeItem, upsert, VIP } from "./agent-kit.js";

const CLIENT = "198.51.100.7:40000";
const view = (packet: Uint8Array): DataView => new DataView(packet.buffer, packet.byteOffset);
const sequence = (packet: Uint8Array): number => view(packet).getUint32(24);
const idle = (idleSeconds: number, idleReset?: false): HostItem =>
  ({ ...endpointItem(80, 8_080), idleSeconds, ...(idleReset === false ? { idleReset } : {}) }) as HostItem;

/** An established connection. The backend expects sequence number 101 next, the client 5001. */
function established(bench: AgentBench, client = CLIENT): void {
  bench.fromMux(tcp(client, `${VIP}:80`, "S", { sequence: 100 }));
  bench.fromBackend(tcp(`${DIP}:8080`, client, "SA", { sequence: 5_000, acknowledgement: 101 }));
  bench.fromMux(tcp(client, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
}

describe("an idle connection", () => {
  it("of a live backend continues, because it answers every keepalive", () => {
    const bench = new AgentBench();
    bench.change(upsert(idle(60)));
    established(bench);
    for (let round = 0; round < 5; round++) {
      const { toBackend } = bench.elapse(61_000);
      expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080`, flags: "A" }]);
      expect(sequence(toBackend[0]!)).toBe(100); // one less than it expects
      bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001, acknowledgement: 101 }));
    }
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
  });

  it("is also asked when a thousand others become idle with it, more than one batch has room for", () => {
    const bench = new AgentBench();
    bench.change(upsert(idle(60)));
    const clients = Array.from({ length: 1_000 }, (_, at) => `198.51.100.7:${10_000 + at}`);
    for (const client of clients) established(bench, client);
    bench.nowMs += 61_000;
    const asked = Array.from({ length: 20 }, () => bench.elapse(20).toBackend.map(read)).flat();
    expect(asked.map(({ flow }) => flow).sort()).toEqual(clients.map((client) => `${client} > ${DIP}:8080`));
    expect(asked.every(({ flags }) => flags === "A")).toBe(true);
    expect(bench.agent.telemetry.gauges().flows).toBe(1_000);
  });

  it("of a dead backend ends with resets that both ends must accept, and with a reason", () => {
    const bench = new AgentBench();
    bench.change(upsert(idle(60)));
    established(bench);
    bench.elapse(61_000);
    const { toBackend, toWire } = bench.elapse(3_100);
    expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080`, flags: "R" }]);
    expect(toWire.map(read)).toMatchObject([{ flow: `${VIP}:80 > ${CLIENT}`, flags: "R" }]);
    expect([sequence(toBackend[0]!), sequence(toWire[0]!)]).toEqual([101, 5_001]);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
    expect(bench.agent.endedFlows(10)).toMatchObject([
      { end: "idle, and the machine did not answer a keepalive", packetsIn: 2, packetsOut: 1 },
    ]);
  });

  it("is asked by the port that the backend knows, when the client uses one port towards two VIPs", () => {
    const second = "203.0.113.11";
    const bench = new AgentBench([...HOST, { ...endpointItem(80, 8_080, 1, second), idleSeconds: 60 } as HostItem]);
    established(bench);
    const seen = "198.51.100.7:56001"; // the client of the second VIP as the backend sees it
    bench.fromMux(tcp(CLIENT, `${second}:80`, "S", { sequence: 100 }));
    bench.fromBackend(tcp(`${DIP}:8080`, seen, "SA", { sequence: 5_000, acknowledgement: 101 }));
    bench.fromMux(tcp(CLIENT, `${second}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
    expect(bench.elapse(61_000).toBackend.map(read)).toMatchObject([{ flow: `${seen} > ${DIP}:8080`, flags: "A" }]);
  });

  it("ends without a reset where the rule says so", () => {
    const bench = new AgentBench();
    bench.change(upsert(idle(60, false)));
    established(bench);
    bench.elapse(61_000);
    expect(bench.elapse(3_100)).toEqual({ toBackend: [], toWire: [] });
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("has the idle time of its own rule", () => {
    const bench = new AgentBench([...HOST, { ...endpointItem(443, 8_443), idleSeconds: 600 } as HostItem]);
    bench.change(upsert(idle(60)));
    established(bench);
    bench.fromMux(tcp(CLIENT, `${VIP}:443`, "S"));
    bench.fromBackend(tcp(`${DIP}:8443`, CLIENT, "SA", { acknowledgement: 1 }));
    bench.fromMux(tcp(CLIENT, `${VIP}:443`, "A", { acknowledgement: 1 }));
    expect(bench.elapse(61_000).toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080` }]);
    const asked = [...bench.elapse(3_100).toBackend, ...bench.elapse(536_500).toBackend].map(read);
    expect(asked).toMatchObject([
      { flow: `${CLIENT} > ${DIP}:8080`, flags: "R" },
      { flow: `${CLIENT} > ${DIP}:8443`, flags: "A" },
    ]);
  });

  it("by SNAT keeps its port while the backend answers, and releases it when the backend resets", () => {
    const bench = new AgentBench([...HOST, rangeItem(2_000)]);
    bench.change(upsert({ ...outboundItem(), tcpIdleSeconds: 120 } as HostItem));
    const remote = "192.0.2.99:443";
    const vipPort = read(bench.fromBackend(tcp(`${DIP}:5000`, remote, "S", { sequence: 1 })).toWire[0]!).flow.split(
      " ",
    )[0]!;
    bench.fromMux(tcp(remote, vipPort, "SA", { sequence: 9, acknowledgement: 2 }));
    bench.fromBackend(tcp(`${DIP}:5000`, remote, "A", { sequence: 2, acknowledgement: 10 }));
    expect(bench.agent.portLedger(10, bench.nowMs)).toMatchObject([
      { remote: "192.0.2.99", remotePort: 443, inUse: 1, onHold: 0, owned: 8 },
    ]);
    const use = (): unknown => bench.agent.portsInUse().map(({ inUse, onHold }) => ({ inUse, onHold }));
    expect(use()).toEqual([{ inUse: 1, onHold: 0 }]);
    expect(bench.elapse(121_000).toBackend).toHaveLength(1);
    bench.fromBackend(tcp(`${DIP}:5000`, remote, "R", { sequence: 2 }));
    const [line] = bench.agent.portLedger(10, bench.nowMs);
    expect(line).toMatchObject({ inUse: 0, onHold: 1 });
    expect(line!.nextFreeMs).toBeGreaterThan(15_000);
    expect(use()).toEqual([{ inUse: 0, onHold: 1 }]);
    bench.elapse(16_100);
    expect(bench.agent.portLedger(10, bench.nowMs)).toEqual([]);
    expect(use()).toEqual([{ inUse: 0, onHold: 0 }]);
    expect(bench.agent.endedFlows(1)).toMatchObject([{ end: "reset by the machine" }]);
  });

  it("of UDP ends without a message", () => {
    const bench = new AgentBench();
    bench.change(upsert({ ...endpointItem(53, 53, 1, VIP, 17), idleSeconds: 10 } as HostItem));
    bench.fromMux(udp(CLIENT, `${VIP}:53`));
    bench.fromBackend(udp(`${DIP}:53`, CLIENT));
    expect(bench.elapse(10_100)).toEqual({ toBackend: [], toWire: [] });
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
    expect(bench.agent.endedFlows(1)).toMatchObject([{ end: "idle", packetsIn: 1, packetsOut: 1 }]);
  });
});
