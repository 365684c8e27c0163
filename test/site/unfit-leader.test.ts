/** A leader that cannot serve is replaced, `status` names the cause, and a fault of all replicas causes no election. */
import { afterEach, describe, expect, it } from "vitest";
import { clusterView } from "../../cli/status/cluster-view.js";
import { AnantaError } from "../../lib/core/errors.js";
import { unary } from "../../lib/runtime/env.js";
import { OPERATOR_APPLY, OPERATOR_CLUSTER_STATUS } from "../../manager/api/methods.js";
import type { Filter } from "../kit/fake-network.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { type HandlerFilter, replicaName, VirtualManagers } from "./virtual-managers.js";

const MTU = 1_500;
const MEMBERS = Array.from({ length: 200 }, (_, at) => ({ dip: `10.1.0.${at + 1}` }));

type Fault = (server: string) => Filter;
const isApi = (address: string): boolean => address.endsWith(":7400");

/** Faults of one server, and what `status` says about it if it has led. */
const FAULTS: Readonly<Record<string, readonly [Fault, RegExp]>> = {
  "loses large packets": [
    (bad) => (one) => one.bytes > MTU && [one.from, one.to].includes(bad),
    /16 KiB get no answer/,
  ],
  "cannot send large packets": [(bad) => (one) => one.bytes > MTU && one.from === bad, /16 KiB get no answer/],
  "cannot receive large packets": [(bad) => (one) => one.bytes > MTU && one.to === bad, /16 KiB get no answer/],
  "has its API behind a firewall": [(bad) => (one) => one.address === `${bad}:7400`, /API cannot be reached/],
  "loses large packets at its API": [
    (bad) => (one) => one.bytes > MTU && one.address === `${bad}:7400`,
    /API cannot be reached/,
  ],
};

/** Faults of the whole site. */
const SHARED: Readonly<Record<string, Filter>> = {
  "large packets are lost": ({ bytes }) => bytes > MTU,
  "large packets of Raft are lost": ({ bytes, address }) => bytes > MTU && !isApi(address),
  "no replica reaches the API of another": ({ address }) => isApi(address),
};

let managers: VirtualManagers;
let writes = 0;
const withoutProbes = new Set<number>();
afterEach(async () => {
  managers.world.network.setFilter(null);
  expect(managers.failures).toEqual([]);
  await managers.stopAll();
});

async function start(count: number): Promise<{ leader: number; others: readonly number[]; term: number }> {
  const world = new VirtualWorld({ seed: testSeed(expect.getState().currentTestName ?? "") });
  withoutProbes.clear();
  const unknown = () => Promise.reject(new AnantaError("UNIMPLEMENTED", "no such method"));
  const asReleased: HandlerFilter = (handler, id) =>
    withoutProbes.has(id) && handler.method.path.endsWith("/Probe") ? unary(handler.method, unknown) : handler;
  managers = new VirtualManagers(world, { count, filter: asReleased });
  await managers.startAll();
  await world.advance(1_000);
  const leader = managers.leader()!;
  return { leader, others: managers.replicas.map(({ nodeId }) => nodeId).filter((id) => id !== leader), term: term() };
}

const term = (): number => Math.max(...managers.running.map((one) => one.raftStatus().term));

/** The operator's own link has no fault. */
function filter(lost: Filter): void {
  managers.world.network.setFilter((one) => ![one.from, one.to].includes("client") && lost(one));
}

/** Resolves with true if a large pool is written through this replica. */
const write = (id: number, deadlineMs: number): Promise<boolean> => {
  const origin = { session: String(++writes).padStart(32, "0"), sequence: 1 };
  const objects = [{ metadata: { name: `large-${writes}` }, backendPool: { members: MEMBERS, maxMembers: 200 } }];
  return managers.call(id, OPERATOR_APPLY, { origin, objects }, deadlineMs).then(
    () => true,
    () => false,
  );
};

/** Problems of the replicas, one a line. */
async function problems(): Promise<string> {
  const surveys = [];
  for (const { nodeId, apiAddress: endpoint } of managers.replicas)
    surveys.push({ endpoint, answer: await managers.call(nodeId, OPERATOR_CLUSTER_STATUS, {}), error: null });
  const view = clusterView(surveys as Parameters<typeof clusterView>[0], 0);
  return view.problems.filter((text) => !text.startsWith("no MUX")).join("\n");
}

async function expectRecovery(): Promise<void> {
  managers.world.network.setFilter(null);
  await managers.world.advance(5_000);
  for (const { nodeId } of managers.replicas) expect(await write(nodeId, 1_000)).toBe(true);
  expect(await problems()).toBe("");
}

describe.each([3, 5])("of %i replicas", (count) => {
  it.each(Object.entries(FAULTS))("a leader that %s is replaced within 10 s", async (_, [fault, cause]) => {
    const { leader, others, term: before } = await start(count);
    filter(fault(replicaName(leader)));
    expect(await write(others[0]!, 10_000)).toBe(true);
    expect(others).toContain(managers.leader());
    await managers.world.advance(12_000);
    expect(await problems()).toMatch(new RegExp(`replica ${leader} .* cannot lead: .*${cause.source}`));
    expect(term()).toBe(before + 1);
    await expectRecovery();
  });

  it.each(Object.entries(FAULTS))("a follower that %s causes no election", async (_, [fault]) => {
    const { others, term: before } = await start(count);
    filter(fault(replicaName(others[0]!)));
    const untilMs = managers.world.nowMs + 12_000;
    await write(others[0]!, 12_000);
    expect(await write(others[1]!, 1_000)).toBe(true);
    await managers.world.advance(Math.max(0, untilMs - managers.world.nowMs));
    expect(term()).toBe(before);
    await expectRecovery();
  });

  it.each(Object.entries(SHARED))("none is elected while %s, and status says so", async (_, lost) => {
    const { leader, others, term: before } = await start(count);
    filter(lost);
    for (const id of [leader, others[0]!]) await write(id, 12_000);
    expect(term()).toBe(before);
    expect((await problems()).match(/cannot lead/g)).toHaveLength(count);
    await expectRecovery();
  });
});

it.each([2_500, 4_100, 6_300, 7_700, 9_900])("elects nobody when a shared fault ends after %i ms", async (lastsMs) => {
  const { leader, others, term: before } = await start(5);
  filter(({ address }) => isApi(address));
  await write(others[0]!, lastsMs);
  filter((one) => one.address === `${replicaName(leader)}:7400`); // the leader's link is the last to return
  await managers.world.advance(1_200);
  await expectRecovery();
  expect(term()).toBe(before);
});

/** Lets these replicas run for moments only, each at its own times, while a client writes. */
async function starve(ids: readonly number[], waitMs: number, lastsMs: number): Promise<string[]> {
  const { world } = managers;
  const { clock, random } = world.env("client");
  const untilMs = world.nowMs + lastsMs;
  const pauseAgain = (name: string): void => {
    if (world.nowMs >= untilMs) return;
    world.pause(name);
    clock.setTimer(waitMs * (0.5 + random.nextFloat()), () => {
      world.resume(name);
      clock.setTimer(1, () => pauseAgain(name));
    });
  };
  for (const id of ids) pauseAgain(replicaName(id));
  const causes = new Set<string>();
  while (world.nowMs < untilMs) {
    await write(managers.replicas[writes % managers.replicas.length]!.nodeId, 1_000);
    for (const one of managers.running) causes.add(one.raftStatus().cannotLead ?? "");
  }
  return [...causes].filter((cause) => cause !== "");
}

it("neither elects nor blames the network while all replicas are starved", async () => {
  const { leader, others } = await start(5);
  await starve([leader, ...others], 100, 5_000);
  const before = term();
  expect(await starve([leader, ...others], 1_200, 30_000)).toEqual([]);
  await expectRecovery();
  expect(term()).toBe(before);
});

it("waits for a leader that stalls for 4 s while all are starved, and not once the load has ended", async () => {
  const { leader, others } = await start(5);
  const { world } = managers;
  const before = term();
  const starved = starve(others, 100, 12_000);
  world.env("client").clock.setTimer(6_000, () => world.pause(replicaName(leader)));
  world.env("client").clock.setTimer(10_000, () => world.resume(replicaName(leader)));
  await starved;
  expect(term()).toBe(before);
  await world.advance(60_000);
  world.pause(replicaName(leader));
  await world.advance(700);
  expect(term()).toBe(before + 1);
  world.resume(replicaName(leader));
});

it("replaces a dead leader within 10 s while the follower whose vote is needed is starved", async () => {
  const { leader, others, term: before } = await start(3);
  const { world } = managers;
  const terms: number[] = [];
  world.env("client").clock.setTimer(8_000, () => world.pause(replicaName(leader)));
  world.env("client").clock.setTimer(18_000, () => terms.push(term()));
  await starve([others[0]!], 200, 19_000);
  expect(terms[0]).toBeGreaterThan(before);
  world.resume(replicaName(leader));
});

it("replaces a leader whose API is closed, although the trials of its starved voters are slow", async () => {
  const { leader, others, term: before } = await start(3);
  await starve(others, 100, 5_000);
  filter(({ address }) => address === `${replicaName(leader)}:7400`);
  await starve(others, 600, 60_000);
  expect(term()).toBeGreaterThan(before);
  await expectRecovery();
});

it("elects nobody while the disks of all followers hang, and status names them", async () => {
  const { leader, others, term: before } = await start(3);
  for (const id of others) managers.world.disk(replicaName(id)).slowSync(15_000);
  expect(await write(leader, 10_000)).toBe(false);
  expect(await problems()).toMatch(/leader has committed nothing.*1 of 3 voting.*disk of replicas \d, \d do not end/s);
  for (const id of others) managers.world.disk(replicaName(id)).slowSync(0);
  await managers.world.advance(5_000); // the writes that have begun
  await expectRecovery();
  expect(term()).toBe(before);
});

it("names a follower that stores nothing, and one that does not reach the leader's API", async () => {
  const { leader, others } = await start(3);
  const [deaf, mute] = others.map(replicaName);
  filter((one) => (one.to === deaf && one.bytes > MTU) || ([one.from, one.to].includes(mute!) && isApi(one.address)));
  expect(await write(leader, 1_000)).toBe(true);
  await managers.world.advance(3_500);
  expect(await problems()).toMatch(new RegExp(`replica ${others[0]} .* has stored no log entry for`));
  expect(await problems()).toMatch(new RegExp(`replica ${others[1]} .* has not reached the leader's API for`));
});

it("replaces connections that have stopped while new ones work, and keeps its leader", async () => {
  const { leader, term: before } = await start(3);
  const untilMs = managers.world.nowMs + 100;
  filter((one) => one.bytes > MTU && managers.world.nowMs < untilMs); // held frames stay until a filter is set
  expect(await write(leader, 4_000)).toBe(true);
  expect(term()).toBe(before);
});

it("replaces a leader with a closed API while it writes, and while a voter takes no probes", async () => {
  const { leader, others, term: before } = await start(3);
  const [old, successor] = others as [number, number];
  managers.kill(old);
  managers.world.restart(replicaName(old), { disk: "process" });
  withoutProbes.add(old);
  await managers.start(old);
  filter(({ address }) => address === `${replicaName(leader)}:7400`);
  const untilMs = managers.world.nowMs + 10_000;
  while (managers.world.nowMs < untilMs && term() === before) {
    await write(leader, 200);
    await managers.world.advance(40); // less than the time between heartbeats
  }
  await managers.world.advance(500);
  expect([old, successor]).toContain(managers.leader());
  expect(term()).toBe(before + 1);
});

it("keeps a leader that commits with a voter that takes no probes, while the other loses large packets", async () => {
  const { leader, others, term: before } = await start(3);
  const [old, broken] = others as [number, number];
  managers.kill(old);
  managers.world.restart(replicaName(old), { disk: "process" });
  withoutProbes.add(old);
  await managers.start(old);
  filter(({ from, to, bytes }) => bytes > MTU && [from, to].includes(replicaName(broken)));
  for (let round = 0; round < 5; round++) await write(broken, 3_000);
  expect([managers.leader(), term()]).toEqual([leader, before]);
});

it("forgets a failed trial on a site whose name server is slow", async () => {
  const { leader } = await start(3);
  managers.world.links.setDefault({ lookUpMs: 5_000 });
  filter(({ from, bytes }) => from === replicaName(leader) && bytes > MTU);
  await write(leader, 14_000);
  expect(managers.manager(leader).raftStatus().cannotLead).not.toBeNull();
  managers.world.network.setFilter(null);
  await managers.world.advance(40_000);
  expect(managers.running.map((one) => one.raftStatus().cannotLead)).toEqual([null, null, null]);
});
