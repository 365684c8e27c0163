import { describe, expect, it } from "vitest";
import { NAT_TIMEOUTS } from "../../../lib/dataplane/layouts.js";
import { HOST_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { LoggedBatch } from "../../../lib/dataplane/logged-batch.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { read, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, rangeItem, remove, upsert, VIP } from "./agent-kit.js";

const CLIENT = "198.51.100.7:40000";
const [SERVICE, BACKEND] = [`${VIP}:80`, `${DIP}:8080`];

/** Flow, flags and sequence number of each packet. */
const segments = (packets: readonly Uint8Array[]): readonly string[] =>
  packets.map(read).map(({ flow, flags, body }) => `${flow} ${flags} ${Buffer.from(body).readUint32BE(4)}`);

function abortAll(bench: AgentBench): void {
  bench.agent.flows.reset({}, (count) => expect(count).toBe(1));
  bench.elapse(1);
}

function connect(bench: AgentBench): void {
  bench.fromMux(tcp(CLIENT, SERVICE, "S"));
  bench.fromBackend(tcp(BACKEND, CLIENT, "SA", { sequence: 100, acknowledgement: 1 }));
  bench.fromMux(tcp(CLIENT, SERVICE, "A", { sequence: 1, acknowledgement: 101 }));
}

function abortedInbound(): AgentBench {
  const bench = new AgentBench();
  connect(bench);
  abortAll(bench);
  return bench;
}

describe("a connection that the host has aborted", () => {
  it("answers an end that has missed the reset with one that it accepts, and tells the other end nothing", () => {
    const bench = abortedInbound();
    const fromBackend = bench.fromBackend(tcp(BACKEND, CLIENT, "PA", { sequence: 101, acknowledgement: 501 }));
    expect(segments(fromBackend.toBackend)).toEqual([`${CLIENT} > ${BACKEND} R 501`]);
    expect(fromBackend.toWire).toEqual([]);
    const fromClient = bench.fromMux(tcp(CLIENT, SERVICE, "A", { sequence: 501, acknowledgement: 901 }));
    expect(segments(fromClient.toWire)).toEqual([`${SERVICE} > ${CLIENT} R 901`]);
    expect(fromClient.toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ flow_aborted: 2 });
    expect(bench.agent.openConnections()).toBe(0);
  });

  it("also answers a segment that the kernel has forwarded just before, and that the agent learns of afterwards", () => {
    const bench = abortedInbound();
    const logged = new PacketBatch({ packets: 1 });
    logged.append(tcp(BACKEND, CLIENT, "A", { sequence: 101, acknowledgement: 501 }), 1);
    bench.agent.track(logged, bench.nowMs);
    expect(segments(bench.elapse(1).toBackend)).toEqual([`${CLIENT} > ${BACKEND} R 501`]);
    expect(bench.drops()).toEqual({});
  });

  it("resets both ends with the numbers of the segments that had followed such a one", () => {
    const bench = abortedInbound();
    const logged = new LoggedBatch();
    logged.append(tcp(BACKEND, CLIENT, "A", { sequence: 101, acknowledgement: 501 }), 1);
    const { summary } = HOST_BPF.structs;
    for (const [side, next] of [551, 901].entries()) {
      logged.summaries.setUint8(summary.packets + side, 1);
      logged.summaries.setInt32(summary.next + 4 * side, next, true);
    }
    logged.summaries.setInt8(summary.run, 1);
    bench.agent.track(logged, bench.nowMs);
    const { toBackend, toWire } = bench.elapse(1);
    expect(segments(toBackend)).toContain(`${CLIENT} > ${BACKEND} R 551`);
    expect(segments(toWire)).toContain(`${SERVICE} > ${CLIENT} R 901`);
  });

  it("asks the backend once whether its end is gone, since its last acknowledgement may have been lost", () => {
    const bench = abortedInbound();
    const { toBackend, toWire } = bench.elapse(1_000);
    expect([segments(toBackend), toWire]).toEqual([[`${CLIENT} > ${BACKEND} A 0`], []]);
    const answer = bench.fromBackend(tcp(BACKEND, CLIENT, "A", { sequence: 101, acknowledgement: 501 }));
    expect(segments(answer.toBackend)).toEqual([`${CLIENT} > ${BACKEND} R 501`]);
    expect(bench.elapse(NAT_TIMEOUTS.resetMs).toBackend).toEqual([]);
  });

  it("does not ask if a new connection has its ports", () => {
    const bench = abortedInbound();
    connect(bench);
    expect(bench.elapse(1_000).toBackend).toEqual([]);
  });

  it("does not answer resets", () => {
    const bench = abortedInbound();
    expect(bench.fromBackend(tcp(BACKEND, CLIENT, "R"))).toEqual({ toBackend: [], toWire: [] });
    expect(bench.fromMux(tcp(CLIENT, SERVICE, "R"))).toEqual({ toBackend: [], toWire: [] });
  });

  it("has one record, before and after its entry is removed", () => {
    const bench = abortedInbound();
    bench.fromMux(tcp(CLIENT, SERVICE, "A"));
    const ends = () => bench.agent.findFlows({}, 10, bench.nowMs).flows.map(({ end }) => end);
    expect(ends()).toEqual(["ended by the operator"]);
    bench.elapse(NAT_TIMEOUTS.resetMs);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
    expect(ends()).toEqual(["ended by the operator"]);
  });

  it("leaves its ports to a new connection, which needs an endpoint like any other", () => {
    const bench = abortedInbound();
    expect(bench.fromMux(tcp(CLIENT, SERVICE, "S")).toBackend).toHaveLength(1);
    expect(bench.fromBackend(tcp(BACKEND, CLIENT, "SA")).toWire).toHaveLength(1);
    bench.fromMux(tcp(CLIENT, SERVICE, "A"));
    abortAll(bench);
    bench.change(remove("endpoint/1/6/80/1"));
    expect(bench.fromMux(tcp(CLIENT, SERVICE, "S")).toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ no_endpoint: 1 });
  });

  it("resets both ends of SNAT, and lets the backend use its port again", () => {
    const [own, server] = [`${DIP}:50000`, "198.51.100.9:443"];
    const bench = new AgentBench([...HOST, rangeItem(200)]);
    const [outside = ""] = read(bench.fromBackend(tcp(own, server, "S")).toWire[0]!).flow.split(" > ");
    abortAll(bench);
    const fromServer = bench.fromMux(tcp(server, outside, "SA", { sequence: 100, acknowledgement: 1 }));
    expect(segments(fromServer.toWire)).toEqual([`${outside} > ${server} R 1`]);
    expect(segments(bench.fromBackend(tcp(own, server, "A", { acknowledgement: 7 })).toBackend)).toEqual([
      `${server} > ${own} R 7`,
    ]);
    expect(bench.fromBackend(tcp(own, server, "S")).toWire.map(read)).toMatchObject([{ flags: "S" }]);
    expect(bench.agent.openConnections()).toBe(1);
  });

  it("resets the calling end of a backend that reaches itself through the VIP", () => {
    const initiator = `${DIP}:50000`;
    const bench = new AgentBench();
    const seen = read(bench.fromMux(tcp(initiator, SERVICE, "S")).toBackend[0]!).flow.split(" > ")[0]!;
    bench.fromBackend(tcp(BACKEND, seen, "SA", { sequence: 100, acknowledgement: 1 }));
    bench.fromMux(tcp(initiator, SERVICE, "A", { sequence: 1, acknowledgement: 101 }));
    abortAll(bench);
    const { toBackend, toWire } = bench.fromMux(tcp(initiator, SERVICE, "A", { acknowledgement: 101 }));
    expect(segments(toBackend)).toEqual([`${SERVICE} > ${initiator} R 101`]);
    expect(toWire).toEqual([]);
  });

  it("asks the backend for the numbers if a restart has lost them, and resets both ends", () => {
    const former = new AgentBench();
    former.agent.inheritFlows(new Uint8Array(), 1);
    connect(former);
    const bench = new AgentBench([]);
    bench.agent.inheritFlows(former.agent.copyFlows(former.nowMs, true)!.bytes, 1);
    bench.change(...HOST.map(upsert));
    bench.elapse(1);
    bench.agent.flows.reset({}, (count) => expect(count).toBe(1));
    expect(bench.elapse(1).toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${BACKEND}`, flags: "A" }]);
    const { toBackend, toWire } = bench.fromBackend(tcp(BACKEND, CLIENT, "A", { sequence: 101, acknowledgement: 1 }));
    expect(segments([...toBackend, ...toWire])).toEqual([`${CLIENT} > ${BACKEND} R 1`, `${SERVICE} > ${CLIENT} R 101`]);
  });

  it("leaves no entry if it was half-open, so that a SYN flood cannot fill the table", () => {
    const bench = new AgentBench();
    bench.fromMux(tcp(CLIENT, SERVICE, "S"));
    bench.fromBackend(tcp(BACKEND, CLIENT, "SA"));
    abortAll(bench);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("is not one that may belong to another host, after a restart", () => {
    const bench = new AgentBench();
    bench.agent.restarted();
    bench.fromMux(tcp(CLIENT, SERVICE, "FA", { sequence: 1, acknowledgement: 101 }));
    abortAll(bench);
    expect(bench.fromMux(tcp(CLIENT, SERVICE, "A", { sequence: 1, acknowledgement: 101 })).toWire).toEqual([]);
  });
});
