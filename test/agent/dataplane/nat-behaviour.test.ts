// Translation by the RFCs on NAT: RFC 4787 (UDP), RFC 5382 and RFC 7857 (TCP), RFC 5508 (ICMP), RFC 5961 (forged
// segments).
import { describe, expect, it } from "vitest";
import type { HostItem, HostOutboundItem, SecurityRuleItem } from "../../../lib/dataplane/host-items.js";
import { fragmentCount, writeFragment } from "../../../lib/packet/fragment.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { parseIpHeader } from "../../../lib/packet/parse.js";
import { packetOf as packet } from "../../packet/fixtures/notation.js";
import { read, tcp, udp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, dipItem, endpointItem, HOST, outboundItem, rangeItem, upsert, VIP } from "./agent-kit.js";

const CLIENT = "198.51.100.7:40000";
const SERVER = "192.0.2.99";
const VIP2 = "203.0.113.11";
const PORTS = [rangeItem(1_290), rangeItem(1_290, 1, 17)];
const flows = (packets: readonly Uint8Array[]): string[] => packets.map((bytes) => read(bytes).flow);
const sourceOf = (packets: readonly Uint8Array[]): string => flows(packets)[0]!.split(" ")[0]!;
const guarded = (...rules: readonly Pick<SecurityRuleItem, "direction" | "action" | "protocol">[]): HostItem[] => [
  { ...dipItem(1), groups: ["default/g"] } as HostItem,
  {
    kind: "group",
    group: "default/g",
    rules: rules.map((rule, at) => ({ ...rule, ports: [], peer: "0.0.0.0/0", priority: 100 + at })),
  },
];

describe("a datagram that the backend sends from a port that serves a VIP", () => {
  it("leaves with a port of the backend's own, so that the reply finds it", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    const from = sourceOf(bench.fromBackend(udp(`${DIP}:53`, `${SERVER}:53`)).toWire);
    expect(Number(from.split(":")[1]) >> 3).toBe(1_290);
    expect(flows(bench.fromMux(udp(`${SERVER}:53`, from)).toBackend)).toEqual([`${SERVER}:53 > ${DIP}:53`]);
  });

  it("passes the security groups like any other", () => {
    const rules = guarded(
      { direction: "in", action: "allow", protocol: "all" },
      { direction: "out", action: "deny", protocol: "all" },
    );
    const bench = new AgentBench([...HOST.filter(({ kind }) => kind !== "dip"), ...rules, ...PORTS]);
    expect(bench.fromBackend(udp(`${DIP}:53`, CLIENT)).toWire).toEqual([]);
    expect(bench.drops()).toEqual({ security_group: 1 });
  });

  it("counts as a reply after a restart of the agent, unless its destination port is one of a service", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    bench.agent.restarted();
    expect(sourceOf(bench.fromBackend(udp(`${DIP}:53`, CLIENT)).toWire)).toBe(`${VIP}:53`);
    expect(sourceOf(bench.fromBackend(udp(`${DIP}:53`, `${SERVER}:53`)).toWire)).not.toBe(`${VIP}:53`);
  });

  it("does not block the client for which it was meant", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    expect(sourceOf(bench.fromBackend(udp(`${DIP}:53`, CLIENT)).toWire)).not.toBe(`${VIP}:53`);
    expect(flows(bench.fromMux(udp(CLIENT, `${VIP}:53`)).toBackend)).toEqual([`${CLIENT} > ${DIP}:53`]);
    expect(sourceOf(bench.fromBackend(udp(`${DIP}:53`, CLIENT)).toWire)).toBe(`${VIP}:53`);
  });
});

describe("a connection from before a restart of the agent", () => {
  it("continues when several rules lead to its port: the backend is not reset, and the client's next segment shows the rule", () => {
    const bench = new AgentBench([...HOST, endpointItem(8_000, 8_080)]);
    bench.agent.restarted();
    const data = tcp(`${DIP}:8080`, CLIENT, "PA");
    expect(bench.fromBackend(data)).toEqual({ toWire: [], toBackend: [] });
    bench.fromMux(tcp(CLIENT, `${VIP}:8000`, "A"));
    expect(flows(bench.fromBackend(data).toWire)).toEqual([`${VIP}:8000 > ${CLIENT}`]);
  });

  it("continues from inside through an internal VIP", () => {
    const vip = "10.200.0.10";
    const bench = new AgentBench([dipItem(1), endpointItem(80, 80, 1, vip), ...HOST.slice(4)]);
    const segment = tcp(`${DIP}:80`, "10.0.0.9:40000", "A");
    expect(flows(bench.fromBackend(segment).toWire), "straight to the backend").toEqual([`${DIP}:80 > 10.0.0.9:40000`]);
    bench.agent.restarted();
    expect(flows(bench.fromBackend(segment).toWire)).toEqual([`${vip}:80 > 10.0.0.9:40000`]);
  });
});

describe("UDP to the outside", () => {
  it.each([
    { port: 443, seconds: 119, lives: true },
    { port: 443, seconds: 121, lives: false },
    { port: 53, seconds: 11, lives: false },
  ])("to port $port lives for $seconds idle seconds after a reply: $lives (REQ-5)", ({ port, seconds, lives }) => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    const from = sourceOf(bench.fromBackend(udp(`${DIP}:5000`, `${SERVER}:${port}`)).toWire);
    const answer = udp(`${SERVER}:${port}`, from);
    bench.fromMux(answer);
    bench.elapse(seconds * 1_000);
    expect(bench.fromMux(answer).toBackend).toHaveLength(lives ? 1 : 0);
  });

  it("lives for two minutes at least, whatever the VIP says", () => {
    const leaving = { ...(outboundItem() as HostOutboundItem), udpIdleSeconds: 10 };
    const bench = new AgentBench([...HOST.filter(({ kind }) => kind !== "outbound"), leaving, ...PORTS]);
    const from = sourceOf(bench.fromBackend(udp(`${DIP}:5000`, `${SERVER}:4500`)).toWire);
    bench.elapse(119_000);
    expect(bench.fromMux(udp(`${SERVER}:4500`, from)).toBackend).toHaveLength(1);
  });

  it("accepts replies from any port of the destination address, and from no other address (REQ-8)", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    const from = sourceOf(bench.fromBackend(udp(`${DIP}:5000`, `${SERVER}:69`)).toWire);
    expect(flows(bench.fromMux(udp(`${SERVER}:3000`, from)).toBackend)).toEqual([`${SERVER}:3000 > ${DIP}:5000`]);
    expect(flows(bench.fromBackend(udp(`${DIP}:5000`, `${SERVER}:3000`)).toWire)).toEqual([`${from} > ${SERVER}:3000`]);
    expect(bench.fromMux(udp("192.0.2.98:69", from)).toBackend).toEqual([]);
    expect(bench.agent.portsInUse().find(({ protocol }) => protocol === 17)).toMatchObject({ inUse: 1 });
    bench.elapse(121_000);
    expect(bench.agent.releasableRanges(bench.nowMs, 0), "both flows have given the port back").toHaveLength(2);
  });

  it("gets a port as long as one is free, however many ports of the remote answer", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    const sources = Array.from({ length: 8 }, (_, n) => {
      const from = sourceOf(bench.fromBackend(udp(`${DIP}:${5_000 + n}`, `${SERVER}:69`)).toWire);
      bench.fromMux(udp(`${SERVER}:${3_000 + n}`, from));
      return from;
    });
    expect(new Set(sources).size).toBe(8);
    expect(bench.fromBackend(udp(`${DIP}:5008`, `${SERVER}:69`)).toWire).toEqual([]);
  });

  it("has its own port for each remote address, whatever the remote port", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    const sources = Array.from({ length: 8 }, (_, n) =>
      sourceOf(bench.fromBackend(udp(`${DIP}:${5_000 + n}`, `${SERVER}:${6_000 + n}`)).toWire),
    );
    expect(new Set(sources).size).toBe(8);
  });

  it("waits for a port with all of its first datagrams, and leaves in order", () => {
    const bench = new AgentBench();
    for (const length of [1, 2, 3]) bench.fromBackend(udp(`${DIP}:5000`, `${SERVER}:443`, new Uint8Array(length)));
    bench.change(upsert(rangeItem(1_290, 1, 17)));
    expect(bench.elapse(20).toWire.map((bytes) => read(bytes).body.length - 8)).toEqual([1, 2, 3]);
  });
});

describe("a backend with two outbound VIPs", () => {
  const two = [outboundItem(1, VIP2), ...PORTS, rangeItem(1_300, 1, 6, VIP2), rangeItem(1_300, 1, 17, VIP2)];

  it("uses one address for each remote, whatever the port and protocol (REQ-2)", () => {
    const bench = new AgentBench([...HOST, ...two]);
    const seen = new Set<string>();
    for (let host = 1; host <= 16; host++) {
      const remote = `192.0.2.${host}`;
      const sent = [
        ...[25, 80, 443].flatMap((port) => bench.fromBackend(tcp(`${DIP}:5000`, `${remote}:${port}`, "S")).toWire),
        ...bench.fromBackend(udp(`${DIP}:5000`, `${remote}:443`)).toWire,
        ...bench.fromBackend(packet(`echo ${DIP} > ${remote} 8 id=7`)).toWire,
      ];
      const sources = new Set(sent.map((bytes) => read(bytes).source));
      expect(sources.size, remote).toBe(1);
      for (const source of sources) seen.add(source);
    }
    expect(seen, "both are in use").toEqual(new Set([VIP, VIP2]));
  });

  it("uses one address and port for all remotes with endpoint-independent mapping (REQ-1)", () => {
    const mapped = [...HOST, ...two].map((item) =>
      item.kind === "outbound" ? { ...item, udpMapping: "endpointIndependent" as const } : item,
    );
    const bench = new AgentBench(mapped);
    const sources = Array.from({ length: 16 }, (_, n) =>
      sourceOf(bench.fromBackend(udp(`${DIP}:5000`, `192.0.2.${n + 1}:9`)).toWire),
    );
    expect(new Set(sources).size).toBe(1);
  });
});

describe("a request to the backend's own VIP", () => {
  it("leaves with the backend's address, and the reply of another member returns directly", () => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    expect(flows(bench.fromBackend(tcp(`${DIP}:5000`, `${VIP}:80`, "S")).toWire)).toEqual([`${DIP}:5000 > ${VIP}:80`]);
    expect(flows(bench.wire(tcp(`${VIP}:80`, `${DIP}:5000`, "SA")).toBackend)).toEqual([`${VIP}:80 > ${DIP}:5000`]);
    expect(bench.wire(tcp(`${VIP}:81`, `${DIP}:5000`, "SA")).toBackend, "not called").toEqual([]);
  });

  it("gets the error of a closed port (RFC 5508 REQ-7)", () => {
    const bench = new AgentBench();
    bench.fromMux(udp(`${DIP}:5000`, `${VIP}:53`));
    const error = packet(`icmp ${DIP} > 169.254.100.2 3/3 ( udp 169.254.100.2:5000 > ${DIP}:53 )`);
    const { toBackend, toWire } = bench.fromBackend(error);
    expect(toWire).toEqual([]);
    expect(toBackend).toEqual([packet(`icmp ${VIP} > ${DIP} 3/3 ( udp ${DIP}:5000 > ${VIP}:53 )`)]);
  });
});

describe("a reset with a forged address (RFC 5961)", () => {
  const open = (): { readonly bench: AgentBench; readonly from: string } => {
    const bench = new AgentBench([...HOST, ...PORTS]);
    const [own, server] = [`${DIP}:5000`, `${SERVER}:443`];
    const from = sourceOf(bench.fromBackend(tcp(own, server, "S", { sequence: 1_000 })).toWire);
    bench.fromMux(tcp(server, from, "SA", { sequence: 9_000, acknowledgement: 1_001 }));
    bench.fromBackend(tcp(own, server, "A", { sequence: 1_001, acknowledgement: 9_001 }));
    return { bench, from };
  };

  it.each([
    { sequence: 9_001, what: "the expected number", livesFor: 15, isOverAfter: 17 },
    { sequence: 9_500, what: "a number in the window", livesFor: 239, isOverAfter: 245 },
    { sequence: 3_000_000_000, what: "any other number", livesFor: 7_000, isOverAfter: null },
  ])("with $what leaves the port in use for $livesFor s", ({ sequence, livesFor, isOverAfter }) => {
    const { bench, from } = open();
    expect(
      bench.fromMux(tcp(`${SERVER}:443`, from, "R", { sequence })).toBackend,
      "the backend judges it",
    ).toHaveLength(1);
    bench.elapse(livesFor * 1_000);
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
    if (isOverAfter === null) return;
    bench.elapse((isOverAfter - livesFor) * 1_000);
    bench.elapse(4_000); // a keepalive may be in flight
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("within the window does not end the flow if the backend answers the keepalive", () => {
    const { bench, from } = open();
    bench.fromMux(tcp(`${SERVER}:443`, from, "R", { sequence: 9_500 }));
    expect(bench.elapse(241_000).toBackend.map((bytes) => read(bytes).flags)).toEqual(["A"]);
    bench.fromBackend(tcp(`${DIP}:5000`, `${SERVER}:443`, "A", { sequence: 1_001, acknowledgement: 9_001 }));
    bench.elapse(3_600_000);
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
  });
});

describe("protocols without ports", () => {
  const OTHERS = [47, 50, 132] as const;
  const all = [endpointItem(0, 0), endpointItem(0, 0, 1, VIP, 17)];

  it.each(OTHERS)(
    "protocol %i reaches the backend by a rule for all protocols, and its replies have the VIP as source",
    (proto) => {
      const bench = new AgentBench([...HOST, ...all]);
      const other = (from: string, to: string): Uint8Array => packet(`ip ${from} > ${to} proto=${proto} data=32`);
      expect(bench.fromMux(other("198.51.100.7", VIP)).toBackend).toEqual([other("198.51.100.7", DIP)]);
      expect(bench.fromBackend(other(DIP, "198.51.100.7")).toWire).toEqual([other(VIP, "198.51.100.7")]);
      expect(bench.fromBackend(other(DIP, "198.51.100.8")).toWire, "no packet has come from this address").toEqual([]);
    },
  );

  it("a ping of the VIP is answered by such a rule, and by no other", () => {
    const ping = packet(`echo 198.51.100.7 > ${VIP} 8 id=7`);
    expect(new AgentBench().fromMux(ping).toBackend).toEqual([]);
    const bench = new AgentBench([...HOST, ...all]);
    expect(bench.fromMux(ping).toBackend).toEqual([packet(`echo 198.51.100.7 > ${DIP} 8 id=7`)]);
    expect(bench.fromBackend(packet(`echo ${DIP} > 198.51.100.7 0 id=7`)).toWire).toEqual([
      packet(`echo ${VIP} > 198.51.100.7 0 id=7`),
    ]);
  });

  it.each(OTHERS)("protocol %i passes a security group that allows all, in both directions, and no other", (proto) => {
    const bare = HOST.filter(({ kind }) => kind !== "dip");
    const inward = packet(`ip 10.0.0.9 > ${DIP} proto=${proto} data=32`);
    const outward = packet(`ip ${DIP} > 10.0.0.9 proto=${proto} data=32`);
    const allowing = (protocol: "all" | "tcp"): AgentBench =>
      new AgentBench([
        ...bare,
        ...guarded({ direction: "in", action: "allow", protocol }, { direction: "out", action: "allow", protocol }),
      ]);
    expect(allowing("all").wire(inward).toBackend).toHaveLength(1);
    expect(allowing("all").fromBackend(outward).toWire).toHaveLength(1);
    expect(allowing("tcp").wire(inward).toBackend).toEqual([]);
    expect(allowing("tcp").fromBackend(outward).toWire).toEqual([]);
  });
});

/** Fragments that a router sends over a link with this MTU. */
function fragmentsOf(whole: Uint8Array, mtu: number): Uint8Array[] {
  const header = createPacketHeader();
  const view = new DataView(whole.buffer, whole.byteOffset, whole.length);
  parseIpHeader(view, 0, whole.length, header);
  return Array.from({ length: fragmentCount(header, mtu) }, (_, piece) => {
    const bytes = new Uint8Array(mtu);
    return bytes.slice(0, writeFragment(view, header, piece, mtu, new DataView(bytes.buffer), 0));
  });
}

it("a fragmented ping leaves with one identifier, and its reply returns complete (RFC 5508 REQ-1)", () => {
  const bench = new AgentBench([...HOST, ...PORTS]);
  const request = (from: string, id: number): Uint8Array[] =>
    fragmentsOf(packet(`echo ${from} > ${SERVER} 8 id=${id} data=3000 df=0`), 1_480);
  const reply = (to: string, id: number): Uint8Array[] =>
    fragmentsOf(packet(`echo ${SERVER} > ${to} 0 id=${id} data=3000 df=0`), 1_480);
  const left = request(DIP, 7).flatMap((piece) => [...bench.fromBackend(piece).toWire]);
  const id = left[0]![24]! * 256 + left[0]![25]!;
  expect(left).toEqual(request(VIP, id));
  const [first, ...later] = reply(VIP, id);
  expect(
    later.flatMap((piece) => [...bench.fromMux(piece).toBackend]),
    "before the first one",
  ).toEqual([]);
  expect(bench.fromMux(first!).toBackend).toEqual(reply(DIP, 7));
});
