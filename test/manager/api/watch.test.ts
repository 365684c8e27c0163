import { describe, expect, test } from "vitest";
import type { LogIndex, PoolId, Port } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import { Watches } from "../../../manager/api/watch.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { ApplyObject, ObjectKind } from "../../../lib/objects/kinds.js";
import { type Command, COMMAND_FORMAT_VERSION } from "../../../manager/state/commands/commands.js";
import type { Origin } from "../../../manager/state/sessions.js";
import { edge, FakeStream } from "../edge.js";
import { pool, poolRef } from "../state/fixture.js";
import { healthCheckSpec } from "../state/specs.js";
import { decoded } from "../../kit/decoded.js";

type Event = ananta.v1.WatchEvent.$Properties;

function document(kind: ObjectKind, spec: object): ApplyObject {
  const checked = validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name: "shop" }, spec });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}

/** `settled`: for this replica, all MUXes use a change at once. */
function scene({ settled = true } = {}) {
  const { site, replica, time, commit } = edge();
  const watches = new Watches(replica);
  const told = (...commands: readonly Command[]): LogIndex => {
    const submitted = commands.map((command) => ({ command }));
    if (site.last !== null) watches.applied(site.last, submitted);
    return replica.state.appliedIndex;
  };
  const inForce = (): void => replica.muxSafeIndex.advance(replica.state.appliedIndex);
  const apply = (...names: readonly string[]): LogIndex => {
    const objects = names.map((name) => pool(name, []));
    const index = (replica.state.appliedIndex + 1) as LogIndex;
    // One entry with the change and its activation.
    const commands: Command[] = [{ kind: "apply-objects", objects }];
    if (settled) {
      commands.push({ kind: "activate", upToIndex: index });
      replica.muxSafeIndex.advance(index);
    }
    site.applyAll(commands);
    return told();
  };
  /** Runs the first step of an entry. The returned function runs the others. */
  const begin = (name: string, origins: readonly (Origin | null)[] = [null]): (() => LogIndex) => {
    const index = ++site.index as LogIndex;
    const steps = site.machine.applying(
      {
        formatVersion: COMMAND_FORMAT_VERSION,
        clusterTimeMs: 0,
        wallMs: 0,
        muxSafeIndex: 0 as LogIndex,
        commands: origins.map((origin) => ({ origin, command: { kind: "apply-objects", objects: [pool(name, [])] } })),
      },
      index,
      () => undefined,
    );
    steps.next();
    return () => {
      let step = steps.next();
      while (step.done !== true) step = steps.next();
      watches.applied(step.value, []);
      return index;
    };
  };
  const watch = (fromIndex: number, reading = true, kind: ObjectKind = "BackendPool") => {
    const stream = new FakeStream<Event, never>();
    stream.reading = reading;
    watches.open(decoded(ananta.v1.WatchRequest, { kind, fromIndex }), stream);
    return stream;
  };
  const story = (stream: FakeStream<Event, never>): string[] =>
    stream.take().map(({ type, object, index }) => `${type} ${object?.metadata?.name ?? "-"} @${index}`);
  const activate = (): LogIndex => {
    site.activate();
    return told();
  };
  return { apply, begin, watch, story, activate, inForce, told, site, time, commit };
}

describe("a watch", () => {
  test("sends the current state first, with index 0, then its index", () => {
    const { apply, watch, story } = scene();
    const index = apply("a", "b");
    expect(story(watch(0))).toEqual(["added a @0", "added b @0", `progress - @${index}`]);
  });

  // The first step of a large entry changes its objects; its views follow in later event-loop turns.
  test("opened while an entry is being applied sends the state after it, without that entry's changes", () => {
    const { apply, begin, watch, story } = scene();
    const before = apply("a");
    const finish = begin("b");
    const [listing, gone, resumed] = [watch(0), watch(0), watch(before)];
    gone.close();
    expect([story(listing), story(gone), story(resumed)]).toEqual([[], [], []]);
    const index = finish();
    expect(index).toBe(before + 1);
    expect(story(listing)).toEqual(["added a @0", "added b @0", `progress - @${before}`]);
    expect(story(gone)).toEqual([]);
    expect(story(resumed)).toEqual([`added b @${before}`]);
    apply("c");
    expect(story(listing)[0]).toBe(`added c @${before}`);
  });

  test("only the last change of an entry has its index, so that a watcher that resumes in between misses none", () => {
    const { apply, watch, story } = scene();
    const before = apply("a");
    const stream = watch(before);
    const index = apply("b", "c", "d");
    const told = story(stream);
    expect(told).toEqual([`added b @${index - 1}`, `added c @${index - 1}`, `added d @${index}`]);
    expect(story(watch(index - 1))).toEqual(told); // the stream ended after b
    expect(story(watch(index))).toEqual([]);
  });

  test("a watcher that is ahead of this replica gets no change twice", async () => {
    const { apply, watch, story, commit, time } = scene();
    const before = apply("a");
    commit(before + 2);
    const stream = watch(before + 2);
    await time.advance(1);
    apply("b");
    apply("c");
    expect(story(stream)).toEqual([]);
    apply("d");
    expect(story(stream)).toEqual([`added d @${before + 3}`]);
  });

  test("a large state is sent as fast as the watcher reads, and changes wait behind it", async () => {
    const { apply, watch, story, time } = scene();
    const names = Array.from({ length: 3_000 }, (_, position) => `p${String(position).padStart(4, "0")}`);
    const index = apply(...names);
    const stream = watch(0, false);
    expect(story(stream)).toEqual(["added p0000 @0"]);
    const later = apply("z");
    stream.drain();
    await time.advance(1);
    const told = story(stream);
    expect(told).toHaveLength(3_001);
    expect(told.slice(-2)).toEqual([`progress - @${index}`, `added z @${later}`]);
  });

  test("a large state is sent in parts, one per event-loop turn, in order, and not to a watcher that has gone", async () => {
    const { apply, watch, story, time } = scene();
    const index = apply(...Array.from({ length: 200 }, (_, position) => `p${String(position).padStart(3, "0")}`));
    const stream = watch(0);
    const gone = watch(0);
    expect(story(stream)).toHaveLength(64);
    gone.close();
    gone.take();
    const later = apply("z");
    await time.advance(1);
    const told = story(stream);
    expect(told[0]).toBe("added p064 @0");
    expect(told.slice(-2)).toEqual([`progress - @${index}`, `added z @${later}`]);
    expect(story(gone)).toEqual([]);
  });

  // A user who watches sees "Pending" change to "Ready", and changes of the members.
  test("sends the status of an object: active, in force, and when its members' host registers", () => {
    const { site, watch, activate, inForce, told } = scene({ settled: false });
    site.join("mux-1", "192.0.2.1");
    told();
    const stream = watch(site.index);
    const stands = (): string[] =>
      stream.take().map(({ type, object }) => {
        const { phase, members = [] } = object?.status ?? {};
        return `${type} ${phase ?? ""} ${(members ?? []).map(({ health }) => health ?? "").join()}`.trim();
      });
    site.applyObjects(pool("a", ["10.0.0.1"]));
    told();
    expect(stands()).toEqual(["added Pending no-host"]);
    activate();
    expect(stands()).toEqual(["modified Pending no-host"]);
    inForce();
    expect(stands()).toEqual(["modified Ready no-host"]);
    site.register("host-1", ["10.0.0.1"]);
    told();
    expect(stands()).toEqual(["modified Ready up"]);
  });

  test("sends the reason for which a member is down, also when only the reason changes", () => {
    const { site, watch, told } = scene({ settled: false });
    const probe = healthCheckSpec({ protocol: "tcp", port: 80 as Port });
    site.configure(pool("a", ["10.0.0.1"], { spec: { probe } }));
    const { hostId, incarnation } = site.register("host-1", ["10.0.0.1"]);
    told();
    const stream = watch(site.index);
    for (const reason of ["timed out", "connection refused"]) {
      const member = { poolId: 1 as PoolId, dipId: site.dipId("10.0.0.1") };
      const transitions = [{ ...member, healthy: false, reason }];
      const command: Command = { kind: "report-health", hostId, incarnation, transitions };
      site.apply(command);
      told(command);
      expect(stream.take().map(({ object }) => object?.status?.members?.[0]?.reason)).toEqual([reason]);
    }
  });

  test("sends an AddressPool when one of its addresses is taken, rests, and is free again", () => {
    const { site, watch, told } = scene();
    site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
    site.applyObjects(document("AddressPool", { addresses: ["203.0.113.50"] }));
    const stream = watch(told(), true, "AddressPool");
    const vip = document("Vip", {});
    const steps = [
      () => site.applyObjects(vip),
      () => site.delete(vip.ref),
      () => site.activate(),
      () => site.elapse(300_000),
    ];
    const seen = steps.flatMap((step) => {
      step();
      told();
      return stream.take().flatMap(({ object }) => object?.status?.addresses ?? []);
    });
    expect(seen).toMatchObject([{ used: 1, free: "0" }, { resting: 1, free: "0" }, { free: "1" }]);
  });

  test("sends the status of objects that MUXes do not use: checked endpoints, and mirrored backends", () => {
    const { site, watch, told } = scene();
    site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
    site.register("host-1", ["10.0.0.1", "10.0.0.2"]);
    const endpoints = [{ name: "west", address: "203.0.113.10" }];
    const objects = [
      document("GlobalEndpoint", { dnsName: "shop.example.com", checks: [{ protocol: "tcp", port: 80 }], endpoints }),
      document("MirrorSession", { dip: "10.0.0.1", target: "10.0.0.2", until: "2026-05-01T13:00:00Z" }),
    ];
    site.ok("objects-applied", { kind: "apply-objects", objects });
    const index = told();
    const [checked, mirrored] = [watch(index, true, "GlobalEndpoint"), watch(index, true, "MirrorSession")];
    const serving = (stream: typeof checked) =>
      stream.take().map(({ object }) => object?.status?.conditions?.at(-1)?.reason ?? "");
    const result = {
      tenant: "default",
      name: "shop",
      endpoint: "west",
      passes: false,
      reason: "refused",
      roundTripMs: 0,
    };
    const report: Command = { kind: "report-endpoints", results: [result] };
    site.apply(report);
    told(report);
    expect([serving(checked), serving(mirrored)]).toEqual([["AllDown"], []]);
    site.register("host-1", ["10.0.0.1"], [], "restarted");
    told();
    expect([serving(checked), serving(mirrored)]).toEqual([[], ["MachinesWithoutHost"]]);
    site.register("host-2", ["10.0.0.2"]);
    told();
    expect([serving(checked), serving(mirrored)]).toEqual([[], [""]]);
  });

  // The VIPs are then no longer announced, but no log entry is about a VIP.
  test("sends every object when the last MUX is drained, and when one no longer is, some per event-loop turn", async () => {
    const { apply, watch, told, site, time } = scene();
    site.join("mux-1", "192.0.2.1");
    told();
    const names = Array.from({ length: 150 }, (_, position) => `p${String(position).padStart(3, "0")}`);
    const before = apply(...names);
    await time.advance(1);
    const stream = watch(before);
    site.ok("mux-drained", { kind: "drain-mux", name: "mux-1", reason: "repair", force: true });
    const drained = told();
    expect(stream.take(), "in the next turns").toEqual([]);
    await time.advance(1);
    const events = stream.take();
    expect(new Set(events.map(({ object }) => object?.metadata?.name)).size).toBe(150);
    expect(Math.max(...events.map(({ index }) => index ?? 0)), "a watch that ends here gets it again").toBe(before);
    await time.advance(5_000);
    expect(stream.take()).toMatchObject([{ type: "progress", index: drained }]);
    site.ok("mux-undrained", { kind: "undrain-mux", name: "mux-1" });
    told();
    await time.advance(1);
    expect(stream.take()).toHaveLength(150);
    // Draining a second MUX does not change the status of any object.
    site.join("mux-2", "192.0.2.2");
    site.ok("mux-drained", { kind: "drain-mux", name: "mux-2", reason: "repair", force: false });
    told();
    await time.advance(1);
    expect(stream.take()).toEqual([]);
  });

  // (W3) Replica A sends a change and dies before the MUXes use it. B notices that at another index.
  test("no index is sent beyond a change that is not in force, so that a resumed watch still gets that change", () => {
    const { apply, watch, story, activate, inForce } = scene({ settled: false });
    const before = apply("a");
    activate();
    inForce();
    const stream = watch(before + 1);
    apply("b");
    expect(story(stream)).toEqual([`added b @${before + 1}`]);
    const active = activate();
    expect(story(stream)).toEqual([`modified b @${before + 1}`]);
    const elsewhere = watch(before + 1);
    expect(story(elsewhere)).toEqual([`added b @${before + 1}`, `modified b @${before + 1}`]);
    inForce();
    expect(story(elsewhere)).toEqual([`modified b @${active}`]);
    expect(story(watch(active))).toEqual([]);
  });

  test("tells when an object is in force that was not at the start of the watch, although no entry follows", () => {
    const { apply, activate, watch, inForce } = scene({ settled: false });
    apply("a");
    activate();
    const stream = watch(0);
    const phases = (): unknown[] => stream.take().flatMap(({ object }) => object?.status?.phase ?? []);
    expect(phases()).toEqual(["Pending"]);
    inForce();
    expect(phases()).toEqual(["Ready"]);
  });

  test("an object that is being deleted is gone for every watcher", () => {
    const { apply, activate, watch, inForce, told, story, site } = scene({ settled: false });
    apply("a", "b");
    activate();
    inForce();
    const before = watch(0);
    story(before);
    site.delete(poolRef("a"));
    const index = told();
    expect(story(before)).toEqual([`deleted a @${index - 1}`]);
    const after = watch(0);
    expect(story(after)).toEqual(["added b @0", `progress - @${index - 1}`]);
    site.join("mux-1", "192.0.2.9"); // changes the status of every object
    told();
    activate();
    inForce();
    expect([...story(before), ...story(after)].filter((event) => event.includes(" a "))).toEqual([]);
  });

  test("resumes after 8,000 changes, each with changes of status, and also sends a large burst", async () => {
    const { apply, activate, inForce, watch, time } = scene({ settled: false });
    const before = apply("a");
    const [live, stuck] = [watch(before), watch(before, false)];
    const burst = (at: number): void => {
      apply(...Array.from({ length: 2_000 }, (_, one) => `p${at}-${one}`));
      activate();
      inForce();
    };
    for (let at = 0; at < 4; at++) burst(at);
    const resumed = watch(before);
    await time.advance(1);
    for (const stream of [live, resumed])
      expect(stream.take().filter(({ type }) => type === "added")).toHaveLength(8_000);
    expect(stuck.ended).toBeUndefined();
    for (let at = 4; at < 6; at++) burst(at);
    expect(AnantaError.from(stuck.ended).message).toMatch(/^the watcher reads too slowly/);
  });

  test("resumes after exactly 8,192 changes, just when the journal has dropped older ones", async () => {
    const { apply, watch, time } = scene();
    const indexes = Array.from({ length: 33 }, (_, at) =>
      apply(...Array.from({ length: 256 }, (_, one) => `p${at}-${one}`)),
    );
    const [before, resumed] = [watch(indexes[0]! - 1), watch(indexes[0]!)];
    await time.advance(1);
    expect(before.ended).toBeInstanceOf(AnantaError);
    expect(resumed.take().filter(({ type }) => type === "added")).toHaveLength(8_192);
  });

  test("a resumed watcher that pauses gets 2,000 deletions, and then the changes of that pause", async () => {
    const { apply, told, watch, site, time } = scene();
    const names = Array.from({ length: 2_000 }, (_, one) => `p${one}`);
    const before = apply(...names);
    site.delete(...names.map((name) => poolRef(name)));
    told();
    const resumed = watch(before, false);
    apply(...names.map((name) => `new-${name}`));
    await time.advance(1_000);
    resumed.drain();
    await time.advance(1);
    const types = resumed.take().flatMap(({ type }) => (type === "deleted" || type === "added" ? type : []));
    expect(types).toEqual([...names.map(() => "deleted"), ...names.map(() => "added")]);
    expect(resumed.ended).toBeUndefined();
  });

  test("an index that has expired ends the watch with an error that says what to do", () => {
    const { apply, watch } = scene();
    const before = apply("a");
    for (let at = 0; at < 9; at++) apply(...Array.from({ length: 1_000 }, (_, one) => `p${at}-${one}`));
    const { code, message } = AnantaError.from(watch(before).ended);
    expect(code).toBe("FAILED_PRECONDITION");
    expect(message).toMatch(/^changes up to index \d+ are no longer held; list again and watch from that index$/);
    expect(watch(before + 8).ended).toBeUndefined();
  });

  // A program returns with an index from before the cluster was restored from an older snapshot.
  test("an index beyond the log ends the watch with an error that says what to do", async () => {
    const { apply, watch, time, commit } = scene();
    const index = apply("a");
    commit(index + 2);
    const [behind, beyond, gone] = [watch(index + 2), watch(index + 3), watch(index + 3)];
    gone.close();
    await time.advance(1);
    const { code, message } = AnantaError.from(beyond.ended);
    expect(code).toBe("FAILED_PRECONDITION");
    expect(message).toBe(
      `index ${index + 3} is beyond the log, which ends at ${index + 2}; list again and watch from that index`,
    );
    expect([behind.ended, gone.ended], "the first waits for this replica").toEqual([undefined, undefined]);
  });
});

// A client that asks a second replica while the leader is busy gets both copies into one entry.
test("a request that is twice in one entry has one event", () => {
  const { begin, watch, story } = scene();
  const stream = watch(0);
  const origin = { session: "1".repeat(32), sequence: 1 };
  begin("twice", [origin, origin])();
  expect(story(stream).filter((event) => event.startsWith("added twice"))).toHaveLength(1);
});
