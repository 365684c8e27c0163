/** Searches for flows of a host. */
import { expect, it } from "vitest";
import type { DipId } from "../../../lib/core/brands.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { batchOf, encapsulate, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, MUX, VIP } from "./agent-kit.js";

const client = (at: number): string => `198.51.100.${at}:40000`;

it("returns the flows with the latest packets or ends, open or not", () => {
  const bench = new AgentBench();
  for (let at = 1; at <= 20; at++) {
    bench.elapse(10);
    bench.fromMux(tcp(client(at), `${VIP}:80`, "S", { sequence: 100 }));
    bench.fromBackend(tcp(`${DIP}:8080`, client(at), "SA", { sequence: 5_000, acknowledgement: 101 }));
    bench.fromMux(tcp(client(at), `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
  }
  const found = (limit: number) => {
    const { flows, hasMore } = bench.agent.findFlows({ vip: VIP }, limit, bench.nowMs);
    return { clients: flows.map(({ tuple }) => Number(tuple.source.split(".")[3])), hasMore };
  };
  expect(found(3)).toEqual({ clients: [20, 19, 18], hasMore: true });
  bench.elapse(10);
  bench.fromMux(
    tcp(client(2), `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001, payload: new Uint8Array(1) }),
  );
  bench.elapse(10);
  bench.fromMux(tcp(client(5), `${VIP}:80`, "R", { sequence: 101 }));
  expect(found(3)).toEqual({ clients: [5, 2, 20], hasMore: true });
  expect(found(20).hasMore).toBe(false);
  bench.elapse(600_000); // the flow that was reset is over, the others are open
  expect(found(2)).toEqual({ clients: [5, 2], hasMore: true });
});

it("says when a flow began after its handshake, for example after its former record had ended", () => {
  const bench = new AgentBench();
  bench.fromMux(tcp(client(1), `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
  bench.elapse(10);
  bench.fromBackend(tcp(`${DIP}:8080`, client(1), "R", { sequence: 5_001 }));
  const [late] = bench.agent.findFlows({ vip: VIP }, 10, bench.nowMs).flows;
  expect(late).toMatchObject({ end: "reset by the machine", closedAtMs: late!.firstPacketAtMs + 10 });
  expect(late!.openedAtMs).toBe(late!.firstPacketAtMs);
  bench.elapse(10);
  bench.fromMux(tcp(client(2), `${VIP}:80`, "S", { sequence: 100 }));
  const newest = () => bench.agent.findFlows({ vip: VIP }, 1, bench.nowMs).flows[0]!;
  expect(newest().openedAtMs).toBeNull();
  bench.fromBackend(tcp(`${DIP}:8080`, client(2), "SA", { sequence: 5_000, acknowledgement: 101 }));
  bench.fromMux(tcp(client(2), `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
  expect(newest().openedAtMs, "a fast handshake").toBe(newest().firstPacketAtMs + 1);
});

it("does not count a flow as failed whose client has begun a new one with the same ports", () => {
  const bench = new AgentBench();
  for (const sequence of [100, 900_000]) {
    bench.elapse(60_000);
    bench.fromMux(tcp(client(1), `${VIP}:80`, "S", { sequence }));
    bench.fromBackend(tcp(`${DIP}:8080`, client(1), "SA", { sequence: 5_000, acknowledgement: sequence + 1 }));
    bench.fromMux(tcp(client(1), `${VIP}:80`, "A", { sequence: sequence + 1, acknowledgement: 5_001 }));
  }
  const ends = (filter: { readonly hasFailed?: boolean }) =>
    bench.agent.findFlows({ vip: VIP, ...filter }, 10, bench.nowMs).flows.map(({ end }) => end);
  expect(ends({})).toEqual([null, "a new connection with the same ports began"]);
  expect(ends({ hasFailed: true })).toEqual([]);
});

it("counts each of the segments that the kernel has joined to one packet", () => {
  const bench = new AgentBench();
  const send = (dataBytes: number, segmentBytes: number): void => {
    const segment = { sequence: 101, acknowledgement: 5_001, payload: new Uint8Array(dataBytes) };
    const batch = batchOf(encapsulate(tcp(client(1), `${VIP}:80`, "A", segment), MUX, DIP));
    batch.segmentBytes = segmentBytes;
    bench.agent.processFromWire(batch, bench.nowMs, new PacketBatch());
  };
  const counted = (): unknown => {
    const [flow] = bench.agent.findFlows({ vip: VIP }, 1, bench.nowMs).flows;
    return [flow?.packetsIn, flow?.remote.bytes];
  };
  send(1_000, 0);
  expect(counted()).toEqual([1, 1_040]);
  send(3_000, 1_400);
  expect(counted()).toEqual([4, 4_160]);
  send(1_400, 1_400);
  expect(counted()).toEqual([5, 5_600]);
});

it("knows when a connection began that is open for 40 days", () => {
  const bench = new AgentBench();
  const [begunMs, dayMs] = [bench.nowMs, 86_400_000];
  bench.fromMux(tcp(client(1), `${VIP}:80`, "S", { sequence: 100 }));
  for (let day = 0; day < 40; day++) {
    bench.fromBackend(tcp(`${DIP}:8080`, client(1), day === 0 ? "SA" : "A", { sequence: 5_000, acknowledgement: 101 }));
    bench.fromMux(tcp(client(1), `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
    bench.elapse(dayMs); // an idle connection is asked with a keepalive
  }
  const filter = { fromMs: begunMs, untilMs: begunMs + 1 };
  const [open] = bench.agent.findFlows(filter, 1, bench.nowMs).flows;
  expect(open).toMatchObject({ firstPacketAtMs: begunMs, remote: { lastPacketAtMs: begunMs + 39 * dayMs } });
  bench.fromBackend(tcp(`${DIP}:8080`, client(1), "R", { sequence: 5_001 }));
  expect(bench.agent.findFlows(filter, 1, bench.nowMs).flows).toMatchObject([
    { firstPacketAtMs: begunMs, closedAtMs: begunMs + 40 * dayMs, endedAtMs: begunMs + 40 * dayMs },
  ]);
});

it.each([
  [`${DIP}:8080`, client(1)],
  [client(1), `${VIP}:80`],
  [`${VIP}:80`, client(1)],
])("counts the packets from %s to %s only for the flow's own backend", (from, to) => {
  const bench = new AgentBench();
  bench.fromMux(tcp(client(1), `${VIP}:80`, "S", { sequence: 100 }));
  const { dipId } = bench.agent.findFlows({}, 1, bench.nowMs).flows[0]!;
  const [[source, sourcePort], [destination, port]] = [from.split(":"), to.split(":")];
  const tuple = { protocol: 6, source, sourcePort: Number(sourcePort), destination, destinationPort: Number(port) };
  const counts = [dipId, dipId + 1].map((id) => bench.agent.packetsOf(tuple as FiveTuple, id as DipId).packetsIn);
  expect(counts).toEqual([1, 0]);
});
