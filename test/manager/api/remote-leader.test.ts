/** A follower's link to the leader while one tenant requests SNAT ports as fast as it can. */
import { describe, expect, test } from "vitest";
import { nodeId, type DipId, type HostId, type IpAddress, type LogIndex, type Term } from "../../../lib/core/brands.js";
import { decodeCommand, encodeResult } from "../../../manager/api/link/forwarded-command.js";
import { LeaderRequests } from "../../../manager/api/link/leader-requests.js";
import { RemoteLeader } from "../../../manager/api/link/remote-leader.js";
import { managerConfig } from "../../../manager/config.js";
import type { Acknowledgements } from "../../../manager/projection/acknowledgements.js";
import { MuxSafeIndex } from "../../../manager/projection/mux-safe-index.js";
import type { ReplicaView } from "../../../manager/replica-view.js";
import type { Command } from "../../../manager/state/commands/commands.js";
import { ananta } from "../../../proto/gen/wire.js";
import { virtualTime } from "../../kit/virtual-time.js";
import { FakeStream } from "../edge.js";

type Up = ananta.v1.FollowerToLeader.$Properties;
type Down = ananta.v1.LeaderToFollower.$Properties;

const SESSION = "0123456789abcdef0123456789abcdef";
/** DIPs with this number or a higher one belong to the second tenant. */
const VICTIM = 100_000;
const LEADER = { nodeId: nodeId(2), term: 1 as Term };

async function scene() {
  const { time, clock: running } = virtualTime();
  let pausedMs = 0;
  const clock = { ...running, nowMs: () => running.nowMs() + pausedMs };
  /** Lets time pass in which this process does nothing. */
  const pause = (ms: number): void => void (pausedMs += ms);
  const stream = new FakeStream<Up, Down>(ananta.v1.LeaderToFollower);
  const executed = new Set<number>();
  const channel = { open: () => stream, connect: () => undefined, close: () => undefined };
  const replica = {
    env: { clock, network: { connect: () => channel } },
    config: managerConfig({ nodeId: nodeId(1), clusterId: SESSION, dataFolder: "/data", replicas: [] }),
    bootId: SESSION,
    incarnation: () => 1,
    members: () => [{ nodeId: LEADER.nodeId, apiAddress: "leader:1", raftAddress: "", role: "voter" }],
    muxSafeIndex: new MuxSafeIndex(),
    state: {
      site: null,
      featureLevel: 1,
      dip: (dipId: DipId) => ({
        dipId,
        tenant: dipId >= VICTIM ? "victim" : "flood",
        address: "10.0.0.1" as IpAddress,
      }),
      decisionOn: ({ sequence }: { sequence: number }) => ({ kind: executed.has(sequence) ? "answered" : "execute" }),
    },
  } as unknown as ReplicaView;
  const requests = new LeaderRequests({
    clock,
    snatTenant: ({ origin, command }) =>
      command.kind !== "allocate-snat" || replica.state.decisionOn(origin!).kind !== "execute"
        ? null
        : replica.state.dip(command.dipId)!.tenant,
    failed: (error) => {
      throw error;
    },
  });
  const link = new RemoteLeader({
    replica,
    acknowledgements: { muxes: () => [], hosts: () => new Map() } as unknown as Acknowledgements,
    askHosts: () => undefined,
    reachable: (isReachable) => requests.setLeader(isReachable ? link : null),
  });
  link.follow(LEADER);
  await time.advance(5);
  stream.deliver({ welcome: {} });
  await time.advance(1);
  stream.take();

  const answers: { readonly name: string; readonly code: string; readonly retryAfterMs: number }[] = [];
  const submit = (name: string, command: Command, sequence: number): void =>
    void requests.submit({ origin: { session: SESSION, sequence }, command }, 5_000).then((result) =>
      answers.push({
        name,
        code: result.ok ? "granted" : result.code,
        retryAfterMs: result.ok ? 0 : Number(result.facts["retryAfterMs"] ?? 0),
      }),
    );
  const ask = (dip: number, sequence = dip): void =>
    submit(
      dip >= VICTIM ? "victim" : "flood",
      { kind: "allocate-snat", hostId: 1 as HostId, incarnation: 1, dipId: dip as DipId, protocol: 6, ports: 8 },
      sequence,
    );
  /** 4,000 DIPs of one tenant send requests without an answer: the maximum is in flight, the others wait. */
  const flood = async (): Promise<void> => {
    for (let dip = 1; dip <= 2_000; dip++) ask(dip);
    await time.advance(1);
    for (let dip = 2_001; dip <= 4_000; dip++) ask(dip);
    await time.advance(1);
  };
  /** Requests sent to the leader since the last call. */
  const left = (): readonly { readonly id: number; readonly dip: number | null }[] =>
    stream.take().flatMap(({ commands }) =>
      (commands?.commands ?? []).map(({ id, command }) => {
        const decoded = decodeCommand(command ?? new Uint8Array()).command;
        return { id: id ?? 0, dip: decoded.kind === "allocate-snat" ? decoded.dipId : null };
      }),
    );
  const grant = (ids: readonly number[]): void => {
    const result = encodeResult({ ok: true, index: 5 as LogIndex, value: { kind: "none" } });
    stream.deliver({ results: { results: ids.map((id) => ({ id, result })), muxSafeIndex: 5 } });
  };
  return { time, pause, link, stream, answers, executed, submit, ask, flood, left, grant };
}

describe("a follower's link to the leader", () => {
  test("tells how long the leader has led, but not after a pause: MUXes would take their leases for lost", async () => {
    const { time, pause, link, stream } = await scene();
    stream.deliver({ beat: { inOfficeMs: 5_000 } });
    await time.advance(100);
    expect(link.leadingMs()).toBe(5_100);
    pause(50_000);
    expect(link.leadingMs()).toBe(0);
    stream.deliver({ beat: { inOfficeMs: 1 } }); // the leader was paused, too
    expect(link.leadingMs()).toBe(1);
  });

  test("forgets the renewals of MUX processes that the leader has forgotten", async () => {
    const { link, stream } = await scene();
    for (const bootId of ["first", "second"])
      stream.deliver({ beat: { confirmations: [{ name: "mux-1", bootId, renewal: 7 }] } });
    stream.deliver({ beat: { muxSafeIndex: 5 } }); // says nothing about renewals
    expect(["first", "second"].map((bootId) => link.confirmedRenewal("mux-1", bootId))).toEqual([0, 7]);
  });

  test("sends a limited number of port requests at once; tenants take turns for it", async () => {
    const { time, ask, flood, left, grant } = await scene();
    await flood();
    const first = left();
    expect(first.length).toBeGreaterThanOrEqual(2_048);
    expect(first.length).toBeLessThan(2_048 + 512);
    ask(VICTIM);
    await time.advance(10);
    expect(left()).toEqual([]); // the link is full until an answer arrives
    grant(first.slice(0, 512).map(({ id }) => id));
    await time.advance(1);
    expect(
      left()
        .slice(0, 2)
        .map(({ dip }) => dip),
    ).toContain(VICTIM);
  });

  test("sends all other requests before waiting port requests", async () => {
    const { time, submit, flood, left } = await scene();
    await flood();
    left();
    submit("operator", { kind: "tick" }, 1);
    await time.advance(1);
    expect(left().map(({ dip }) => dip)).toEqual([null]);
  });

  test("also sends releases of ports first, while grants wait for a MUX that lags", async () => {
    const { time, submit, flood, left } = await scene();
    await flood();
    left();
    const release = {
      kind: "release-snat",
      hostId: 1 as HostId,
      incarnation: 1,
      dipId: 7 as DipId,
      blocks: [],
    } as const;
    submit("flood", release, 5_000);
    await time.advance(1);
    expect(left().map(({ dip }) => dip)).toEqual([null]);
  });

  test("refuses requests above a tenant's share at once with a retry time, but not those that were executed already", async () => {
    const { time, ask, answers, executed, left } = await scene();
    for (let dip = 1; dip <= 5_000; dip++) ask(dip);
    await Promise.resolve();
    expect(answers.length).toBeGreaterThan(2_000);
    for (const { name, code, retryAfterMs } of answers) {
      expect([name, code]).toEqual(["flood", "STAGE_OVERLOADED"]);
      expect(retryAfterMs).toBeGreaterThanOrEqual(200);
    }
    const refused = answers.length;
    ask(VICTIM);
    executed.add(6_000);
    ask(6_000);
    await Promise.resolve();
    expect(answers).toHaveLength(refused);
    await time.advance(1);
    expect(left().map(({ dip }) => dip)).toEqual(expect.arrayContaining([VICTIM, 6_000]));
  });

  test("keeps waiting requests when it closes; the outcome of requests that the leader has received is unknown", async () => {
    const { time, link, flood, answers } = await scene();
    await flood();
    link.follow(null);
    await time.advance(6_000);
    const count = (code: string): number => answers.filter((answer) => answer.code === code).length;
    expect(count("DEADLINE_EXCEEDED")).toBeGreaterThanOrEqual(2_048);
    expect(count("UNAVAILABLE")).toBeGreaterThan(1_000); // nothing was done
    expect(count("DEADLINE_EXCEEDED") + count("UNAVAILABLE")).toBe(4_000);
  });
});
