// The limit of a member, packet by packet. `test/site/redispatch.test.ts` has whole sites.
import { expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, VIP } from "./agent-kit.js";

const poolId = 1 as PoolId;
const dipId = 1 as DipId;
const ITEMS: readonly HostItem[] = [
  ...HOST,
  { kind: "rule", poolId, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80, dispatch: {} },
  { kind: "table", poolId, revision: 1, maxMembers: 5, members: [{ dipId, weight: 1 }] },
  { kind: "owner", poolId, dipId, locator: DIP as IpAddress, maxConnections: 1 },
  { kind: "site", hashKey: new Uint8Array(8) },
];
const [SLOW, QUICK] = ["198.51.100.7:40000", "198.51.100.8:40000"];

it("a handshake that has outlasted its reservation ends only when the member has room again", () => {
  const bench = new AgentBench(ITEMS);
  const reaches = (client: string, flags: string): boolean => {
    const numbers = flags === "S" ? { sequence: 100 } : { sequence: 101, acknowledgement: 501 };
    return bench.fromMux(tcp(client, `${VIP}:80`, flags, numbers)).toBackend.length === 1;
  };
  const answer = (client: string, flags: string): void => {
    bench.fromBackend(
      tcp(`${DIP}:8080`, client, flags, { sequence: flags === "SA" ? 500 : 501, acknowledgement: 101 }),
    );
  };
  bench.elapse(20);
  expect(reaches(SLOW, "S")).toBe(true);
  answer(SLOW, "SA");
  bench.elapse(300);
  expect(reaches(QUICK, "S")).toBe(true);
  answer(QUICK, "SA");
  expect(reaches(QUICK, "A")).toBe(true);

  expect([reaches(SLOW, "A"), reaches(SLOW, "PA"), reaches(QUICK, "PA")]).toEqual([false, false, true]);
  expect(bench.drops()).toEqual({ member_full: 2 });
  answer(QUICK, "FA");
  expect(reaches(SLOW, "PA")).toBe(true);
  expect(bench.drops()).toEqual({ member_full: 2 });
});

it.each([
  ["has accepted it: its reset frees the place", "R", true],
  ["has ignored it: the connection keeps its place", "A", false],
])("a segment crosses a client's reset, and a keepalive shows that the backend %s", (_, flags, isFree) => {
  const bench = new AgentBench(ITEMS);
  const send = (client: string, sent: string, sequence: number): number =>
    bench.fromMux(tcp(client, `${VIP}:80`, sent, { sequence, acknowledgement: 501 })).toBackend.length;
  const answer = (sent: string, sequence: number): void => {
    bench.fromBackend(tcp(`${DIP}:8080`, QUICK, sent, { sequence, acknowledgement: 101 }));
  };
  bench.elapse(20);
  send(QUICK, "S", 100);
  answer("SA", 500);
  send(QUICK, "A", 101);
  send(QUICK, "R", 101);
  answer("A", 501);
  expect(bench.elapse(1_020).toBackend).toHaveLength(1);
  answer(flags, 501);
  expect(send(SLOW, "S", 100)).toBe(isFree ? 1 : 0);
});
