/** The tables of a host grow beyond their first maps, outlast a restart like those, and shrink again. */
import { readFileSync } from "node:fs";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { flowsFor } from "../../agent/kernel/table-share.js";
import { FIRST_RECORDS } from "../../lib/dataplane/offloaded-flow.js";
import { PAGED_MEMORY } from "../../lib/linux/table-memory.js";
import { DIP, endpointItem, MUX, outboundItem, rangeItem, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, tcp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";

const MIB = 2 ** 20;
const MANY = FIRST_RECORDS + 2_000;
const ITEMS = [...BACKEND_ITEMS, endpointItem(80, 8_080), outboundItem(), rangeItem(1_300)];
const OPTIONS = { layout: { flows: 2 * FIRST_RECORDS, endedFlows: 0 }, memory: PAGED_MEMORY };
const PORT_AT = { request: 40, answer: 22 };

it.each([
  [MIB * 256, FIRST_RECORDS],
  [MIB * 4_096, 8 * FIRST_RECORDS],
  [MIB * 65_536, 16 * FIRST_RECORDS],
])("a host with %i bytes of memory has room for %i flows", (bytes, flows) => expect(flowsFor(bytes)).toBe(flows));

it("discarded memory has zeros, and goes back to the system", () => {
  const anonymousBytes = (): number =>
    1_024 * Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "utf8"))?.[1]);
  const bytes = new Uint8Array(PAGED_MEMORY.reserve(256 * MIB)).fill(7);
  const before = anonymousBytes();
  PAGED_MEMORY.discard(bytes.subarray(100, -100));
  expect(before - anonymousBytes()).toBeGreaterThan(128 * MIB);
  expect([99, 100, MIB, -101, -100].map((at) => bytes.at(at))).toEqual([7, 0, 0, 0, 7]);
});

describe.skipIf(!isRoot || flowsFor() === FIRST_RECORDS)(`a host with many connections (${needsRoot}, 1 GB)`, () => {
  let kernel: HostKernel;
  beforeEach(() => void (kernel = new HostKernel()));
  afterEach(() => kernel.close());

  /** Returns the packet of each connection. They differ in the client's port, without a valid checksum. */
  function packets(flags: string, from: keyof typeof PORT_AT, acknowledgement = 1): (number: number) => Uint8Array {
    const numbers = flags === "S" ? {} : { sequence: flags === "SA" ? 0 : 1, acknowledgement };
    const templates = [1, 2, 3].map((host) =>
      from === "answer"
        ? tcp(`${DIP}:8080`, `198.51.100.${host}:1`, flags, { sequence: 0, ...numbers })
        : encapsulate(tcp(`198.51.100.${host}:1`, `${VIP}:80`, flags, { sequence: 0, ...numbers }), MUX, DIP),
    );
    return (number) => {
      const packet = templates[number % 3]!;
      new DataView(packet.buffer, packet.byteOffset).setUint16(PORT_AT[from], 2_000 + Math.floor(number / 3));
      return packet;
    };
  }

  it("gives all to the kernel, still calls out, and returns the tables", { timeout: 300_000 }, () => {
    let host = new KernelHost(kernel, ITEMS, OPTIONS);
    const pass = (ms: number): void => {
      for (let left = ms; left > 0; left -= 20) {
        kernel.nowMs += 20;
        host.elapse(20);
      }
    };
    const entries = () => host.agent.telemetry.gauges().entries;
    const [syn, synAck, ack] = [packets("S", "request"), packets("SA", "answer"), packets("A", "request")];
    const [data, reset] = [packets("A", "answer"), packets("RA", "answer")];
    const inKernel = (number: number): boolean =>
      kernel.fromWire(1, ack(number)) !== null && kernel.fromBackend(1, data(number)) !== null;
    kernel.packetMs = 0;
    for (let number = 0; number < MANY; number++) {
      if (number % 1_000 === 0) pass(20);
      kernel.fromWire(1, syn(number));
      kernel.fromBackend(1, synAck(number));
      kernel.fromWire(1, ack(number));
    }
    pass(2_000);
    expect(entries()).toMatchObject({ "open-flows": MANY, "known-flows": MANY });
    expect([0, MANY - 1].map(inKernel)).toEqual([true, true]);
    expect(host.fromBackend(tcp(`${DIP}:50000`, "192.0.2.9:443", "S")).toWire).toHaveLength(1);

    kernel.restart();
    host = new KernelHost(kernel, ITEMS, OPTIONS);
    pass(20);
    expect(entries()["known-flows"]).toBe(MANY);
    expect(inKernel(MANY - 1)).toBe(true);

    // The agent is late, so neither the log nor its overflow has room for all ends.
    const [ownFin, remoteFin, lastAck] = [
      packets("FA", "answer"),
      packets("FA", "request", 2),
      packets("A", "answer", 2),
    ];
    for (let number = 0; number < MANY - 1; number++) {
      kernel.fromBackend(1, (number % 2 === 0 ? reset : ownFin)(number));
      if (number % 2 === 0) continue;
      kernel.fromWire(1, remoteFin(number));
      kernel.fromBackend(1, lastAck(number));
    }
    kernel.fromWire(1, remoteFin(MANY - 1)); // one side's end closes nothing
    expect(kernel.hasFurtherFlows).toBe(true);
    pass(22_000);
    expect([entries()["known-flows"], kernel.hasFurtherFlows, inKernel(MANY - 1)]).toEqual([1, false, true]);
    expect(entries()["open-flows"]).toBe(1);
  });
});
