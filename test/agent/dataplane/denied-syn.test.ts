// The firewall of a backend rejects a client with an ICMP error, in a pool that redispatches.
import { expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { unreachableBytes, writeUnreachable } from "../../../lib/packet/icmp.js";
import { address, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, dipItem, endpointItem, MUX, muxItem, VIP } from "./agent-kit.js";

const CLIENT = "198.51.100.7";
const poolId = 1 as PoolId;
const members = [1, 2].map((dipId) => ({ dipId: dipId as DipId, weight: 1 }));
const ITEMS: readonly HostItem[] = [
  { ...dipItem(1), fastpathKey: new Uint8Array(16) } as HostItem,
  endpointItem(80, 8_080),
  muxItem(),
  { kind: "rule", poolId, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80, dispatch: { redispatch: true } },
  { kind: "table", poolId, revision: 1, maxMembers: 5, members },
  ...members.map(({ dipId }): HostItem => ({ kind: "owner", poolId, dipId, locator: `10.0.0.${dipId}` as IpAddress })),
  { kind: "site", hashKey: new Uint8Array(8) },
];

it.each([
  ["host administratively prohibited", 10, CLIENT],
  ["communication administratively prohibited", 13, CLIENT],
  ["port unreachable", 3, MUX],
])("after the error %s (code %i), only %s hears from the host", (_, code, receiver) => {
  const bench = new AgentBench(ITEMS);
  bench.elapse(20);
  const syn = bench.fromMux(tcp(`${CLIENT}:40000`, `${VIP}:80`, "S", { sequence: 100 })).toBackend[0]!;
  const error = new Uint8Array(unreachableBytes(20, syn.length));
  const fields = { source: address(DIP), destination: address(CLIENT), code, nextHopMtu: 0 };
  writeUnreachable(error, 0, fields, syn, 0, 20, syn.length);
  const sent = [...bench.fromBackend(error).toWire];
  for (let tick = 0; tick < 30; tick++) sent.push(...bench.elapse(20).toWire);
  expect(sent.map((packet) => packet.subarray(16, 20).join("."))).toEqual([receiver]);
});
