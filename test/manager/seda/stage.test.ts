import { describe, expect, test } from "vitest";
import type { AnantaError } from "../../../lib/core/errors.js";
import { Executor } from "../../../manager/seda/executor.js";
import { Stage, type StageEvent, type StagePolicy } from "../../../manager/seda/stage.js";
import { virtualTime } from "../../kit/virtual-time.js";

type Kind = "urgent" | "usual";

const POLICY: StagePolicy<Kind> = {
  name: "snat",
  priority: 5,
  batchMax: 4,
  kinds: [
    { kind: "urgent", fairness: "tenant", whenFull: "refuse", lengthMax: 2, retryAfterMs: 10, waitMaxMs: 100 },
    { kind: "usual", fairness: "tenant", whenFull: "refuse", lengthMax: 6, retryAfterMs: 20, waitMaxMs: 100 },
  ],
};

interface NamedEvent extends StageEvent {
  readonly name: string;
}

/** A stage on virtual time. The test sets whether it has room. */
function scene() {
  const { time, clock } = virtualTime();
  const batches: string[][] = [];
  const refusals: { readonly name: string; readonly error: AnantaError }[] = [];
  let room = true;
  const executor = new Executor((error) => {
    throw error;
  });
  const stage = new Stage<Kind, NamedEvent>({
    policy: POLICY,
    executor,
    clock,
    hasRoom: () => room,
    handle: (batch) => {
      batches.push(batch.map((event) => event.name));
    },
  });
  const offer = (
    kind: Kind,
    name: string,
    options: { readonly key?: string; readonly deadlineAtMs?: number } = {},
  ): void => {
    stage.offer(kind, {
      name,
      fairnessKey: options.key ?? "tenant",
      deadlineAtMs: options.deadlineAtMs ?? Infinity,
      refused: (error) => refusals.push({ name, error }),
    });
  };
  const setRoom = (open: boolean): void => {
    room = open;
    if (open) stage.poke();
  };
  return { time, stage, offer, setRoom, batches, refusals };
}

describe("a SEDA stage", () => {
  test("handles all events of one event-loop turn as one batch, the more urgent kind first", async () => {
    const { time, offer, batches } = scene();
    offer("usual", "allocate-1");
    offer("usual", "allocate-2");
    offer("urgent", "release-1");
    await time.advance(1);
    expect(batches).toEqual([["release-1", "allocate-1", "allocate-2"]]);
  });

  test("limits a batch, and handles the rest in the next one", async () => {
    const { time, offer, batches } = scene();
    for (let count = 1; count <= 6; count++) offer("usual", `e${count}`);
    await time.advance(1);
    expect(batches).toEqual([
      ["e1", "e2", "e3", "e4"],
      ["e5", "e6"],
    ]);
  });

  test("keeps events in its own queues while the log is busy, where priorities apply", async () => {
    const { time, offer, setRoom, batches } = scene();
    setRoom(false);
    offer("usual", "waits");
    await time.advance(50);
    offer("urgent", "overtakes");
    expect(batches).toEqual([]);
    setRoom(true);
    await time.advance(1);
    expect(batches).toEqual([["overtakes", "waits"]]);
  });

  test("refuses with STAGE_OVERLOADED and a retry time when a queue is full; the other kind still has room", async () => {
    const { time, offer, setRoom, batches, refusals } = scene();
    setRoom(false);
    offer("urgent", "u1");
    offer("urgent", "u2");
    offer("urgent", "u3");
    offer("usual", "a1");
    expect(refusals.map(({ name, error }) => [name, error.code, error.facts["retryAfterMs"]])).toEqual([
      ["u3", "STAGE_OVERLOADED", 10],
    ]);
    setRoom(true);
    await time.advance(1);
    expect(batches).toEqual([["u1", "u2", "a1"]]);
  });

  test("refuses an event that waited past its deadline, and never handles it late", async () => {
    const { time, stage, offer, setRoom, batches, refusals } = scene();
    setRoom(false);
    offer("usual", "impatient", { deadlineAtMs: 30 });
    offer("usual", "patient");
    await time.advance(50);
    setRoom(true);
    await time.advance(1);
    expect(batches).toEqual([["patient"]]);
    expect(refusals.map(({ name }) => name)).toEqual(["impatient"]);
    expect(stage.counters).toMatchObject([
      { kind: "urgent", queued: 0, handled: 0, refusedLate: 0 },
      { kind: "usual", queued: 0, handled: 1, refusedFull: 0, refusedLate: 1 },
    ]);
  });

  test("returns DEADLINE_EXCEEDED for a short deadline of the caller, and STAGE_OVERLOADED only after its own limit", async () => {
    const { time, offer, setRoom, refusals } = scene();
    setRoom(false);
    offer("usual", "impatient", { deadlineAtMs: 30 });
    offer("usual", "patient", { deadlineAtMs: 1_000 });
    await time.advance(150);
    setRoom(true);
    await time.advance(1);
    expect(refusals.map(({ name, error }) => [name, error.code, error.outcomeUnknown, error.message])).toEqual([
      [
        "impatient",
        "DEADLINE_EXCEEDED",
        false,
        "nothing was done: the caller's deadline passed while it waited 150 ms",
      ],
      ["patient", "STAGE_OVERLOADED", false, "stage snat refused a usual event: it waited 150 ms; retry after 20 ms"],
    ]);
  });

  test("serves tenants in turn: a flood of one does not delay another", async () => {
    const { time, offer, setRoom, batches } = scene();
    setRoom(false);
    for (let count = 1; count <= 5; count++) offer("usual", `abuser-${count}`, { key: "abuser" });
    offer("usual", "victim-1", { key: "victim" });
    setRoom(true);
    await time.advance(1);
    expect(batches[0]).toEqual(["abuser-1", "victim-1", "abuser-2", "abuser-3"]);
  });
});

describe("a stage that pauses backlogs", () => {
  const BATCH_MS = 10;
  const SHARE = { waitTargetMs: 200, lengthMin: 1_000, retryAfterMaxMs: 30_000 };

  /** A stage whose batches of at most four events take `batchMs`. Two may be in progress. */
  function site(batchMs = BATCH_MS, keyBatchMax = POLICY.batchMax) {
    const { time, clock } = virtualTime();
    const batches: { readonly atMs: number; readonly names: string }[] = [];
    let inProgress = 0;
    const stage: Stage<"usual", NamedEvent> = new Stage({
      policy: {
        ...POLICY,
        keyBatchMax,
        kinds: [{ ...POLICY.kinds[1]!, kind: "usual", lengthMax: 1_000, waitMaxMs: 9e9, share: SHARE }],
      },
      executor: new Executor((error) => {
        throw error;
      }),
      clock,
      hasRoom: () => inProgress < 2,
      pausesBacklogs: true,
      handle: (batch, done) => {
        batches.push({ atMs: time.nowMs, names: batch.map(({ name }) => name).join("") });
        inProgress++;
        clock.setTimer(batchMs, () => {
          inProgress--;
          done();
          stage.poke();
        });
      },
    });
    const offer = (key: string, count = 1): void => {
      for (let at = 0; at < count; at++)
        stage.offer("usual", {
          name: key,
          fairnessKey: key,
          deadlineAtMs: Infinity,
          refused: (error) => expect.fail(error.message),
        });
    };
    return { time, stage, offer, batches };
  }

  test("lets a key with a backlog use all of the time while it is alone", async () => {
    const { time, offer, batches } = site();
    offer("a", 16);
    await time.advance(100);
    expect(batches).toEqual([0, 0, BATCH_MS, BATCH_MS].map((atMs) => ({ atMs, names: "aaaa" })));
  });

  test("leaves three quarters of the time to others, whose events start at once", async () => {
    const { time, offer, batches } = site();
    offer("b");
    await time.advance(1);
    offer("a", 12);
    await time.advance(25);
    offer("b");
    await time.advance(100);
    expect(batches).toEqual([
      { atMs: 0, names: "b" },
      { atMs: 1, names: "aaaa" },
      { atMs: 26, names: "b" },
      { atMs: 41, names: "aaaa" },
      { atMs: 81, names: "aaaa" },
    ]);
  });

  test.each(["key", "stage"])("gives a key only a part of each batch while another %s is served", async (other) => {
    const { time, stage, offer, batches } = site(BATCH_MS, 2);
    offer("a", 4);
    await time.advance(BATCH_MS + 1);
    if (other === "key") offer("b");
    else stage.yieldToOtherStage();
    await time.advance(BATCH_MS + 1);
    offer("a", 6);
    await time.advance(100);
    expect(batches.filter(({ names }) => names !== "b")).toEqual([
      { atMs: 0, names: "aaaa" },
      { atMs: 22, names: "aa" },
      { atMs: 62, names: "aa" },
      { atMs: 102, names: "aa" },
    ]);
  });

  test("pauses for 100 ms at most, also after a batch that had to wait for a disk", async () => {
    const { time, offer, batches } = site(2_000);
    offer("b");
    await time.advance(1);
    offer("a", 8);
    await time.advance(5_000);
    expect(batches.map(({ atMs }) => atMs)).toEqual([0, 1, 2_101]);
  });

  test("pauses no more when the others have been silent for a while", async () => {
    const { time, offer, batches } = site();
    offer("b");
    await time.advance(6_000);
    offer("a", 16);
    await time.advance(100);
    expect(batches.slice(1).map(({ atMs }) => atMs)).toEqual([6_000, 6_000, 6_010, 6_010]);
  });
});
