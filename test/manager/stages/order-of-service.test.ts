/**
 * The leader's stages with long queues, on virtual time. The log is simulated: an entry is committed
 * 5 ms after its proposal, at most one after the other.
 */
import { expect, test } from "vitest";
import type { DipId, HostId, IpAddress, LogIndex, Term } from "../../../lib/core/brands.js";
import { MuxSafeIndex } from "../../../manager/projection/mux-safe-index.js";
import type { RaftNode } from "../../../manager/raft/index.js";
import { HOST_PATIENCE } from "../../../manager/stages/host-watch.js";
import { MUX_TIMINGS } from "../../../manager/stages/mux-pool-management.js";
import { SharedTicker } from "../../../lib/runtime/periodic.js";
import { Pipeline } from "../../../manager/stages/pipeline.js";
import type { Submission } from "../../../manager/stages/submission.js";
import type { Command, SubmittedCommand } from "../../../manager/state/commands/commands.js";
import type { CommandValue } from "../../../manager/state/commands/results.js";
import { createStateMachine, decodeBatch } from "../../../manager/state/index.js";
import type { Env } from "../../../lib/runtime/env.js";
import { silentLog } from "../../kit/silent-log.js";
import { virtualTime } from "../../kit/virtual-time.js";
import { pool } from "../state/fixture.js";

const COMMIT_MS = 5;
const TENANTS = 50;
const REQUESTS = 100_000;
const TERM = 1 as Term;
const NO_RATE = { perSecond: 0, burst: 1 };

const valueOf = ({ command: { kind } }: SubmittedCommand): CommandValue =>
  kind === "allocate-snat" ? { kind: "snat-allocated", blocks: [] } : { kind: "none" };

const grant = (dip: number): Command => ({
  kind: "allocate-snat",
  hostId: 1 as HostId,
  incarnation: 1,
  dipId: dip as DipId,
  protocol: 6,
  ports: 8,
});
const hello = (host: number): Command => ({
  kind: "register-host",
  name: `host-${host}`,
  bootId: "0".repeat(32),
  dips: [],
  heldRanges: [],
});
const change = (at: number): Command => ({ kind: "apply-objects", objects: [pool(`web-${at}`, ["10.0.0.1"])] });

function scene() {
  const { time, clock } = virtualTime();
  const muxSafeIndex = new MuxSafeIndex();
  /** Kinds of the commands of each entry, in log order. */
  const entries: string[][] = [];
  let busyUntilMs = 0;
  const propose: RaftNode["propose"] = (payload) => {
    const { commands } = decodeBatch(payload);
    const index = entries.push(commands.map(({ command }) => command.kind)) as LogIndex;
    busyUntilMs = Math.max(busyUntilMs, time.nowMs) + COMMIT_MS;
    clock.setTimer(busyUntilMs - time.nowMs, () => {
      muxSafeIndex.advance(index);
      const results = commands.map((submitted) => ({ ok: true as const, index, value: valueOf(submitted) }));
      pipeline.applied(TERM, { index, results, muxChanges: [], hostChanges: new Map(), ended: [] });
      pipeline.caughtUp();
    });
    return { index, term: TERM, applied: new Promise(() => undefined) };
  };
  const state = createStateMachine();
  state.apply(
    {
      formatVersion: 2,
      clusterTimeMs: 0,
      wallMs: 0,
      muxSafeIndex: 0 as LogIndex,
      commands: [
        {
          origin: null,
          command: {
            kind: "bootstrap",
            clusterId: "test",
            clusterEpoch: 1,
            hashKey: "0123456789abcdef",
            muxKey: "f".repeat(32),
          },
        },
      ],
    },
    1 as LogIndex,
  );
  // The stages need the tenant of a DIP, and nothing else about it.
  state.dip = (dipId) => ({
    dipId,
    tenant: `tenant-${dipId % TENANTS}`,
    address: "10.0.0.1" as IpAddress,
    hostId: null,
    locator: null,
  });
  const pipeline = new Pipeline({
    ticker: new SharedTicker(clock),
    env: { clock, log: silentLog } as unknown as Env,
    state,
    raft: () => ({ propose, status: () => ({ leader: 1 }) }) as unknown as RaftNode,
    muxSafeIndex,
    clusterTimeMs: () => 0,
    muxTimings: MUX_TIMINGS,
    requestRates: { dip: NO_RATE, tenant: NO_RATE },
    hostPatience: HOST_PATIENCE,
    cluster: { clusterId: "test", clusterEpoch: 1, initialFeatureLevel: 1 },
    servesAllMuxes: () => true,
    isHostConnected: () => false,
    askHosts: () => undefined,
    failed: (error) => {
      throw error;
    },
  });
  pipeline.startLeading(TERM);
  const submit = (command: Command, reply: Submission["reply"]): void =>
    pipeline.submit({ submitted: { origin: null, command }, deadlineAtMs: time.nowMs + 60_000, reply });
  return { time, pipeline, entries, submit };
}

test("a change of configuration overtakes 100,000 queued SNAT requests: only batches in flight are before it", async () => {
  const { time, pipeline, entries, submit } = scene();
  let [granted, refused] = [0, 0];
  for (let dip = 1; dip <= REQUESTS; dip++) submit(grant(dip), (result) => (result.ok ? granted++ : refused++));
  await time.advance(2 * COMMIT_MS);
  const waiting = pipeline.queued().find(({ name }) => name === "snat-management")?.queued ?? 0;
  expect(waiting).toBeGreaterThan(50_000);
  expect(waiting + refused + granted).toBeGreaterThan(REQUESTS - 3 * 1_024);
  const before = entries.length;
  const sentMs = time.nowMs;
  let tookMs = Number.NaN;
  submit({ kind: "apply-objects", objects: [pool("web", ["10.0.0.1"])] }, () => (tookMs = time.nowMs - sentMs));
  await time.advance(1_000);
  expect(entries.findIndex((kinds) => kinds.includes("apply-objects")) - before).toBeLessThanOrEqual(2);
  expect(tookMs).toBeLessThanOrEqual(4 * COMMIT_MS);
  expect(granted).toBeGreaterThan(10_000);
  pipeline.stop();
});

test.each([
  { waiting: "a grant", backlog: "registrations", command: grant, queued: [hello] },
  { waiting: "a change", backlog: "registrations", command: change, queued: [hello] },
  { waiting: "a grant", backlog: "changes", command: grant, queued: [change] },
  { waiting: "a grant", backlog: "registrations and changes", command: grant, queued: [hello, change] },
])("$waiting is not starved by a backlog of $backlog", async ({ command, queued }) => {
  const { time, pipeline, entries, submit } = scene();
  let open = 0;
  for (const commandOf of queued)
    for (let at = 1; at <= 1_000; at++) {
      open++;
      submit(commandOf(at), () => open--);
    }
  for (let at = 1; at <= 5; at++) {
    await time.advance(2 * COMMIT_MS);
    const before = entries.length;
    let entryCount = Infinity;
    submit(command(at), () => (entryCount = entries.length - before));
    await time.advance(6 * COMMIT_MS);
    expect(entryCount).toBeLessThanOrEqual(5);
  }
  expect(open).toBeGreaterThan(0);
  await time.advance(1_000);
  expect(open).toBe(0);
  pipeline.stop();
});

test("a grant is not starved while two other stages are overdue in turn, because a third takes room", async () => {
  const { time, pipeline, entries, submit } = scene();
  for (let at = 1; at <= 1_000; at++) {
    submit(hello(at), () => undefined);
    submit(change(at), (result) => submit({ kind: "activate", upToIndex: result.index }, () => undefined));
  }
  await time.advance(4 * COMMIT_MS);
  const before = entries.length;
  submit(grant(1), () => undefined);
  await time.advance(10 * COMMIT_MS);
  expect(new Set(entries.slice(before).flat())).toEqual(
    new Set(["register-host", "apply-objects", "activate", "allocate-snat"]),
  );
  pipeline.stop();
});

test("a flood of SNAT requests gets at most a third of the batches while changes wait", async () => {
  const { time, pipeline, entries, submit } = scene();
  for (let dip = 1; dip <= REQUESTS; dip++) submit(grant(dip), () => undefined);
  for (let at = 1; at <= 1_000; at++) submit(change(at), () => undefined);
  await time.advance(40 * COMMIT_MS);
  const countOf = (kind: string): number => entries.slice(6, 36).filter(([first]) => first === kind).length;
  expect(countOf("apply-objects")).toBeGreaterThanOrEqual(20);
  expect(countOf("allocate-snat")).toBeGreaterThan(0);
  pipeline.stop();
});
