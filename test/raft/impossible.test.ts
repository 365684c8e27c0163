/** Messages that no correct replica sends: some by name, and many from a seed. */
import { describe, expect, test } from "vitest";
import { nodeId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import { simpleMembership } from "../../manager/raft/core/membership.js";
import type { Message } from "../../manager/raft/core/messages.js";
import { messageFromWire } from "../../manager/raft/transport/codec.js";
import { testSeed } from "../kit/virtual-world.js";
import { append, entry, index, ME, One, OTHER, term, THIRD } from "./one-core.js";
import { ananta } from "../../proto/gen/wire.js";

const wire = ananta.raft.v1;
const membership = simpleMembership([ME, OTHER, THIRD]);
const heartbeat = (of: number, from = OTHER): Message => {
  return { kind: "heartbeat", from, term: term(of), round: 1, commitIndex: index(0), quorumAgeTicks: null };
};
const snapshot = (of: number, last: readonly [at: number, of: number]): Message => ({
  kind: "install-snapshot",
  from: OTHER,
  term: term(of),
  snapshot: { index: index(last[0]), term: term(last[1]), membership },
});

/** Both are in term 2, with two entries of term 1. */
const ROLES = {
  leader(): One {
    const one = new One({ terms: [1, 1] });
    one.lead();
    return one;
  },
  follower(): One {
    const one = new One({ terms: [1, 1] });
    one.step(heartbeat(2));
    one.sync();
    return one;
  },
};

describe("an impossible message has no effect", () => {
  test.each<[keyof typeof ROLES, string, Message]>([
    ["leader", "a heartbeat of its own term", heartbeat(2)],
    ["leader", "a snapshot of its own term", snapshot(2, [9, 2])],
    [
      "leader",
      "an acknowledgement beyond its log",
      { kind: "append-response", from: OTHER, term: term(2), matchIndex: index(9), counts: true },
    ],
    ["leader", "the last of all terms", heartbeat(Number.MAX_SAFE_INTEGER)],
    ["follower", "a second leader", heartbeat(2, THIRD)],
    ["follower", "entries after a gap", append(2, [2, 1], [entry(4, 2)])],
    ["follower", "entries whose terms fall", append(2, [2, 1], [entry(3, 2), entry(4, 1)])],
    ["follower", "an entry of a future term", append(2, [2, 1], [entry(3, 3)])],
    ["follower", "a term before the first entry", append(2, [0, 1], [])],
    ["follower", "a snapshot of a future term", snapshot(2, [9, 3])],
  ])("a %s gets %s", (role, _what, message) => {
    const { core } = ROLES[role]();
    expect(core.step(message)).not.toBeNull();
    expect([core.state.role.kind, core.state.term, core.hasReady()]).toEqual([role, 2, false]);
  });
});

test.each([
  { heartbeat: new wire.Heartbeat({ term: 2 ** 53 }) },
  { appendResponse: new wire.AppendResponse({ term: 1, matchIndex: 2 ** 63 }) },
  { voteRequest: new wire.VoteRequest({ term: 1, lastTerm: 2 ** 64 }) },
])("%j is refused as a frame, without a broken invariant", (frame) => {
  expect(() => messageFromWire(new wire.Frame(frame), OTHER)).toThrow(AnantaError);
});

/** Numbers are near those of the replica, so that messages pass the first checks. */
function oddMessage(random: Random, { state }: One["core"]): Message {
  const near = (value: number): number => Math.max(0, value + [-2, -1, 0, 0, 0, 0, 1, 3][random.below(8)]!);
  const anIndex = () => index(near(random.below(2) === 0 ? state.log.lastIndex : state.log.commitIndex));
  const termAt = (at: number) => term(near(state.log.termAt(at) ?? state.term));
  const flag = (): boolean => random.below(4) > 0;
  const common = { from: nodeId(2 + random.below(3)), term: term(flag() ? state.term : near(state.term)) };
  const at = anIndex();
  const first = flag() ? at + 1 : anIndex();
  const entries = Array.from({ length: random.below(4) }, (_, n) => entry(first + n, termAt(first + n)));
  const id = { nonce: 7, sequence: random.below(3) };
  const commit = { commitIndex: anIndex(), quorumAgeTicks: null };
  const last = { lastIndex: at, lastTerm: termAt(at) };
  const messages: readonly Message[] = [
    { ...common, ...commit, kind: "append-request", prevIndex: at, prevTerm: termAt(at), entries },
    { ...common, ...commit, kind: "heartbeat", round: random.below(3) },
    { ...common, kind: "install-snapshot", snapshot: { index: at, term: termAt(at), membership } },
    { ...common, kind: "append-response", matchIndex: at, counts: flag() },
    {
      ...common,
      kind: "append-rejection",
      rejectedIndex: anIndex(),
      hintIndex: at,
      hintTerm: termAt(at),
      counts: true,
    },
    { ...common, kind: "heartbeat-response", round: random.below(9), counts: flag() },
    { ...common, kind: "heartbeat-response", round: 0, counts: true, hasLostEntries: true },
    { ...common, ...last, kind: "pre-vote-request" },
    { ...common, ...last, kind: "vote-request", force: flag() },
    { ...common, kind: "pre-vote-response", granted: flag() },
    { ...common, kind: "vote-response", granted: flag() },
    { ...common, kind: "timeout-now" },
    { ...common, kind: "read-request", id },
    { ...common, kind: "read-response", id, index: at },
  ];
  return messages[random.below(messages.length)]!;
}

test.each(["leader", "follower"] as const)("no sequence of messages breaks an invariant of a %s", (role) => {
  const random = createRandom(testSeed(role));
  let dropped = 0;
  for (let run = 0; run < 200; run++) {
    const one = ROLES[role]();
    try {
      for (let step = 0; step < 60; step++) {
        if (one.core.step(oddMessage(random, one.core)) !== null) dropped++;
        const next = random.below(8);
        if (next === 0) one.tick(random.below(20));
        else if (next === 1) one.core.propose(Uint8Array.of(1));
        else if (next < 4) one.sync();
        else if (next < 7) one.work();
      }
    } catch (caught) {
      // A replica stops on purpose when the log of a leader contradicts its own (follower.ts, F4).
      if (!(caught instanceof AnantaError && caught.code === "STORAGE_DAMAGED")) throw caught;
    }
  }
  expect(dropped).toBeGreaterThan(100);
});
