/**
 * Whole TCP connections go to a Host Agent whose kernel sums their segments up, and to one that has only the pipeline.
 * Both keep the same records and counts. `npm run fuzz` sends more of them.
 */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { AgentBench, DIP, endpointItem, SMALL_LAYOUT, VIP } from "../agent/dataplane/agent-kit.js";
import { SEED, tcp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";

const PACKETS = Math.min(200_000, Number(process.env["ANANTA_FUZZ_PACKETS"] ?? 20_000));
const ITEMS: readonly HostItem[] = [...BACKEND_ITEMS, endpointItem(80, 8_080)];
const OPTIONS = { layout: { ...SMALL_LAYOUT, flows: 65_536 } };
const [CLIENT, BACKEND] = [0, 1];

/** `late`: bytes by which its number is behind the next one. `unseen`: bytes of the other side that it ignores. */
type Step = readonly [side: number, flags: string, bytes?: number, late?: number, unseen?: number];

const HANDSHAKE: readonly Step[] = [
  [CLIENT, "S"],
  [BACKEND, "SA"],
  [CLIENT, "A"],
];
const closedBy = (side: number): readonly Step[] => [
  [side, "FA"],
  [1 - side, "FA"],
  [side, "A"],
];
const REQUEST: readonly Step[] = [...HANDSHAKE, [CLIENT, "A", 80], [BACKEND, "A"], [BACKEND, "A", 300], [CLIENT, "A"]];

/** At most 15 packets: the counts of an offloaded flow are not exact in time. */
function randomSteps(random: Random): readonly Step[] {
  const side = random.below(2);
  const middle = Array.from({ length: random.below(6) }, (): Step => [random.below(2), "A", random.below(2) * 200]);
  const faults: readonly Step[] = [
    [side, "A", 50, 50], // repeated
    [side, "A", 50, -50], // after a loss
    [side, "A", 0, 0, 20],
    [side, "A", 1_420], // as long as joined ones
    [side, "RA"],
    [BACKEND, "SA", 0, 1],
  ];
  if (random.below(4) === 0) middle.splice(random.below(middle.length + 1), 0, faults[random.below(faults.length)]!);
  const ends: readonly (readonly Step[])[] = [
    closedBy(side),
    [
      [side, "FA", 30],
      [1 - side, "A"],
      [1 - side, "A", 100],
      [1 - side, "FA"],
      [side, "A"],
    ],
    [
      [side, "FA"],
      [1 - side, "FA", 0, 0, 1],
      [side, "A"],
      [1 - side, "A"],
    ], // at the same time
    [...closedBy(side), [1 - side, "FA", 0, 1]],
    [
      [side, "FA"],
      [1 - side, "A"],
    ],
    [[side, "RA"]],
  ];
  return [...HANDSHAKE.slice(0, random.below(20) === 0 ? 2 : 3), ...middle, ...ends[random.below(ends.length)]!];
}

class Connection {
  readonly #client: string;
  readonly #next: number[];

  constructor(number: number, firsts = [100, 500]) {
    this.#client = `198.51.100.${1 + (number >> 14)}:${2_000 + (number & 0x3fff)}`;
    this.#next = [...firsts];
  }

  send(hosts: readonly AgentBench[], [side, flags, bytes = 0, late = 0, unseen = 0]: Step): void {
    const next = this.#next;
    const sequence = (next[side]! - late) >>> 0;
    const acknowledgement = flags === "S" ? 0 : (next[1 - side]! - unseen) >>> 0;
    next[side] = Math.max(next[side]!, next[side]! - late + bytes + Number(/[SF]/.test(flags)));
    const options = {
      sequence,
      acknowledgement,
      payload: new Uint8Array(bytes),
      timestamp: 7,
      ...(flags.includes("S") ? { mss: 1_400 } : {}),
    };
    for (const host of hosts)
      if (side === CLIENT) host.fromMux(tcp(this.#client, `${VIP}:80`, flags, options));
      else host.fromBackend(tcp(`${DIP}:8080`, this.#client, flags, options));
  }
}

describe.skipIf(!isRoot)(`connections that a host's kernel follows (${needsRoot})`, () => {
  let kernel: HostKernel;
  let hosts: readonly [withKernel: AgentBench, reference: AgentBench];
  const tick = (): void => hosts.forEach((host) => host.elapse(0));
  const expectSame = (): void => {
    tick();
    const [actual, expected] = hosts.map(({ agent, nowMs }) => {
      const { received, sent, drops, vips, dips } = agent.telemetry.counters();
      const flows = agent.findFlows({}, 1_000, nowMs).flows;
      return { flows, received, sent, drops, vips, dips };
    });
    expect(actual).toEqual(expected);
  };

  beforeEach(() => {
    kernel = new HostKernel();
    hosts = [new KernelHost(kernel, ITEMS, OPTIONS), new AgentBench(ITEMS, OPTIONS)];
    for (const host of hosts) host.elapse(20);
  });
  afterEach(() => kernel.close());

  it.each([CLIENT, BACKEND])("have two records in the log if they are short, whoever closes: %i", (closer) => {
    for (const firsts of [
      [100, 500],
      [9_000, 2 ** 32 - 100],
    ]) {
      const connection = new Connection(1, firsts); // the same ports again
      for (const step of [...REQUEST, ...closedBy(closer)]) connection.send(hosts, step);
    }
    expectSame();
    expect([kernel.translated, kernel.logged]).toEqual([20, 4]);
  });

  it("have a record for each segment after a loss", () => {
    const connection = new Connection(1);
    for (const step of [...REQUEST, [BACKEND, "A", 300, 300] as const, ...closedBy(CLIENT)])
      connection.send(hosts, step);
    expectSame();
    expect(kernel.logged).toBe(6);
  });

  it("have the times of their segments", () => {
    const [host] = hosts;
    const connection = new Connection(1);
    for (const step of REQUEST.slice(0, 5)) connection.send([host], step);
    kernel.nowMs += 30;
    for (const step of [...REQUEST.slice(5), ...closedBy(BACKEND)]) connection.send([host], step);
    kernel.catchUpInTime(host);
    const [flow] = host.agent.findFlows({}, 1, host.nowMs).flows;
    expect(flow).toMatchObject({ end: "closed by the machine first" });
    const { firstPacketAtMs, remote, backend, longestPauseMs, closedAtMs } = flow!;
    expect(backend.firstByteAtMs! - remote.firstByteAtMs!).toBeGreaterThanOrEqual(25);
    expect(longestPauseMs).toBeGreaterThanOrEqual(25);
    const times = [firstPacketAtMs, remote.firstByteAtMs!, backend.firstByteAtMs!, closedAtMs!, host.nowMs];
    expect(times).toEqual(times.toSorted((a, b) => a - b));
  });

  it("leave the same records and counts as their single segments", { timeout: 600_000 }, () => {
    const random = createRandom(SEED);
    for (let sent = 0, number = 0; sent < PACKETS;) {
      const open = Array.from({ length: 20 }, () => ({
        connection: new Connection(number++, [random.below(2 ** 32), random.below(2 ** 32)]),
        steps: [...randomSteps(random)],
      }));
      const tickEvery = 1 + random.below(200);
      while (open.length > 0) {
        const at = random.below(open.length);
        const { connection, steps } = open[at]!;
        connection.send(hosts, steps.shift()!);
        if (steps.length === 0) open.splice(at, 1);
        if (++sent % tickEvery === 0) tick();
      }
      if (number % 400 === 0) expectSame();
    }
    expectSame();
    expect(kernel.logged / kernel.translated).toBeLessThan(0.8);
  });
});
