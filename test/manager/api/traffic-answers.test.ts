/** The answers of many hosts about their traffic, as one replica passes them on to another. */
import { expect, test } from "vitest";
import type { HostId } from "../../../lib/core/brands.js";
import { countsOf } from "../../../lib/dataplane/traffic-counts.js";
import { MESSAGE_BYTES_MAX } from "../../../lib/rpc/serving.js";
import { fitted } from "../../../manager/api/traffic/ask-hosts.js";
import { ananta } from "../../../proto/gen/wire.js";

const LARGEST = 0xffff_ffff;
const COUNTS = countsOf(() => 0.1);
const FLOWS = { vipId: LARGEST, outbound: true, open: LARGEST, perSecond: COUNTS };
const MEMBER = { ...FLOWS, dipId: LARGEST, total: COUNTS };
const CLIENT = { ...FLOWS, remote: "2001:1db8:1111:2222:3333:4444:5555:6666" };

/** Numbers of members and clients of each host after they have passed in one message; null: it is overloaded. */
function passed(hostCount: number, memberCount: number, clientCount: number) {
  const members = Array.from({ length: memberCount }, () => MEMBER);
  const clients = Array.from({ length: clientCount }, () => CLIENT);
  const traffic = new ananta.v1.CountedTraffic({ sinceMs: 1, members, clients });
  const hosts = fitted(Array.from({ length: hostCount }, (_, at) => [(at + 1) as HostId, traffic] as const));
  expect(ananta.v1.AskTrafficResponse.encode({ hosts }).finish().length).toBeLessThanOrEqual(MESSAGE_BYTES_MAX);
  return hosts.map(({ traffic: one }) => (one?.overloaded ? null : [one?.members?.length, one?.clients?.length]));
}

test("small answers pass whole", () => {
  expect(passed(2, 100, 1_000)).toEqual([
    [100, 1_000],
    [100, 1_000],
  ]);
});

test("many clients cost no host its members", () => {
  expect(passed(128, 10, 1_000)).toEqual(
    Array.from({ length: 128 }, () => [10, expect.toSatisfy((count: number) => count > 200) as number]),
  );
});

test("only the hosts whose members have no room are missing", () => {
  expect(passed(3, 10_000, 0)).toEqual([[10_000, 0], [10_000, 0], null]);
});
