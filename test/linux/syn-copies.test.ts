/** Copies of one SYN reach two backends of a locator. The client keeps the one whose answer it has accepted. */
import { afterEach, describe, expect, it, onTestFinished } from "vitest";
import type { DipId } from "../../lib/core/brands.js";
import { hostItemKey } from "../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { tagOf, TO_OWNER, writeBackendTag } from "../../lib/packet/backend-tag.js";
import { AgentBench, dipItem, endpointItem, MUX, remove, VIP } from "../agent/dataplane/agent-kit.js";
import { batchOf, encapsulate, packetsOf, read, tcp } from "../packet/packet-kit.js";
import { ALL_FLOWS, Carrier, CARRIER, closeCarriers, poolOf } from "./carrier-bench.js";
import { BACKEND_ITEMS, HostKernel, KernelHost } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { RETURNABLE_TTL, withOuterTtl } from "./outer-ttl.js";

const CLIENT = "198.51.100.7:40000";
const NODE = "10.0.0.100";

/** Each method returns the first packet that the host sends for this one. */
interface Host {
  readonly locator: string;
  readonly dipIds: readonly [number, number];
  fromMux(tunnelled: Uint8Array): Uint8Array | null | undefined;
  fromBackend(dipId: number, packet: Uint8Array): Uint8Array | null | undefined;
  elapse(ms: number): unknown;
}

/** Without the kernel, a copy goes to the backend that has answered. `isNew`: the agent has just restarted. */
function carrier(hasKernel: boolean, isNew = false): Host {
  const host = new Carrier({ services: poolOf([1, 2], CARRIER) });
  if (isNew) host.bench.agent.restarted();
  if (!hasKernel) host.bench.agent.watch([ALL_FLOWS]);
  host.elapse(20);
  return {
    locator: CARRIER,
    dipIds: [1, 2],
    fromMux: (tunnelled) => host.fromMux(tunnelled),
    fromBackend: (_, packet) => host.fromBackend(packet),
    elapse: (ms) => host.elapse(ms),
  };
}

function node(hasKernel: boolean): Host & { readonly kernel: HostKernel | null; readonly bench: AgentBench } {
  const pods = [11, 12].map((id) => ({ dipId: id as DipId, address: `10.0.0.${id}`, locator: NODE }));
  const items = [
    ...BACKEND_ITEMS,
    ...pods.map((pod) => ({ ...dipItem(pod.dipId, pod.address, NODE), fastpathKey: new Uint8Array(16) })),
    ...poolOf([11, 12], NODE),
  ];
  const kernel = hasKernel ? new HostKernel(pods) : null;
  onTestFinished(() => kernel?.close());
  const host = kernel ? new KernelHost(kernel, items) : new AgentBench(items);
  host.elapse(20);
  function toAgent(tunnelled: Uint8Array): Uint8Array | undefined {
    const out = new PacketBatch();
    kernel?.catchUp(host);
    host.agent.processFromWire(batchOf(tunnelled), host.nowMs, out);
    return packetsOf(out)[0];
  }
  return {
    kernel,
    bench: host,
    locator: NODE,
    dipIds: [11, 12],
    fromMux: (tunnelled) => kernel?.fromWire(11, tunnelled) ?? toAgent(tunnelled),
    fromBackend: (dipId, packet) => host.fromBackendOf(dipId, packet).toWire[0],
    elapse(ms) {
      if (kernel) kernel.nowMs += ms;
      host.elapse(ms);
    },
  };
}

/** The client, and backends that answer as TCP does. */
class Connection {
  /** Flags of the segments that the client has got. */
  readonly received: string[] = [];
  /** Sequence numbers after the SYN-ACKs that it has got. */
  readonly answers: number[] = [];
  readonly closedAt = new Set<number>();
  readonly #host: Host;
  /** The number after each socket's SYN-ACK, by its ends. */
  readonly #sockets = new Map<string, number>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Sends a segment of the client, and lets its backend answer. `dipId`: the DIP that a SYN's tag names. */
  send(flags: string, acknowledgement: number, dipId?: number): void {
    const host = this.#host;
    const payload = new Uint8Array(flags === "PA" ? 9 : 0);
    const segment = tcp(CLIENT, `${VIP}:80`, flags, { sequence: flags === "S" ? 0 : 1, acknowledgement, payload });
    const tunnelled = encapsulate(segment, MUX, host.locator);
    writeBackendTag(new DataView(tunnelled.buffer), 0, dipId === undefined ? TO_OWNER : tagOf(dipId));
    const sent = host.fromMux(flags === "S" ? withOuterTtl(tunnelled, RETURNABLE_TTL) : tunnelled);
    if (sent?.[9] === 6) this.#deliver(sent, flags, acknowledgement); // else it goes to another host, or nowhere
    host.elapse(20);
  }

  /** Sends a reset for an older connection with these ports. Returns true if it goes to a backend, which ignores it. */
  resetOlder(): boolean {
    const reset = tcp(CLIENT, `${VIP}:80`, "R", { sequence: 900_000_000 });
    return this.#host.fromMux(encapsulate(reset, MUX, this.#host.locator))?.[9] === 6;
  }

  #deliver(packet: Uint8Array, flags: string, acknowledgement: number): void {
    const { flow } = read(packet);
    const [source = "", destination = ""] = flow.split(" > ");
    if (destination === CLIENT) return void this.received.push(read(packet).flags);
    const dipId = packet[19]!; // the last byte of the backend's address
    const answer = (kind: string, sequence: number, upTo: number): void => {
      const sent = this.#host.fromBackend(dipId, tcp(destination, source, kind, { sequence, acknowledgement: upTo }));
      if (sent?.[9] !== 6) return;
      this.received.push(kind);
      if (kind === "SA") this.answers.push(sequence + 1);
    };
    const isClosed = this.closedAt.has(dipId);
    if (flags === "S" && !isClosed && !this.#sockets.has(flow))
      this.#sockets.set(flow, 1_000_000 * (this.#sockets.size + 1));
    const next = this.#sockets.get(flow);
    if (flags === "S" && isClosed) answer("RA", 0, 1);
    else if (flags === "S") answer("SA", next! - 1, 1);
    else if (next !== acknowledgement) answer("R", acknowledgement, 0);
    else if (flags === "PA") answer("A", next, 10);
  }

  /** Sends a request as often as a client would in three seconds. Returns the first answer. */
  request(acknowledgement: number): string | undefined {
    const before = this.received.length;
    for (const waitMs of [200, 400, 800, 1_600, 0]) {
      this.send("PA", acknowledgement);
      if (this.received.length > before) break;
      this.#host.elapse(waitMs);
    }
    return this.received[before];
  }
}

describe.skipIf(!isRoot).each([
  ["a carrier's kernel", () => carrier(true)],
  ["a restarted carrier's kernel", () => carrier(true, true)],
  ["a carrier's pipeline", () => carrier(false)],
  ["a node's kernel", () => node(true)],
  ["a node's pipeline", () => node(false)],
])(`a copy of a SYN goes to a second backend in %s (${needsRoot})`, (_, start) => {
  afterEach(closeCarriers);

  function answeredOnce() {
    const host = start();
    const connection = new Connection(host);
    connection.send("S", 0, host.dipIds[0]);
    expect(connection.received).toEqual(["SA"]);
    return { connection, host, first: connection.answers[0]!, second: host.dipIds[1] };
  }

  it.each(["refuses", "accepts"])("that %s it, while the client completes the first handshake", (reaction) => {
    const { connection, first, second } = answeredOnce();
    if (reaction === "refuses") connection.closedAt.add(second);
    connection.send("S", 0, second);
    connection.send("A", first);
    expect(connection.request(first)).toBe("A");
    expect(connection.received.filter((flags) => flags.includes("R"))).toEqual([]);
  });

  it("after the first handshake", () => {
    const { connection, first, second } = answeredOnce();
    connection.send("A", first);
    connection.send("S", 0, second);
    expect(connection.request(first)).toBe("A");
  });

  it("and the client pauses after some acknowledgements", () => {
    const { connection, host, first, second } = answeredOnce();
    connection.send("S", 0, second);
    for (let copies = 0; copies < 6; copies++) connection.send("A", first);
    host.elapse(2_000);
    expect(connection.request(first)).toBe("A");
  });

  it("and the client has chosen a backend on another host", () => {
    const { connection, second } = answeredOnce();
    connection.send("S", 0, second);
    expect(connection.request(77_000_000), "this host's answer").toBeUndefined();
  });

  it("and a stray segment precedes the client's acknowledgement of the last answer", () => {
    const { connection, second } = answeredOnce();
    connection.send("S", 0, second);
    connection.send("A", 77_000_000);
    expect(connection.request(connection.answers[1]!)).toBe("A");
  });

  it("and the client acknowledges the first answer just within 10 s", () => {
    const { connection, host, first, second } = answeredOnce();
    connection.send("S", 0, second);
    host.elapse(9_000);
    expect(connection.request(first)).toBe("A");
  });

  it.each(["before", "after"])("or to the same one, and a stray reset arrives %s the handshake's end", (when) => {
    const { connection, host, first } = answeredOnce();
    if (when === "after") connection.send("A", first);
    expect(connection.resetOlder()).toBe(true);
    connection.send("S", 0, host.dipIds[0]);
    expect(connection.request(first)).toBe("A");
    expect(new Set(connection.answers)).toEqual(new Set([first]));
  });

  it("and the client has got only the last answer", () => {
    const { connection, second } = answeredOnce();
    connection.send("S", 0, second);
    expect(connection.answers).toHaveLength(2);
    expect(connection.request(connection.answers[1]!)).toBe("A");
  });
});

it.skipIf(!isRoot)(`an unlogged handshake that the client has not chosen gets no second entry (${needsRoot})`, () => {
  const host = node(true);
  const connection = new Connection(host);
  host.kernel!.hasEmptyBuckets = true;
  connection.send("S", 0, 11);
  host.kernel!.hasEmptyBuckets = false;
  host.elapse(5_000);
  connection.send("S", 0, 12);
  connection.send("A", connection.answers[1]!);
  host.bench.change(remove(hostItemKey(endpointItem(80, 8_080, 11))));
  host.bench.agent.watch([ALL_FLOWS]);
  host.elapse(2_000);
  expect(connection.request(connection.answers[1]!)).toBe("A");
  expect(host.bench.agent.telemetry.gauges().flows).toBe(1);
});
