import { describe, expect, it } from "vitest";
import type { VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { NAT_TIMEOUTS } from "../../../lib/dataplane/layouts.js";
import { encapsulate, read, tcp, udp } from "../../packet/packet-kit.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  HOST,
  MUX,
  muxItem,
  remove,
  SMALL_LAYOUT,
  upsert,
  VIP,
} from "./agent-kit.js";

const CLIENT = "198.51.100.7:40000";

describe("inbound NAT with direct return", () => {
  it("gives the VM its own port, and the reply the VIP's, straight to the router", () => {
    const bench = new AgentBench();
    const { toBackend } = bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { mss: 1_460 }));
    expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080`, flags: "S", mss: 1_428 }]);
    const { toWire } = bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { mss: 9_000 }));
    expect(toWire.map(read)).toMatchObject([{ flow: `${VIP}:80 > ${CLIENT}`, flags: "SA", mss: 1_428, protocol: 6 }]);
    expect(bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
  });

  it("serves UDP the same way", () => {
    const bench = new AgentBench();
    expect(bench.fromMux(udp(CLIENT, `${VIP}:53`)).toBackend.map(read)).toMatchObject([
      { flow: `${CLIENT} > ${DIP}:53` },
    ]);
    expect(bench.fromBackend(udp(`${DIP}:53`, CLIENT)).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:53 > ${CLIENT}` },
    ]);
  });

  it("finds the VM by the locator, where the DIP has an address of its own", () => {
    const bench = new AgentBench([...HOST, dipItem(1, DIP, "172.16.0.9")]);
    const { toBackend } = bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S"), "172.16.0.9");
    expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080` }]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S")).toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ not_our_dip: 1 });
  });

  it("continues after a restart without state: mid-stream packets can be translated by the rule", () => {
    const bench = new AgentBench();
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A")).toBackend.map(read)).toMatchObject([
      { flow: `${CLIENT} > ${DIP}:8080` },
    ]);
    expect(new AgentBench().fromBackend(tcp(`${DIP}:8080`, CLIENT, "A")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
  });

  it("keeps flows when their endpoint is removed, and starts no new ones", () => {
    const bench = new AgentBench();
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
    bench.change(remove("endpoint/1/6/80/1"));
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A")).toBackend).toHaveLength(1);
    expect(bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
    expect(bench.fromMux(tcp("198.51.100.7:40001", `${VIP}:80`, "S")).toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ no_endpoint: 1 });
  });

  it("ends flows when the drain of their endpoint is over: both ends of TCP are reset, other endpoints continue", () => {
    const bench = new AgentBench([...HOST, endpointItem(443, 8_443), endpointItem(0, 0)]);
    const clients = [CLIENT, "198.51.100.7:40001"] as const;
    for (const [at, port] of [80, 443].entries()) {
      bench.fromMux(tcp(clients[at]!, `${VIP}:${port}`, "S"));
      bench.fromBackend(
        tcp(`${DIP}:8${port === 80 ? "080" : "443"}`, clients[at]!, "SA", { sequence: 100, acknowledgement: 1 }),
      );
      bench.fromMux(tcp(clients[at]!, `${VIP}:${port}`, "A", { sequence: 1, acknowledgement: 101 }));
    }
    bench.fromMux(udp(CLIENT, `${VIP}:53`));
    bench.fromMux(tcp(CLIENT, `${VIP}:81`, "S")); // of the endpoint for all ports
    const ended = (port: number, dipPort: number, protocol: 6 | 17 = 6): ReturnType<typeof upsert> =>
      upsert({ ...endpointItem(port, dipPort, 1, VIP, protocol), ended: true } as HostItem);
    bench.change(ended(80, 8_080), ended(53, 53, 17), ended(0, 0));
    const { toWire, toBackend } = bench.elapse(1);
    expect(toWire.map(read)).toMatchObject([{ flow: `${VIP}:80 > ${CLIENT}`, flags: "R" }]);
    expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080`, flags: "R" }]);
    expect(bench.agent.endedFlowCounts().get("the drain of the DIP was over")).toBe(3);
    expect(bench.agent.openConnections(), "443 goes on").toBe(1);
    bench.elapse(NAT_TIMEOUTS.resetMs);
    expect(bench.agent.telemetry.gauges().flows, "the others leave no entry").toBe(1);

    bench.change(ended(80, 8_080));
    expect(bench.fromMux(tcp("198.51.100.8:1024", `${VIP}:80`, "S")).toBackend, "none begins").toEqual([]);
    expect(bench.fromMux(udp("198.51.100.8:1024", `${VIP}:53`)).toBackend).toEqual([]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A")).toBackend, "the backend resets what is late").toHaveLength(1);
    expect(bench.drops()).toEqual({ drain_ended: 2 });
    bench.change(upsert(endpointItem(80, 8_080)));
    expect(bench.fromMux(tcp("198.51.100.9:1024", `${VIP}:80`, "S")).toBackend).toHaveLength(1);
  });

  it("ends flows with their DIP", () => {
    const bench = new AgentBench();
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
    bench.change(remove("dip/1"));
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
    expect(bench.agent.endedFlows(10)).toMatchObject([{ dipId: 1, vipId: 1, tuple: { source: "198.51.100.7" } }]);
  });

  it("counts the traffic of each DIP from 0, also of one that takes the place of another", () => {
    const bench = new AgentBench();
    bench.fromMux(tcp("198.51.100.7:40000", `${VIP}:80`, "S"));
    const packets = (): readonly (readonly [number, number])[] =>
      [...bench.agent.telemetry.counters().dips].map(([dipId, counter]) => [dipId, counter.packets]);
    expect(packets()).toEqual([[1, 1]]);
    bench.change(remove("dip/1"), upsert(dipItem(2)));
    expect(packets()).toEqual([[2, 0]]);
  });

  it("distinguishes flows to two VIPs, even if the client uses one port for one port of the VM", () => {
    const second = "203.0.113.11";
    const bench = new AgentBench([...HOST, endpointItem(80, 8_080, 1, second), endpointItem(81, 8_081, 1, second)]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S")).toBackend).toHaveLength(1);
    expect(bench.fromMux(tcp(CLIENT, `${second}:81`, "S")).toBackend).toHaveLength(1);
    expect(bench.fromBackend(tcp(`${DIP}:8081`, CLIENT, "SA")).toWire.map(read)).toMatchObject([
      { flow: `${second}:81 > ${CLIENT}` },
    ]);
    expect(bench.fromMux(tcp(CLIENT, `${second}:80`, "S")).toBackend.map(read)).toMatchObject([
      { flow: `198.51.100.7:56001 > ${DIP}:8080` },
    ]);
    expect(bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:56001", "SA")).toWire.map(read)).toMatchObject([
      { flow: `${second}:80 > ${CLIENT}` },
    ]);
    expect(bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
  });

  // A flood of SYNs fills at most half of the table with half-open entries. Other flows are served without an entry.
  it("serves flows beyond its table's half-open share without entries", () => {
    const bench = new AgentBench(HOST, { layout: { dips: 4, flows: 20 } });
    for (let port = 1_000; port < 1_100; port++) {
      const client = `198.51.100.7:${port}`;
      expect(bench.fromMux(tcp(client, `${VIP}:80`, "S")).toBackend.map(read)).toMatchObject([
        { flow: `${client} > ${DIP}:8080` },
      ]);
      const reply = bench.fromBackend(tcp(`${DIP}:8080`, client, "SA"));
      expect(reply.toWire.map(read)).toMatchObject([{ flow: `${VIP}:80 > ${client}` }]);
    }
    expect(bench.agent.telemetry.gauges().flows).toBe(10);
    expect(bench.drops()).toEqual({});
  });
});

describe("UDP from outside", () => {
  const states = (bench: AgentBench): Record<string, number> => {
    const count: Record<string, number> = {};
    bench.agent.flows.list(0, 10_000, bench.nowMs, (records) => {
      for (const { state } of records) count[state] = (count[state] ?? 0) + 1;
    });
    return count;
  };

  // A flood of UDP can have any source address, because it needs no reply.
  it("fills at most a quarter of the table while it is not answered; other flows are served without an entry", () => {
    const bench = new AgentBench(HOST, { layout: { dips: 4, flows: 40 } });
    for (let port = 1_000; port < 1_100; port++) {
      const client = `198.51.100.7:${port}`;
      expect(bench.fromMux(udp(client, `${VIP}:53`)).toBackend.map(read)).toMatchObject([
        { flow: `${client} > ${DIP}:53` },
      ]);
    }
    expect(states(bench)).toEqual({ "udp-unanswered": 10 });
    expect(bench.fromBackend(udp(`${DIP}:53`, "198.51.100.7:1099")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:53 > 198.51.100.7:1099` },
    ]);
    expect(bench.drops()).toEqual({});
  });

  it("is kept for two minutes, whether the backend has answered or not", () => {
    const bench = new AgentBench();
    bench.fromMux(udp(CLIENT, `${VIP}:53`));
    bench.fromMux(udp("198.51.100.8:40000", `${VIP}:53`));
    bench.fromBackend(udp(`${DIP}:53`, CLIENT));
    bench.fromMux(udp(CLIENT, `${VIP}:53`));
    expect(states(bench)).toEqual({ udp: 1, "udp-unanswered": 1 });
    bench.elapse(119_000);
    expect(states(bench)).toEqual({ udp: 1, "udp-unanswered": 1 });
    bench.elapse(2_000);
    expect(states(bench)).toEqual({});
  });
});

describe("a client that reuses its port", () => {
  const second = "203.0.113.11";
  const twoVips = (): AgentBench => new AgentBench([...HOST, endpointItem(80, 8_080, 1, second)]);
  /** Closes both sides, the client first. */
  const runAndClose = (bench: AgentBench, vip: string): void => {
    bench.fromMux(tcp(CLIENT, `${vip}:80`, "S", { sequence: 100 }));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { sequence: 500, acknowledgement: 101 }));
    bench.fromMux(tcp(CLIENT, `${vip}:80`, "FA", { sequence: 101, acknowledgement: 501 }));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "FA", { sequence: 501, acknowledgement: 102 }));
    bench.fromMux(tcp(CLIENT, `${vip}:80`, "A", { sequence: 102, acknowledgement: 502 }));
  };

  // One DIP port serves two VIPs. The client has closed its flow to the first, started one to the second from the same
  // port, and uses the first again.
  it("for a second VIP gets no reply with the first one's address: the open flow keeps the backend's packets", () => {
    const bench = twoVips();
    runAndClose(bench, VIP);
    expect(bench.fromMux(tcp(CLIENT, `${second}:80`, "S")).toBackend).toHaveLength(1);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A")).toBackend).toEqual([]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S")).toBackend.map(read)).toMatchObject([
      { flow: `198.51.100.7:56001 > ${DIP}:8080` },
    ]);
    expect(bench.drops()).toEqual({ flow_conflict: 1 });
    expect(bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA")).toWire.map(read)).toMatchObject([
      { flow: `${second}:80 > ${CLIENT}` },
    ]);
  });

  it("for the first of two VIPs is served by it again, once the flow to the other has ended", () => {
    const bench = twoVips();
    runAndClose(bench, VIP);
    runAndClose(bench, second);
    // a late packet that belongs to neither connection
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A")).toBackend).toEqual([]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S")).toBackend).toHaveLength(1);
    expect(bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
    expect(bench.agent.telemetry.gauges().flows).toBe(2);
  });

  // The client crashed after its FIN, and its next connection uses the same port.
  it("while the old connection is closing begins a new one, which late FINs of the old one do not end", () => {
    const bench = new AgentBench();
    const state = (): string => {
      let found = "";
      bench.agent.flows.list(0, 10, bench.nowMs, ([record]) => (found = record?.state ?? "none"));
      return found;
    };
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 100 }));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { sequence: 500, acknowledgement: 101 }));
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "FA", { sequence: 101, acknowledgement: 501 }));
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 501, acknowledgement: 102 }));
    expect(state()).toBe("closing");
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 9_000 }));
    expect(state(), "its sender may be forged").toBe("closing");
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA", { sequence: 700, acknowledgement: 9_001 }));
    expect(state(), "the backend has accepted it").toBe("half-open");
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 9_001, acknowledgement: 701 }));
    expect(state()).toBe("established");
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "FA", { sequence: 701, acknowledgement: 9_001 }));
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 9_001, acknowledgement: 702 }));
    expect(state()).toBe("closing");
  });
});

describe("from the wire", () => {
  const syn = tcp(CLIENT, `${VIP}:80`, "S");
  const rows = [
    {
      description: "an encapsulator that is no MUX",
      when: encapsulate(syn, "192.0.2.66", DIP),
      then: "unknown_encapsulator",
    },
    { description: "another host's DIP", when: encapsulate(syn, MUX, "10.0.0.99"), then: "not_our_dip" },
    {
      description: "a port without endpoint",
      when: encapsulate(tcp(CLIENT, "203.0.113.77:80", "S"), MUX, DIP),
      then: "no_endpoint",
    },
    {
      description: "a port that the DIP does not own",
      when: encapsulate(tcp(CLIENT, `${VIP}:20000`, "A"), MUX, DIP),
      then: "not_owned_port",
    },
    { description: "no encapsulation", when: syn, then: "not_encapsulated" },
    {
      description: "congestion marked on what cannot bear it (RFC 6040)",
      when: encapsulate(syn, MUX, DIP, 3),
      then: "bad_encapsulation",
    },
    { description: "half a packet inside", when: encapsulate(syn.slice(0, 30), MUX, DIP), then: "truncated" },
  ];
  it.each(rows)("$description is dropped as $then", ({ when, then }) => {
    const bench = new AgentBench();
    expect(bench.wire(when)).toEqual({ toWire: [], toBackend: [] });
    expect(bench.drops()).toEqual({ [then]: 1 });
  });

  it("congestion is marked on the inner packet (RFC 6040)", () => {
    const packet = encapsulate(tcp(CLIENT, `${VIP}:80`, "S", { tos: 2 }), MUX, DIP, 3);
    expect(new AgentBench().wire(packet).toBackend.map(read)).toMatchObject([{ tos: 3 }]);
  });

  it("plain packets between internal backends pass unchanged", () => {
    const bench = new AgentBench();
    const packet = tcp("10.9.9.9:1000", `${DIP}:8080`, "S", { mss: 1_460 });
    expect(bench.wire(packet).toBackend).toEqual([packet]);
    const reply = tcp(`${DIP}:8080`, "10.9.9.9:1000", "SA", { mss: 1_460 });
    expect(bench.fromBackend(reply).toWire).toEqual([reply]);
  });

  it("a MUX that restarts with a new id is accepted until its last item is removed", () => {
    const bench = new AgentBench();
    bench.change(upsert(muxItem(2)));
    bench.change(remove("mux/1"));
    expect(bench.fromMux(syn).toBackend).toHaveLength(1);
    bench.change(remove("mux/2"));
    expect(bench.fromMux(syn).toBackend).toHaveLength(0);
  });
});

describe("from a VM", () => {
  const rows = [
    {
      description: "a source that is not its own",
      when: tcp("10.0.0.2:5000", "192.0.2.99:443", "S"),
      then: "foreign_source",
    },
    { description: "the VIP as source", when: tcp(`${VIP}:80`, "192.0.2.99:443", "S"), then: "foreign_source" },
    {
      description: "encapsulation of its own making",
      when: encapsulate(tcp(CLIENT, `${VIP}:80`, "S"), DIP, "10.0.0.2"),
      then: "forbidden_protocol",
    },
    { description: "rubbish", when: Uint8Array.of(0x45, 0, 0), then: "truncated" },
  ];
  it.each(rows)("$description is dropped as $then", ({ when, then }) => {
    const bench = new AgentBench();
    expect(bench.fromBackend(when)).toEqual({ toWire: [], toBackend: [] });
    expect(bench.drops()).toEqual({ [then]: 1 });
  });

  it("packets of a backend of another host are ignored", () => {
    const bench = new AgentBench();
    expect(bench.fromBackendOf(9, tcp(`${DIP}:5000`, "192.0.2.99:443", "S")).toWire).toEqual([]);
    expect(bench.drops()).toEqual({ unknown_link: 1 });
  });

  it("a DIP without outbound VIP cannot reach external addresses", () => {
    const bench = new AgentBench(HOST.filter((item) => item.kind !== "outbound"));
    expect(bench.fromBackend(tcp(`${DIP}:5000`, "192.0.2.99:443", "S"))).toEqual({ toWire: [], toBackend: [] });
    expect(bench.drops()).toEqual({ no_outbound_vip: 1 });
  });

  it("mid-stream TCP of an unknown flow is reset towards the VM", () => {
    const bench = new AgentBench();
    const { toBackend, toWire } = bench.fromBackend(tcp(`${DIP}:5000`, "192.0.2.99:443", "A", { acknowledgement: 77 }));
    expect(toWire).toEqual([]);
    expect(toBackend.map(read)).toMatchObject([{ flow: `192.0.2.99:443 > ${DIP}:5000`, flags: "R" }]);
    expect(bench.drops()).toEqual({ no_flow: 1 });
  });
});

it("the traffic of a new VIP is counted, however many VIPs the host has had before", () => {
  const bench = new AgentBench([dipItem(1), muxItem()], { layout: { ...SMALL_LAYOUT, counters: 2 } });
  for (let vipId = 1; vipId <= 5; vipId++) {
    const vip = `203.0.113.${9 + vipId}`;
    bench.change(upsert(endpointItem(80, 8_080, 1, vip)));
    bench.fromMux(tcp(CLIENT, `${vip}:80`, "S"));
    expect(bench.agent.telemetry.counters().vips.get(vipId as VipId)?.packets, vip).toBe(1);
    bench.change(remove(`endpoint/${vipId}/6/80/1`));
    bench.elapse(60_000);
  }
});
