// A backend with floating IP may reply past its host, as by a second NIC. It then seems silent.
import { expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { tcp } from "../../packet/packet-kit.js";
import { AgentBench, dipItem, endpointItem, MUX, muxItem, VIP } from "./agent-kit.js";

const CLIENT = "198.51.100.7";
const poolId = 1 as PoolId;
const members = [1, 2].map((dipId) => ({ dipId: dipId as DipId, weight: 1 }));
const itemsWith = (redispatch: boolean): readonly HostItem[] => [
  { ...dipItem(1), fastpathKey: new Uint8Array(16) } as HostItem,
  { ...endpointItem(80, 80), floating: true } as HostItem,
  muxItem(),
  {
    kind: "rule",
    poolId,
    vipId: 1 as VipId,
    vip: VIP as IpAddress,
    port: 80,
    dispatch: redispatch ? { redispatch } : {},
  },
  { kind: "table", poolId, revision: 1, maxMembers: 5, members },
  ...members.map(({ dipId }): HostItem => ({ kind: "owner", poolId, dipId, locator: `10.0.0.${dipId}` as IpAddress })),
  { kind: "site", hashKey: new Uint8Array(8) },
];

it.each([
  ["returns the SYN of a floating backend only after it has seen that backend answer one", true],
  ["returns none without redispatch, so a backend may send only some replies past its host", false],
])("%s", (_title, redispatch) => {
  const bench = new AgentBench(itemsWith(redispatch));
  bench.elapse(20);
  const knock = (port: number): void =>
    expect(bench.fromMux(tcp(`${CLIENT}:${port}`, `${VIP}:80`, "S", { sequence: 100 })).toBackend).toHaveLength(1);
  const receivers = (): readonly string[] =>
    Array.from({ length: 40 }, () => bench.elapse(20).toWire)
      .flat()
      .map((packet) => packet.subarray(16, 20).join("."));

  knock(40_000);
  expect(receivers()).toEqual([]);

  knock(40_001);
  bench.fromBackend(tcp(`${VIP}:80`, `${CLIENT}:40001`, "SA", { sequence: 500, acknowledgement: 101 }));
  knock(40_002);
  expect(receivers().includes(MUX)).toBe(redispatch);
});
