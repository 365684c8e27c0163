import { expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed } from "../kit/virtual-world.js";
import { bytes, RaftCluster } from "./raft-cluster.js";

test("five replicas elect one leader, which commits a proposal, and all apply it", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("elect") }).start();
  const leader = await cluster.awaitLeader();
  const proposal = leader.node.propose(bytes("a"));
  expect(proposal.term).toBe(leader.node.status().term);
  await cluster.world.run(proposal.applied);
  await cluster.converge();
  for (const replica of cluster.live) {
    expect(replica.state.texts).toEqual(["a"]);
    expect(replica.node.status().leader).toBe(leader.id);
  }
  await cluster.stop();
  await finishesCleanly(cluster.world);
});

test("a killed leader is replaced within 150 ms of virtual time, and nothing acknowledged is lost", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("kill") }).start();
  const acknowledged: string[] = [];
  const took: number[] = [];
  for (let round = 0; round < 8; round++) {
    const leader = await cluster.awaitLeader();
    await cluster.write(`before ${round}`);
    acknowledged.push(`before ${round}`);
    cluster.crash(leader.id);
    took.push(await cluster.world.runUntil(() => cluster.leader !== null, 2_000, "another leader"));
    await cluster.write(`after ${round}`);
    acknowledged.push(`after ${round}`);
    await cluster.restart(leader.id);
    await cluster.converge();
  }
  expect(cluster.replica(1).state.texts).toEqual(acknowledged);
  took.sort((a, b) => a - b);
  expect(took[Math.floor(took.length / 2)]).toBeLessThan(150);
  await cluster.stop();
  await finishesCleanly(cluster.world);
});

// A replica that catches up applies entries more slowly than its disk reads them and its leader sends them.
test("a state machine without room gets no more entries until it has room, and the rest waits in the log", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("no room") }).start();
  const leader = await cluster.awaitLeader();
  await cluster.write("first");
  await cluster.converge();
  const slow = cluster.live.find((replica) => replica !== leader)!; // all five are live
  let makeRoom = (): void => undefined;
  slow.state.room = new Promise((resolve) => (makeRoom = resolve));
  await cluster.write("second");
  await cluster.world.runUntil(() => slow.state.texts.length === 2, 1_000);
  const { applyCalls } = slow.state;
  const large = "x".repeat(8_192);
  for (let at = 0; at < 32; at++) await cluster.write(large);
  const { commitIndex } = leader.node.status();
  await cluster.world.runUntil(() => slow.node.status().commitIndex === commitIndex, 1_000);
  expect([slow.state.applyCalls, slow.state.texts.length]).toEqual([applyCalls, 2]);
  expect(slow.node.status().appliedIndex).toBeLessThan(commitIndex);
  let isRead = false;
  const read = slow.node.readIndex(10_000).then(() => (isRead = true));
  await cluster.world.run(new Promise<void>((resolve) => cluster.world.clock.schedule(500, resolve)));
  expect([isRead, slow.node.status().role]).toEqual([false, "follower"]);
  slow.state.room = null;
  makeRoom();
  await cluster.world.run(read);
  await cluster.converge();
  expect(slow.state.texts).toEqual(leader.state.texts);
  await cluster.stop();
  await finishesCleanly(cluster.world);
});

test("a leader cut off from its quorum steps down, and callers learn that the outcome is unknown", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("cut off") }).start();
  const old = await cluster.awaitLeader();
  await cluster.write("a");
  const others = cluster.live.filter((replica) => replica !== old);
  cluster.world.partition(
    [old.machine],
    others.map((replica) => replica.machine),
  );
  const lost = old.node.propose(bytes("never acknowledged"));
  await cluster.world.runUntil(() => others.some((replica) => replica.node.status().role === "leader"), 2_000);
  await cluster.world.runUntil(() => old.node.status().role !== "leader", 1_000);
  await expect(cluster.world.run(lost.applied)).rejects.toMatchObject({
    code: "LEADERSHIP_LOST",
    outcomeUnknown: true,
  });
  await cluster.write("b");
  cluster.world.heal();
  await cluster.converge();
  expect(old.state.texts).toEqual(["a", "b"]);
  await cluster.stop();
});

test("after a power loss of all five, every acknowledged entry exists", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("power"), disk: { unsyncedWrites: "by-chance" } }).start();
  const acknowledged: string[] = [];
  for (let round = 0; round < 4; round++) {
    for (let at = 0; at < 20; at++) {
      await cluster.write(`${round}.${at}`);
      acknowledged.push(`${round}.${at}`);
    }
    for (let id = 1; id <= 5; id++) cluster.crash(id, { disk: "power-loss", sockets: "silent" });
    for (let id = 1; id <= 5; id++) await cluster.restart(id);
    await cluster.awaitLeader();
    await cluster.converge();
  }
  expect(cluster.replica(3).state.texts).toEqual(acknowledged);
  await cluster.stop();
});

test("a replica that was away too long gets a snapshot in chunks and then the log", async () => {
  const cluster = await new RaftCluster(
    { seed: testSeed("snapshot") },
    { config: { snapshotEveryEntries: 50, trailingEntries: 10 } },
  ).start();
  const leader = await cluster.awaitLeader();
  const away = cluster.live.find((replica) => replica !== leader)!;
  cluster.crash(away.id);
  for (let at = 0; at < 300; at++) await cluster.write(`entry ${at} ${"x".repeat(100)}`);
  expect(leader.node.status().firstIndex).toBeGreaterThan(100);
  const back = await cluster.restart(away.id);
  await cluster.converge();
  expect(back.state.restoredAt).toBeGreaterThan(100);
  expect(back.state.texts).toHaveLength(300);
  // The received entries are durable: after another crash it continues from there.
  const again = await cluster.restart(away.id, {}, { disk: "power-loss" });
  expect(again.state.restoredAt).toBeGreaterThan(100);
  await cluster.write("last");
  await cluster.converge();
  expect(again.state.texts.at(-1)).toBe("last");
  await cluster.stop();
  await finishesCleanly(cluster.world);
});

test("leadership is transferred without waiting for an election timeout", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("transfer") }).start();
  const leader = await cluster.awaitLeader();
  await cluster.write("a");
  const target = cluster.live.find((replica) => replica !== leader)!;
  const before = cluster.world.nowMs;
  await cluster.world.run(leader.node.transferLeadership(target.id));
  expect(cluster.world.nowMs - before).toBeLessThan(50);
  await cluster.write("b");
  expect(cluster.leader?.id).toBe(target.id);
  await cluster.stop();
});

test("a leader whose disk is nearly full hands over once: the others take writes, and full disks end no leadership", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("nearly full") }).start();
  const first = await cluster.awaitLeader();
  const fill = (id: number): void => cluster.world.disk(`m${id}`).setFreeBytes(2 ** 20);
  fill(first.id);
  await cluster.world.advance(1_100); // free space is read every second
  const refused = (): AnantaError => {
    try {
      cluster.leader?.node.propose(new Uint8Array(1));
    } catch (caught) {
      return AnantaError.from(caught);
    }
    throw new Error("not refused");
  };
  expect(refused().code).toBe("NOT_LEADER");
  await cluster.world.runUntil(() => cluster.leader !== null && cluster.leader !== first, 500, "another leader");
  await cluster.write("at the next leader");
  for (const id of [1, 2, 3, 4, 5]) fill(id);
  await cluster.world.advance(1_100);
  const codes: string[] = [];
  for (let at = 0; at < 10; at++) {
    await cluster.awaitLeader();
    codes.push(refused().code);
    await cluster.world.advance(200);
  }
  expect(codes.slice(-5)).toEqual(Array.from({ length: 5 }, () => "STORAGE_RESERVE_REACHED"));
  await cluster.stop();
});

test("a read index from any replica covers every write answered before", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("read") }).start();
  await cluster.awaitLeader();
  for (let at = 0; at < 20; at++) {
    await cluster.write(`w${at}`);
    const replica = cluster.live[at % 5]!;
    await cluster.world.run(replica.node.readIndex(1_000));
    expect(replica.state.texts).toContain(`w${at}`);
  }
  const leader = cluster.leader!;
  cluster.world.partition(
    [leader.machine],
    cluster.live.filter((replica) => replica !== leader).map((replica) => replica.machine),
  );
  await expect(cluster.world.run(leader.node.readIndex(400))).rejects.toMatchObject({ code: "UNAVAILABLE" });
  cluster.world.heal();
  await cluster.stop();
});

test("a replica with an empty folder and no bootstrap never votes and does not count towards a quorum", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("lost") }, { size: 3 }).start();
  const leader = await cluster.awaitLeader();
  await cluster.write("a");
  const lost = cluster.live.find((replica) => replica !== leader)!;
  cluster.crash(lost.id);
  cluster.world.disk(lost.machine).wipe();
  const back = await cluster.restart(lost.id, { bootstrap: false });
  expect(back.node.status().notVoting).toContain("empty");
  await cluster.converge();
  expect(back.state.texts).toEqual(["a"]);
  // Without the third replica, leader and lost one are two of three, but nothing can be committed.
  const third = cluster.live.find((replica) => replica !== leader && replica !== back)!;
  cluster.crash(third.id);
  const stuck = leader.node.propose(bytes("b"));
  await cluster.world.advance(100);
  expect(leader.node.status().commitIndex).toBeLessThan(stuck.index);
  await cluster.restart(third.id);
  await cluster.awaitLeader();
  expect(cluster.leader?.id).not.toBe(lost.id);
  await cluster.stop();
});

test("a failed fsync stops the replica, and the others continue", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("fsync") }).start();
  const leader = await cluster.awaitLeader();
  await cluster.write("a");
  cluster.world.disk(leader.machine).failNextSync();
  const proposal = leader.node.propose(bytes("b"));
  const outcome = proposal.applied.then(
    () => "applied",
    (error: unknown) => (error as { code: string }).code,
  );
  await cluster.world.runUntil(() => leader.failures.length > 0, 1_000);
  expect(leader.failures[0]).toMatchObject({ code: "STORAGE_FAILED" });
  expect(await cluster.world.run(outcome)).toMatch(/applied|LEADERSHIP_LOST/);
  cluster.crash(leader.id);
  await cluster.write("c");
  await cluster.restart(leader.id);
  await cluster.converge();
  await cluster.stop();
});

test("followers know when a quorum last worked", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("quorum seen") }).start();
  const leader = await cluster.awaitLeader();
  await cluster.world.advance(200);
  for (const replica of cluster.live) expect(cluster.world.nowMs - replica.node.quorumSeenAtMs()).toBeLessThan(150);
  const others = cluster.live.filter((replica) => replica !== leader);
  cluster.world.partition(
    [leader.machine, others[0]!.machine],
    [others[1]!.machine],
    [others[2]!.machine],
    [others[3]!.machine],
  );
  const cutAt = cluster.world.nowMs;
  await cluster.world.advance(3_000);
  for (const replica of cluster.live) expect(replica.node.quorumSeenAtMs()).toBeLessThanOrEqual(cutAt + 10);
  cluster.world.heal();
  await cluster.awaitLeader();
  await cluster.stop();
});

/** With this seed the leader takes a newer snapshot while it sends one, whose chunks it can then no longer read. */
const REPLACED_WHILE_SENT = 3_428_512_451;

// Found by the simulator (test/sim/README.md): the core counts a snapshot's entries as applied when it begins to
// install the snapshot.
test("reads do not use the old state while a snapshot is being installed, and no snapshot is sent as another", async () => {
  let restored = 0;
  let served = 0;
  let stale = 0;
  for (let round = 0; round < 6; round++) {
    const seed = round === 0 ? REPLACED_WHILE_SENT : testSeed(`read during install ${round}`);
    const cluster = await new RaftCluster(
      { seed, disk: { syncMs: [20, 30] } },
      { config: { snapshotEveryEntries: 20, trailingEntries: 2 } },
    ).start();
    await cluster.write("first");
    await cluster.converge();
    const leader = await cluster.awaitLeader();
    const { id } = cluster.live.find((replica) => replica !== leader)!;
    cluster.crash(id, { disk: "process" });
    // The newest entry, 60, is the last one in the snapshot. The leader's first entry is its no-op.
    for (let n = 0; n < 58; n++) await cluster.write(`w${n}`);
    const away = await cluster.restart(id);
    const before = 59;
    for (let ms = 0; ms < 400; ms++) {
      void away.node.readIndex(2_000).then(
        () => {
          served++;
          if (away.state.texts.length < before) stale++;
        },
        () => {},
      );
      await cluster.world.advance(1);
    }
    await cluster.converge();
    if (away.state.restoredAt > 0) restored++;
    await cluster.stop();
  }
  expect(restored).toBeGreaterThan(0);
  expect(served).toBeGreaterThan(0);
  expect(stale).toBe(0);
});
