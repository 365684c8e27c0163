import { describe, expect, test } from "vitest";
import type { HostId, LogIndex, Term } from "../../lib/core/brands.js";
import { AppliedLog } from "../../manager/applied-log.js";
import { StateDigests } from "../../manager/state-digests.js";
import { EffectLog } from "../../manager/projection/effect-log.js";
import { createStateMachine, decodeBatch, encodeBatch } from "../../manager/state/index.js";
import { COMMAND_FORMAT_VERSION, type Command } from "../../manager/state/commands/commands.js";
import { virtualTime } from "../kit/virtual-time.js";
import { HASH_KEY, pool, registerHost, vip, vipRef } from "./state/fixture.js";

const at = (index: number): LogIndex => index as LogIndex;

const entry = (index: number, clusterTimeMs: number, ...commands: readonly Command[]) => ({
  index: at(index),
  term: 1 as Term,
  payload: encodeBatch({
    formatVersion: COMMAND_FORMAT_VERSION,
    clusterTimeMs,
    wallMs: 0,
    muxSafeIndex: at(0),
    commands: commands.map((command) => ({ origin: null, command })),
  }),
});

function scene() {
  const { time, clock } = virtualTime();
  const state = createStateMachine();
  const effects = new EffectLog(state.appliedIndex);
  const listener = {
    applied: () => undefined,
    caughtUp: () => undefined,
    restored: () => undefined,
    saved: () => undefined,
  };
  const failures: unknown[] = [];
  return {
    time,
    clock,
    state,
    effects,
    failures,
    log: new AppliedLog({ clock, state, effects, listener, failed: (error) => void failures.push(error) }),
  };
}

/** One host with all members of a pool, and rules that lead to it: more steps than one event-loop turn runs. */
const MEMBERS = 100;
const dipOf = (at: number): string => `10.0.0.${at + 1}`;
const many = Array.from({ length: MEMBERS }, (_, at) => dipOf(at));
const large = (backendPort: number): Command => ({
  kind: "apply-objects",
  objects: [
    pool("web", many, { maxMembers: MEMBERS }),
    vip("shop", "198.51.100.1", { rules: [`tcp/80 -> web:${backendPort}`] }),
  ],
});
const HOST = 1 as HostId;

async function largeScene() {
  const all = scene();
  void all.log.apply([
    entry(1, 0, { kind: "bootstrap", clusterId: "test", clusterEpoch: 1, hashKey: HASH_KEY, muxKey: "f".repeat(32) }),
    entry(2, 0, registerHost("host-1", many)),
  ]);
  await all.time.advance(10);
  return all;
}

describe("a large entry", () => {
  test("takes several event-loop turns: no caller is notified, and no later entry applied, before it is complete", async () => {
    const { time, log, state, effects } = await largeScene();
    void log.apply([entry(3, 0, large(8080)), entry(4, 0, { kind: "tick" })]);
    const heard: string[] = [];
    void log.whenApplied(at(3), 1_000).then(() => heard.push("3"));
    void log.whenCaughtUp(1_000).then(() => heard.push("all"));
    expect([log.busy, state.isWhole, state.appliedIndex]).toEqual([true, false, 2]);
    expect(effects.hostChanges(HOST, at(2), at(3), 10_000).changes).toEqual([]);
    expect(state.object(vipRef("shop"))?.generation).toBe(1); // the objects changed in one piece
    await time.advance(10);
    expect([log.busy, state.isWhole, state.appliedIndex]).toEqual([false, true, 4]);
    expect(effects.hostChanges(HOST, at(2), at(3), 10_000).changes.length).toBeGreaterThan(MEMBERS);
    expect(heard.sort()).toEqual(["3", "all"]);
  });

  test("does not set the applied index back behind entries without commands", async () => {
    const { log, state } = await largeScene();
    void log.apply([entry(5, 0, large(8080)), entry(6, 0, { kind: "tick" })]);
    expect([log.busy, state.appliedIndex, log.doneIndex]).toEqual([true, 2, 4]);
  });

  test("is completed at once when a view, a snapshot or a digest is requested in the middle of it", async () => {
    const whole = await largeScene();
    for (const [index, port] of [
      [3, 8080],
      [4, 8081],
      [5, 8082],
    ] as const)
      whole.state.apply(decodeBatch(entry(index, 0, large(port)).payload), at(index));
    const asked = await largeScene();
    void asked.log.apply([entry(3, 0, large(8080))]);
    const view = asked.state.captureHostView(HOST);
    expect([view.index, asked.state.isWhole]).toEqual([3, true]);
    void asked.log.apply([entry(4, 0, large(8081)), entry(5, 0, large(8082))]);
    expect(asked.log.busy).toBe(true);
    const chunks = [];
    for await (const chunk of asked.log.snapshot()) chunks.push(chunk);
    expect(asked.state.appliedIndex).toBe(5);
    expect(Buffer.concat(chunks).equals(Buffer.concat([...whole.state.snapshot()]))).toBe(true);
    expect(asked.state.hostDigest(HOST)).toBe(whole.state.hostDigest(HOST));
    expect(asked.state.digest()).toBe(whole.state.digest());
  });

  test("that cannot be applied in a later turn is reported, so that the process ends", async () => {
    const { time, log, failures } = await largeScene();
    void log.apply([entry(3, 0, large(8080)), { ...entry(4, 0), payload: new Uint8Array([1, 2, 3]) }]);
    expect(failures).toEqual([]);
    await time.advance(10);
    expect(failures).toHaveLength(1);
  });
});

describe("a call of `apply`", () => {
  test("accepts no more entries until its own are applied, if that takes several turns", async () => {
    const { time, log } = await largeScene();
    const heard: string[] = [];
    void log.apply([entry(3, 0, large(8080)), entry(4, 0, { kind: "tick" })])?.then(() => heard.push("room"));
    expect([log.busy, heard]).toEqual([true, []]);
    await time.advance(10);
    expect([log.busy, heard]).toEqual([false, ["room"]]);
    expect(log.apply([entry(5, 0, { kind: "tick" })])).toBeUndefined();
  });

  test("applies one entry with many commands in parts, and never splits a command", async () => {
    const hosts = Array.from({ length: MEMBERS }, (_, host) =>
      registerHost(`host-${host + 2}`, [`10.1.0.${host + 1}`]),
    );
    const whole = await largeScene();
    whole.state.apply(decodeBatch(entry(3, 0, ...hosts).payload), at(3));
    const { time, log, state } = await largeScene();
    void log.apply([entry(3, 0, ...hosts)]);
    const registered = state.hosts();
    expect(registered.length).toBeGreaterThan(1);
    expect(registered.length).toBeLessThan(MEMBERS);
    expect(registered.map(({ dips }) => dips.length)).toEqual([MEMBERS, ...registered.slice(1).map(() => 1)]);
    expect(state.appliedIndex).toBe(2);
    await time.advance(100);
    expect([state.appliedIndex, state.hosts().length]).toEqual([3, MEMBERS + 1]);
    expect(state.digest()).toBe(whole.state.digest());
  });
});

describe("an entry that cannot be applied", () => {
  const damaged = (index: number) => ({ ...entry(index, 0), payload: new Uint8Array([1, 2, 3]) });

  test("is the last one: no later entry is applied, and no snapshot is taken", async () => {
    const { time, log, state, failures } = await largeScene();
    void log.apply([entry(3, 0, large(8080)), damaged(4)]);
    await time.advance(10);
    expect(failures).toHaveLength(1);
    for (const index of [5, 6]) {
      expect(() => log.apply([entry(index, 0, { kind: "tick" })])).toThrow(failures[0]);
      await time.advance(10);
    }
    expect([state.appliedIndex, log.busy]).toEqual([3, true]);
    expect(() => log.snapshot()).toThrow(failures[0]);
  });
});

describe("a wait for all committed entries", () => {
  test("ends at the commit index at its start, however many entries follow", async () => {
    const { time, log, state } = await largeScene();
    void log.apply([entry(3, 0, large(8080))]);
    const heard: number[] = [];
    void log.whenCaughtUp(1_000).then(() => heard.push(state.appliedIndex));
    void log.apply(Array.from({ length: 6 }, (_, at) => entry(4 + at, 0, large(8081 + at))));
    await time.advance(10);
    expect([state.appliedIndex, heard.length]).toEqual([9, 1]);
    expect(heard[0]).toBeLessThan(9);
  });

  test("ends with BEHIND when it takes too long", async () => {
    const { time, log } = await largeScene();
    void log.apply([entry(3, 0, large(8080))]);
    const heard: string[] = [];
    log.whenCaughtUp(0).catch((error: unknown) => heard.push((error as { code: string }).code));
    log.stop();
    await time.advance(10);
    expect(heard).toEqual(["BEHIND"]);
  });
});

describe("the digest of the state", () => {
  test("requested while an entry is being applied is that of the index after it", async () => {
    const { time, clock, log, state } = await largeScene();
    const digests = new StateDigests(clock, state);
    void log.apply([entry(3, 0, large(8080))]);
    const asked = digests.ask();
    expect(state.appliedIndex).toBe(3);
    const again = digests.ask();
    await time.advance(100);
    expect([await asked, await again]).toEqual([state.digest(), state.digest()]);
  });
});

describe("the applied log", () => {
  test("a snapshot stored at the index of an election's empty entry still lets receivers continue with deltas", async () => {
    const source = scene();
    void source.log.apply([entry(1, 0, { kind: "tick" })]);
    const { state, effects, log } = scene();
    await log.restore(source.state.snapshot(), at(3)); // 2 and 3 are no-ops, which the state machine does not get
    expect(state.appliedIndex).toBe(1);
    expect(effects.covers(state.appliedIndex)).toBe(true);
  });

  test("wakes callers that wait for an index, and returns BEHIND to those that wait too long", async () => {
    const { time, log } = scene();
    const heard: string[] = [];
    void log.whenApplied(at(2), 1_000).then(() => heard.push("2 applied"));
    log.whenApplied(at(9), 500).catch((error: unknown) => heard.push((error as { code: string }).code));
    void log.apply([entry(1, 0, { kind: "tick" }), entry(2, 0, { kind: "tick" })]);
    await time.advance(600);
    expect(heard).toEqual(["2 applied", "BEHIND"]);
  });

  test("cluster time advances between entries, and is never ahead of the log's time plus the time since then", async () => {
    const { time, log } = scene();
    void log.apply([entry(1, 5_000, { kind: "tick" })]);
    await time.advance(70);
    expect(log.clusterTimeMs()).toBe(5_070);
  });

  test("cluster time is not ahead while an entry is being applied", async () => {
    const { time, log } = await largeScene();
    await time.advance(60_000);
    void log.apply([entry(3, 60_000, large(8080))]);
    expect([log.busy, log.clusterTimeMs()]).toEqual([true, 60_000]);
  });
});
