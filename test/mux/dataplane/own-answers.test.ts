// Answers of a MUX in the name of a VIP: ping, traceroute and closed ports.
import { describe, expect, it } from "vitest";
import { MEMBER_DOWN, type MuxItem, type VipAnswers } from "../../../lib/dataplane/mux-items.js";
import type { SecurityRuleItem } from "../../../lib/dataplane/security-rule.js";
import { packetOf } from "../../packet/fixtures/notation.js";
import { read } from "../../packet/packet-kit.js";
import { dip, MuxBench, POOL, poolItem, ruleItem, snatItem, upsert, VIP, vipItem } from "./mux-kit.js";

const CLIENT = "198.51.100.7";
const [CLIENT6, VIP6] = ["[2001:db8::7]", "[2001:db8:f::10]"];
const PING = `echo ${CLIENT} > ${VIP} 8 id=7`;

function benchWith(fields: Partial<VipAnswers> = {}): MuxBench {
  const answers = { ping: true, poolIds: [POOL], rejects: false, security: [], region: [], ...fields };
  const bench = new MuxBench();
  bench.change(
    ...[VIP, VIP6.slice(1, -1)].map((vip, at) =>
      upsert({ ...vipItem(at + 1, vip), answers: { ...answers } } as MuxItem),
    ),
  );
  return bench;
}

const send = (bench: MuxBench, ...texts: readonly string[]) => texts.flatMap((text) => bench.send(packetOf(text)));
const rule = (fields: Partial<SecurityRuleItem>): SecurityRuleItem => {
  return { direction: "in", protocol: "all", ports: [], peer: "0.0.0.0/0", action: "allow", priority: 1, ...fields };
};

describe.each([
  { client: CLIENT, vip: VIP, request: 8, reply: 0, icmpAt: 20, unreachable: [3, 3] },
  { client: CLIENT6, vip: VIP6, request: 128, reply: 129, icmpAt: 40, unreachable: [1, 4] },
])("$vip", ({ client, vip, request, reply, icmpAt, unreachable }) => {
  const errors = (bench: MuxBench, port: number) =>
    send(bench, `udp ${client}:5000 > ${vip}:${port} ttl=1`).map((packet) => [packet[icmpAt], packet[icmpAt + 1]]);

  it.each(["id=7 data=56", "id=0 data=0"])("answers a ping with %s that arrives with its last hop", (fields) => {
    expect(send(benchWith(), `echo ${client} > ${vip} ${request} ${fields} ttl=1`)).toEqual([
      packetOf(`echo ${vip} > ${client} ${reply} ${fields}`),
    ]);
  });

  it("answers a ping in fragments, also if the last one comes first", () => {
    const parts = (echo: string) => ["0+ cut=64", "8 cut=44"].map((part) => `${echo} id=7 data=100 df=0 frag=${part}`);
    expect(send(benchWith(), ...parts(`echo ${client} > ${vip} ${request}`).toReversed())).toEqual(
      parts(`echo ${vip} > ${client} ${reply}`).map((text) => packetOf(text)),
    );
  });

  it("ends a traceroute while its other closed ports are silent", () => {
    expect(errors(benchWith(), 33_440)).toEqual([unreachable]);
    expect(errors(benchWith(), 5_060)).toEqual([]);
    expect(errors(benchWith({ ping: false }), 33_440)).toEqual([]);
  });

  it("refuses a datagram to a closed port", () => {
    expect(errors(benchWith({ rejects: true }), 5_060)).toEqual([unreachable]);
  });
});

it("a traceroute also ends at a port that is lent for SNAT, whose other datagrams reach its host", () => {
  const bench = benchWith();
  bench.change(upsert(snatItem(1, 33_440 >> 3, 3, 17)));
  const sent = send(bench, ...[1, 2].map((ttl) => `udp ${CLIENT}:5000 > ${VIP}:33440 ttl=${ttl}`));
  expect(sent.map((packet) => packet.subarray(16, 20).join("."))).toEqual([CLIENT, "10.0.0.3"]);
});

it("of the segments to a closed port, only a SYN gets a reset", () => {
  const segments = ["S", "A", "SA", "R"].map((flags) => `tcp ${CLIENT}:5000 > ${VIP}:81 ${flags}`);
  const answers = send(benchWith({ rejects: true }), ...segments);
  expect(answers.map((packet) => read(packet).flow)).toEqual([`${VIP}:81 > ${CLIENT}:5000`]);
  expect(read(answers[0]!).flags).toContain("R");
  expect(send(benchWith(), ...segments)).toEqual([]);
});

it.each([
  ["is empty", poolItem()],
  ["is down", poolItem({ dipId: dip(1), weight: 1, state: MEMBER_DOWN })],
  ["fails open", { ...poolItem({ dipId: dip(1), weight: 1, state: MEMBER_DOWN }), failOpen: true } as MuxItem],
])("a VIP whose pool %s answers no ping", (_, pool) => {
  const bench = benchWith();
  bench.change(upsert(pool));
  expect(send(bench, PING)).toEqual([]);
  expect(bench.drops()).toEqual({ no_dip: 1 });
});

it.each([true, false])("with a rule for all protocols and ping %s, a backend gets the request or nobody", (ping) => {
  const bench = benchWith({ ping });
  bench.change(upsert({ ...ruleItem(1, 0), protocol: 0 } as MuxItem));
  expect(send(bench, PING).map((packet) => packet[16])).toEqual(ping ? [10] : []);
});

it.each<[string, Partial<VipAnswers>, pings: number, resets: number]>([
  ["its network is allowed", { security: [rule({ peer: "198.51.100.0/24" })] }, 1, 1],
  ["another network is allowed", { security: [rule({ peer: "198.51.101.0/24" })] }, 0, 0],
  ["an earlier rule denies it", { security: [rule({ action: "deny", peer: `${CLIENT}/32` }), rule({})] }, 0, 0],
  ["ICMP is allowed", { security: [rule({ protocol: "icmp" })] }, 1, 0],
  ["the port is allowed", { security: [rule({ protocol: "tcp", ports: ["80-89"] })] }, 0, 1],
  ["another port is allowed", { security: [rule({ protocol: "tcp", ports: ["80"] })] }, 0, 0],
  ["probes and IPv6 are allowed", { security: [rule({ peer: "probe" }), rule({ peer: "::/0" })] }, 0, 0],
  ["it is outside the region", { region: [rule({ peer: "10.0.0.0/8" })] }, 0, 0],
])("the answers to a client if %s", (_, fields, pings, resets) => {
  const bench = benchWith({ ...fields, rejects: true });
  expect(send(bench, PING)).toHaveLength(pings);
  expect(send(bench, `tcp ${CLIENT}:5000 > ${VIP}:81 S`)).toHaveLength(resets);
});

it("one sender gets 100 answers a second, and a flood 1,000, which leaves other VIPs theirs", () => {
  const bench = benchWith();
  expect(send(bench, ...Array<string>(300).fill(PING))).toHaveLength(100);
  bench.elapse(1_000);
  const flood = Array.from({ length: 1_500 }, (_, n) => `echo 100.64.${n >> 8}.${n & 255} > ${VIP} 8 id=7`);
  expect(send(bench, ...flood)).toHaveLength(1_000);
  expect(send(bench, `echo ${CLIENT6} > ${VIP6} 128 id=7`)).toHaveLength(1);
});

it("replies, and requests from a multicast address, get no answer", () => {
  expect(send(benchWith(), `echo ${CLIENT} > ${VIP} 0 id=7`, `echo 224.0.0.1 > ${VIP} 8 id=7`)).toEqual([]);
});
