/** The agent follows packets that the kernel has sent, and does not decide about them again. */
import { describe, expect, it } from "vitest";
import type { HostChange, HostItem } from "../../../lib/dataplane/host-items.js";
import { cookieOfSession, cookieOfDip } from "../../../lib/dataplane/kernel-ports.js";
import { PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { encapsulate, tcp, udp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, endpointItem, HOST, MUX, remove, upsert, VIP } from "./agent-kit.js";

const CLIENT = "198.51.100.7:40000";
const [SERVICE, BACKEND] = [`${VIP}:80`, `${DIP}:8080`];
const DIP_ID = 1;

function track(bench: AgentBench, packet: Uint8Array, link: number, cookie = cookieOfDip(DIP_ID)): void {
  const logged = new PacketBatch({ packets: 1 });
  logged.append(link === WIRE_LINK ? encapsulate(packet, MUX, DIP) : packet, link);
  logged.tags[0] = cookie;
  bench.agent.track(logged, bench.nowMs);
}

function trackHandshake(bench: AgentBench): void {
  track(bench, tcp(CLIENT, SERVICE, "S"), WIRE_LINK);
  track(bench, tcp(BACKEND, CLIENT, "SA", { sequence: 100, acknowledgement: 1 }), DIP_ID);
  track(bench, tcp(CLIENT, SERVICE, "A", { sequence: 1, acknowledgement: 101 }), WIRE_LINK);
}

const outcome = (bench: AgentBench) => ({
  open: bench.agent.openConnections(),
  untracked: bench.agent.untracked(),
  drops: bench.drops(),
  sent: bench.elapse(20),
});
const NOTHING = { toWire: [], toBackend: [] };
const ENDS: readonly [string, ...HostChange[]][] = [
  ["is gone", remove("endpoint/1/6/80/1")],
  ["has ended", upsert({ ...endpointItem(80, 8_080), ended: true } as HostItem)],
  [
    "is fenced",
    upsert({ ...endpointItem(80, 8_080), poolId: 1 } as HostItem),
    upsert({ kind: "gate", poolId: 1, dipId: DIP_ID, active: { epoch: 1, dipId: DIP_ID, fenced: true } } as HostItem),
  ],
];

describe("a connection that the kernel has begun", () => {
  it("goes on although a security group has come since that would deny it", () => {
    const group = "default/closed";
    const deny = {
      direction: "in",
      protocol: "all",
      ports: [],
      peer: "0.0.0.0/0",
      action: "deny",
      priority: 1,
    } as const;
    const guarded = { ...endpointItem(80, 8_080), groups: [group] } as HostItem;
    const bench = new AgentBench(HOST);
    bench.change(upsert({ kind: "group", group, rules: [deny] }), upsert(guarded));
    trackHandshake(bench);
    expect(outcome(bench)).toEqual({ open: 1, untracked: 0, drops: {}, sent: NOTHING });
    expect(bench.fromMux(tcp(CLIENT, SERVICE, "A", { sequence: 1, acknowledgement: 101 })).toBackend).toHaveLength(1);
    expect(bench.fromMux(tcp("198.51.100.7:40001", SERVICE, "S")).toBackend).toHaveLength(0);
  });

  it.each(ENDS)("opens no closed entry again if its endpoint %s", (_how, ...changes) => {
    const bench = new AgentBench(HOST);
    trackHandshake(bench);
    track(bench, tcp(BACKEND, CLIENT, "FA", { sequence: 101, acknowledgement: 1 }), DIP_ID);
    track(bench, tcp(CLIENT, SERVICE, "FA", { sequence: 1, acknowledgement: 102 }), WIRE_LINK);
    track(bench, tcp(BACKEND, CLIENT, "A", { sequence: 102, acknowledgement: 2 }), DIP_ID);
    bench.change(...changes);
    trackHandshake(bench);
    expect(outcome(bench)).toEqual({ open: 0, untracked: 3, drops: {}, sent: NOTHING });
  });

  it.each(ENDS)("opens no entry again that was reset, if its endpoint %s", (_how, ...changes) => {
    const bench = new AgentBench(HOST);
    trackHandshake(bench);
    track(bench, tcp(BACKEND, CLIENT, "RA", { sequence: 101, acknowledgement: 1 }), DIP_ID);
    bench.change(...changes);
    trackHandshake(bench);
    expect(outcome(bench)).toEqual({ open: 0, untracked: 3, drops: {}, sent: NOTHING });
  });

  it.each(ENDS)("gets no entry if its endpoint %s, and no packet of it counts as dropped", (_how, ...changes) => {
    const bench = new AgentBench(HOST);
    bench.change(...changes);
    trackHandshake(bench);
    expect(outcome(bench)).toEqual({ open: 0, untracked: 3, drops: {}, sent: NOTHING });
  });
});

it.each([
  ["a SNAT session of a former process", udp(`${DIP}:50000`, "192.0.2.1:53"), DIP_ID, cookieOfSession(1, 7, 20_000)],
  ["an answer to it", udp("192.0.2.1:53", `${VIP}:20000`), WIRE_LINK, cookieOfSession(1, 7, 20_000)],
  ["a packet of a backend that is gone", tcp(BACKEND, CLIENT, "FA"), 9, cookieOfDip(9)],
])("%s is counted as untracked", (_what, packet, link, cookie) => {
  const bench = new AgentBench(HOST);
  track(bench, packet, link, cookie);
  expect(outcome(bench)).toEqual({ open: 0, untracked: 1, drops: {}, sent: NOTHING });
});
