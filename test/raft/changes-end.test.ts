/** Every change of members ends with a leader, whichever of its messages is the last before a fault. */
import { describe, expect, test } from "vitest";
import { nodeId } from "../../lib/core/brands.js";
import { isJoint, type MembershipChange } from "../../manager/raft/core/membership.js";
import { CoreCluster } from "./core-cluster.js";

interface Change {
  readonly founders: number;
  readonly learners: readonly number[];
  readonly change: MembershipChange;
}

const setVoters = (...ids: number[]): MembershipChange => ({ kind: "set-voters", voters: ids.map(nodeId) });
const replace = (id: number): MembershipChange => ({ kind: "promote", id: nodeId(id), replacing: nodeId(1) });

/** Node 1 leads. */
const CHANGES: Readonly<Record<string, Change>> = {
  "the only voter is replaced": { founders: 1, learners: [2], change: replace(2) },
  "the only voter becomes a learner": { founders: 1, learners: [2], change: setVoters(2) },
  "one voter becomes three": { founders: 1, learners: [2, 3], change: setVoters(1, 2, 3) },
  "the leader of two leaves": { founders: 2, learners: [], change: { kind: "remove", id: nodeId(1) } },
  "three voters become one follower": { founders: 3, learners: [], change: setVoters(3) },
  "the leader of three is replaced": { founders: 3, learners: [4], change: replace(4) },
};

/** Each follows an interruption of all links, and names the nodes that restart in it. */
const FAULTS: Readonly<Record<string, (ids: readonly number[]) => readonly number[]>> = {
  "the links fail": () => [],
  "the leader restarts": () => [1],
  "the others restart": (ids) => ids.slice(1),
  "all restart": (ids) => ids,
};

/** True if a voter leads, and no change is under way. */
function hasEnded(cluster: CoreCluster): boolean {
  if (cluster.leader === null) return false;
  const { id, membership, log } = cluster.core(cluster.leader).state;
  return !isJoint(membership) && membership.voters.includes(id) && log.commitIndex === log.lastIndex;
}

/** Returns false if the change has ended before so many messages were sent. */
function interrupt({ founders, learners, change }: Change, restarted: (typeof FAULTS)[string], after: number): boolean {
  const cluster = new CoreCluster({ size: founders, seed: after });
  cluster.start();
  cluster.campaign(1);
  cluster.settle();
  for (const id of learners) {
    cluster.change(1, { kind: "add-learner", member: { id: nodeId(id), address: `m${id}:1`, service: `m${id}:2` } });
    cluster.join(nodeId(id));
    cluster.elapse(100);
  }
  let left = after;
  cluster.drop = () => left-- <= 0;
  // The leader tries at every moment, as one with an impatient operator would.
  for (let ms = 0; ms < 25; ms++) {
    const { role, membership } = cluster.core(1).state;
    const unnamed = membership.members.find(({ id, folder }) => learners.includes(id) && folder === "");
    if (unnamed !== undefined) cluster.nameFolder(unnamed.id);
    else if (role.kind === "leader") cluster.change(1, change);
    cluster.elapse(1);
  }
  const wasInterrupted = left < 0;
  cluster.drop = () => true;
  cluster.elapse(400);
  for (const id of restarted([...cluster.members.keys()])) cluster.crash(id);
  cluster.start();
  cluster.drop = null;
  for (let ms = 0; ms < 3_000 && !hasEnded(cluster); ms += 50) cluster.elapse(50);
  expect(hasEnded(cluster), `after ${after} messages:\n${cluster.describe().join("\n")}`).toBe(true);
  return wasInterrupted;
}

describe.each(Object.entries(CHANGES))("%s", (_, change) => {
  test.each(Object.entries(FAULTS))("and %s", (__, restarted) => {
    let after = 0;
    while (interrupt(change, restarted, after)) after++;
    expect(after).toBeGreaterThan(4);
  });
});

test("a learner gets no vote before it has stored the name of its folder, even if it answers heartbeats", () => {
  const cluster = new CoreCluster({ size: 1, seed: 1 });
  cluster.start();
  cluster.elapse(300);
  cluster.change(1, { kind: "add-learner", member: { id: nodeId(2), address: "m2:1", service: "m2:2" } });
  cluster.join(nodeId(2));
  cluster.elapse(100);
  cluster.stallDisk(2);
  cluster.nameFolder(2);
  cluster.elapse(100);
  cluster.change(1, replace(2));
  cluster.crash(2);
  cluster.elapse(1_000);
  cluster.start();
  cluster.elapse(1_000);
  expect(cluster.leader, cluster.describe().join("\n")).toBe(1);
  cluster.change(1, replace(2));
  cluster.elapse(1_000);
  expect(cluster.leader).toBe(2);
});
