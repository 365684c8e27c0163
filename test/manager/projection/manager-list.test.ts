import { expect, test } from "vitest";
import { ManagerListChanges } from "../../../manager/projection/manager-list.js";
import type { ReplicaView } from "../../../manager/replica-view.js";

const MEMBERSHIP_INDEX = 12;

test.each([
  { role: "learner", hasJoined: true, lists: [undefined, "one,two"] },
  { role: "learner", hasJoined: false, lists: [undefined, "one"] },
  { role: "voter", hasJoined: true, lists: ["one,two", undefined] },
])(
  "a new $role (joined: $hasJoined) gives $lists before and after it has applied its log",
  ({ role, hasJoined, lists }) => {
    let applied = 0;
    const changes = new ManagerListChanges({
      raft: () => ({ membershipIndex: () => MEMBERSHIP_INDEX }),
      members: () => [
        { nodeId: 1, role: "voter", apiAddress: "one" },
        { nodeId: 2, role, apiAddress: "two" },
      ],
      config: { clusterEpoch: 1 },
      state: { servers: { members: () => (hasJoined && applied > 0 ? [{ nodeId: 2 }] : []) } },
      appliedIndex: () => applied,
    } as unknown as ReplicaView);
    const before = changes.take();
    applied = MEMBERSHIP_INDEX;
    expect([before, changes.take()].map(({ managers }) => managers?.addresses?.join())).toEqual(lists);
  },
);
