// The record of an offloaded flow may be ahead of a FIN that waits in the kernel's log. The flow's history must be the
// same as if the agent had seen each packet in its order.
import { describe, expect, it } from "vitest";
import type { HostFlow } from "../../../agent/dataplane/records/flow-record.js";
import { cookieOfDip } from "../../../lib/dataplane/kernel-ports.js";
import { PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { encapsulate, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, MUX, VIP } from "./agent-kit.js";
import { Kernel } from "./fake-kernel.js";

type Side = "remote" | "backend";
type Bytes = Partial<Record<Side, number>>;

const CLIENT = "198.51.100.7:40000";
const [SERVICE, BACKEND] = [`${VIP}:80`, `${DIP}:8080`];
const DIP_ID = 1;
const PAUSE_MS = 30_000;
/** Sequence numbers of the first bytes. */
const FIRST = { remote: 101, backend: 5_001 };

/** An offloaded connection that has been silent for `PAUSE_MS` since its handshake. */
class Connection {
  readonly kernel = new Kernel();
  bench = new AgentBench(HOST, { kernel: this.kernel });

  constructor() {
    const { bench } = this;
    bench.elapse(20);
    bench.fromMux(tcp(CLIENT, SERVICE, "S", { sequence: 100 }));
    bench.fromBackend(tcp(BACKEND, CLIENT, "SA", { sequence: 5_000, acknowledgement: 101 }));
    bench.fromMux(tcp(CLIENT, SERVICE, "A", { sequence: 101, acknowledgement: 5_001 }));
    for (let ms = 0; ms < PAUSE_MS; ms += 500) bench.elapse(500);
    expect(this.kernel.flows).toHaveLength(1);
  }

  restartAgent(): void {
    this.kernel.tookOver = true;
    this.bench = new AgentBench(HOST, { kernel: this.kernel });
    for (let ms = 0; ms < PAUSE_MS; ms += 500) this.bench.elapse(500);
  }

  /** The kernel forwards packets, which acknowledge so many sequence numbers of each side. */
  acknowledge({ remote = 0, backend = 0 }: Bytes): void {
    this.kernel.pass(1, 1, [FIRST.backend + backend, FIRST.remote + remote]);
  }

  /** The agent finds a FIN in the log that follows `after` bytes of its side and `received` of the other. */
  fin(side: Side, { after = 0, received = 0, flags = "FA", bytes = 0, ageMs = 0 } = {}): void {
    const acknowledgement = (side === "remote" ? FIRST.backend : FIRST.remote) + received;
    const fields = { sequence: FIRST[side] + after, acknowledgement, payload: new Uint8Array(bytes) };
    const logged = new PacketBatch({ packets: 1 });
    if (side === "backend") logged.append(tcp(BACKEND, CLIENT, flags, fields), DIP_ID);
    else logged.append(encapsulate(tcp(CLIENT, SERVICE, flags, fields), MUX, DIP), WIRE_LINK);
    logged.tags[0] = cookieOfDip(DIP_ID);
    this.bench.agent.track(logged, this.bench.nowMs - ageMs, this.bench.nowMs);
  }

  get flow(): HostFlow {
    return this.bench.agent.findFlows({}, 10, this.bench.nowMs).flows[0]!;
  }

  get sidesWithData(): readonly Side[] {
    return (["remote", "backend"] as const).filter((side) => this.flow[side].firstByteAtMs !== null);
  }
}

describe.each([
  ["backend", "remote"],
  ["remote", "backend"],
] as const)("a FIN of the %s", (side, other) => {
  it.each([0, 5])("with %i bytes is a retransmission only the second time, although it is acknowledged", (bytes) => {
    const connection = new Connection();
    connection.acknowledge({ [side]: bytes + 1 });
    connection.fin(side, { bytes });
    expect(connection.flow[side].repeated).toBe(0);
    connection.fin(side, { bytes });
    expect(connection.flow[side].repeated).toBe(1);
  });

  it("keeps the pause before it, and neither it nor the other FIN counts as data", () => {
    const connection = new Connection();
    connection.acknowledge({ remote: 1, backend: 1 });
    connection.fin(side);
    connection.fin(other);
    expect(connection.sidesWithData).toEqual([]);
    const once = { repeated: 0, hasClosed: true };
    expect(connection.flow).toMatchObject({ idleMs: PAUSE_MS, longestPauseMs: PAUSE_MS, remote: once, backend: once });
  });

  it.each([0, 1, 2])("shows the single byte before it when %i numbers are acknowledged", (acknowledged) => {
    const connection = new Connection();
    connection.acknowledge({ [side]: acknowledged });
    connection.fin(side, { after: 1 });
    expect([connection.sidesWithData, connection.flow.idleMs]).toEqual([[side], 0]);
  });

  it.each([1, 500])("shows %i bytes of the other side that only the FIN acknowledges", (received) => {
    const connection = new Connection();
    connection.acknowledge({});
    connection.fin(side, { received });
    expect([connection.sidesWithData, connection.flow.idleMs]).toEqual([[other], 0]);
  });

  it("counts as no data if acknowledgements of the bytes before it pass first", () => {
    const connection = new Connection();
    connection.fin(side);
    for (const acknowledged of [0, 1]) {
      connection.acknowledge({ [side]: acknowledged });
      connection.bench.elapse(1_000);
    }
    expect(connection.sidesWithData).toEqual([]);
  });

  it("follows a packet that nobody has acknowledged after a short pause", () => {
    const connection = new Connection();
    connection.acknowledge({});
    connection.bench.nowMs += 200;
    connection.kernel.idleForMs = 200;
    connection.fin(side);
    expect(connection.flow.idleMs).toBe(200);
  });

  it("claims no pause if a new agent cannot tell whether data has preceded it", () => {
    const connection = new Connection();
    connection.restartAgent();
    connection.acknowledge({ remote: 100, backend: 100 });
    connection.fin(side, { after: 100, received: 100 });
    expect(connection.flow).toMatchObject({ idleMs: 0, [side]: { hasClosed: true, repeated: 0 } });
  });

  it("is the last packet before a reset in the same millisecond", () => {
    const connection = new Connection();
    connection.fin(side);
    connection.fin(side, { after: 1, flags: "R" });
    expect(connection.flow).toMatchObject({ idleMs: 0, longestPauseMs: PAUSE_MS });
  });

  it("leaves data and FIN of the other side as they are", () => {
    const connection = new Connection();
    connection.acknowledge({ [side]: 1, [other]: 501 });
    connection.fin(side);
    connection.fin(other, { after: 500 });
    expect([connection.sidesWithData, connection.flow[other].repeated]).toEqual([[other], 0]);
  });

  it("that a late agent finds does not change the time of the packets before it", () => {
    const connection = new Connection();
    connection.acknowledge({ [side]: 500 });
    connection.bench.nowMs += 3_000;
    connection.kernel.idleForMs = 3_000;
    connection.fin(side, { after: 500, ageMs: 2_800 });
    const { flow } = connection;
    expect([flow[side].firstByteAtMs! - flow.firstPacketAtMs, flow.idleMs]).toEqual([PAUSE_MS, 200]);
  });
});

it("a client's reset ends the connection after a single byte that has followed the backend's FIN", () => {
  const connection = new Connection();
  connection.acknowledge({ remote: 1 });
  connection.fin("backend");
  connection.fin("remote", { after: 1, flags: "R" });
  expect(connection.flow.state).toBe("hold-reset");
});

it.each([1_000_000, -1_000_000])("a stray FIN %i bytes away makes no later data a retransmission", (after) => {
  const connection = new Connection();
  connection.fin("remote", { after });
  connection.acknowledge({ remote: 500 });
  connection.bench.elapse(1_000);
  connection.fin("remote", { after: 500, flags: "A", bytes: 5 });
  expect(connection.flow.remote.repeated).toBe(0);
});

it("a FIN beyond the last known window is no stray one once it is acknowledged", () => {
  const connection = new Connection();
  const after = 1_000_000;
  connection.fin("remote", { after });
  for (const remote of [500, after + 1]) {
    connection.acknowledge({ remote });
    connection.bench.elapse(1_000);
  }
  connection.fin("remote", { after });
  expect(connection.flow.remote.repeated).toBe(1);
});

it.each([1_000_000, -1_000_000])("the real FIN after a stray one %i bytes away is no retransmission", (after) => {
  const connection = new Connection();
  connection.fin("remote", { after });
  connection.acknowledge({ remote: 501 });
  connection.fin("remote", { after: 500 });
  expect(connection.flow.remote.repeated).toBe(0);
  connection.fin("remote", { after: 500 });
  expect(connection.flow.remote.repeated).toBe(1);
});

it("a stray FIN between the real one and its retransmission does not move the close", () => {
  const connection = new Connection();
  connection.fin("remote");
  const { closedAtMs, idleMs } = connection.flow;
  expect(idleMs).toBe(PAUSE_MS);
  connection.fin("remote", { after: 1_000_000 });
  connection.bench.nowMs += 200;
  connection.fin("remote");
  expect(connection.flow).toMatchObject({ closedAtMs, idleMs });
});
