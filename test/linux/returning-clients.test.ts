/** Random histories of clients that use their ports again at once. Each segment must reach the member of its SYN. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { PINNED_FLOWS } from "../../lib/dataplane/host-message.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { writeFlowList } from "../../lib/dataplane/pinned-flows.js";
import { MAPPED_WORD } from "../../lib/packet/header.js";
import { NEW_FLOWS_PER_QUEUE } from "../../mux/dataplane/offload/kernel-memory.js";
import { dispatchItems, fromHost } from "../mux/dataplane/dispatch-kit.js";
import { equalMembers, poolItem, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { address, SEED, tcp, udp } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const HOUR_NS = 3_600_000_000_000n;
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const CLIENT = "198.51.100.7";
const DIPS = [1, 2, 3];
const LEAST = { redispatch: true, leastConnections: true } as const;
const ROUNDS = 400;
/** The flags of a client's segments, and their distance from the ISN. */
const SEGMENTS = [
  ["S", 0],
  ["A", 1],
  ["PA", 1],
  ["A", 22],
  ["FA", 22],
] as const;
const [SYN, ACK, REQUEST] = [0, 1, 2];

interface Client {
  readonly port: number;
  /** Index in `SEGMENTS` of the next one. */
  step: number;
  isn: number;
  /** DIP that got the last SYN. */
  member: number;
  readonly history: string[];
}

const runOn = (cpus: string): unknown => execFileSync("taskset", ["-p", "-c", cpus, String(process.pid)]);

describe.skipIf(!isRoot || availableParallelism() < 2)(`returning clients (${needsRoot}), seed ${SEED}`, () => {
  const random = createRandom(SEED);
  const sometimes = (oneIn: number): boolean => random.below(oneIn) === 0;
  const clients = Array.from({ length: 12 }, (_, at): Client => ({
    port: 20_000 + at,
    step: SYN,
    isn: 0,
    member: 0,
    history: [],
  }));
  /** Segments that the program has left to the process. */
  const waiting: { readonly client: Client; readonly step: number; readonly packet: Uint8Array }[] = [];
  /** Reports of hosts about connections, which may be over when they arrive. */
  const reports: Uint8Array[] = [];
  let bench: KernelBench;
  let run: ProgramRun;
  let allowedCpus: string;
  let connections = 0;

  function note(event: string): void {
    for (const { history } of clients) history.push(event);
  }
  const setLate = (isLate: boolean): void =>
    bench.program.markAlive(process.hrtime.bigint() + (isLate ? -HOUR_NS : HOUR_NS));

  function arrives(client: Client, step: number, dipId = 0): void {
    client.history.push(`${SEGMENTS[step]![0]} at ${dipId}`);
    if (step === SYN) client.member = dipId;
    else if (dipId !== client.member) expect.fail(client.history.slice(-40).join(", "));
  }

  function reportOf({ port, member }: Client): Uint8Array {
    const [remote, vip] = [[0, 0, MAPPED_WORD, address(CLIENT)] as const, [0, 0, MAPPED_WORD, address(VIP)] as const];
    const content = writeFlowList([{ remote, vip, remotePort: port, vipPort: 80, protocol: 6 }]);
    return fromHost({ kind: PINNED_FLOWS, dipId: member, content });
  }

  /** Only the request follows its predecessor without waiting for an answer. */
  function sendNext(client: Client): void {
    const { step } = client;
    if (step !== REQUEST && waiting.some((segment) => segment.client === client)) return;
    client.step = (step + 1) % SEGMENTS.length;
    if (step === SYN) client.isn = 3_000_000 * (++connections % 1_000);
    if (step === ACK && sometimes(20)) return; // lost
    if (step >= REQUEST && sometimes(15)) reports.push(reportOf(client));
    const [flags, distance] = SEGMENTS[step]!;
    const packet = tcp(`${CLIENT}:${client.port}`, `${VIP}:80`, flags, { sequence: client.isn + distance });
    const result = run.tc(packet).packet;
    if (result.length > packet.length) arrives(client, step, result[DIP_AT]);
    else waiting.push({ client, step, packet });
  }

  function sendSome(most: number): void {
    for (let left = random.below(most); left > 0; left--) sendNext(clients[random.below(clients.length)]!);
  }

  /** Flows of two datagrams overwrite the reports that the process has not read. */
  function flood(): void {
    for (let left = NEW_FLOWS_PER_QUEUE; left > 0; left--) {
      const datagram = udp(`100.64.0.1:${1_024 + random.below(60_000)}`, `${VIP}:53`);
      for (const packet of [datagram, datagram]) run.tc(packet);
    }
    note("flood");
  }

  function runProcess(): void {
    setLate(false);
    if (sometimes(2)) bench.elapse(100);
    note("process");
    if (sometimes(2)) bench.send(...reports.splice(0));
    for (const { client, step, packet } of waiting.splice(0)) arrives(client, step, bench.send(packet)[0]?.[DIP_AT]);
  }

  function changePool(): void {
    const left = random.below(DIPS.length + 1);
    const members = equalMembers(...DIPS.filter((dipId) => dipId !== left));
    bench.change(upsert({ ...poolItem(...members), dispatch: LEAST } as MuxItem));
    note(`without ${left}`);
  }

  beforeEach(() => {
    allowedCpus = /Cpus_allowed_list:\s*(\S+)/.exec(readFileSync("/proc/self/status", "latin1"))![1]!;
    bench = new KernelBench(undefined, MUX_LAYOUT, 2);
    const { program } = bench;
    const resized = program.resized({ ...program.sizes, synCache: program.largest.synCache, flows: 65_536 });
    bench.mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
    run = new ProgramRun(program.object.program("ananta_mux"));
    bench.change(...dispatchItems(LEAST, DIPS).map(upsert));
    runOn("0");
    setLate(false);
  });
  afterEach(() => {
    runOn(allowedCpus);
    run.close();
    bench.program.object.close();
  });

  it("keep their member on two CPUs, through pool changes, losses, floods and a late process", () => {
    for (let round = 0, cpu = 0; round < ROUNDS; round++) {
      sendSome(60);
      if (sometimes(3)) {
        runOn(String((cpu ^= 1)));
        note(`CPU ${cpu}`);
        sendSome(100);
      }
      if (sometimes(8)) {
        setLate(true);
        note("late");
        sendSome(300);
      }
      if (sometimes(30)) flood();
      runProcess();
      if (sometimes(20)) changePool();
    }
    expect(connections).toBeGreaterThan(5 * ROUNDS);
  });
});
