/** A host tells the MUXes of connections that it only passes on. */
import { expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { ORPHANED_FLOWS, readHostMessage } from "../../../lib/dataplane/host-message.js";
import { readFlowList } from "../../../lib/dataplane/pinned-flows.js";
import { readEncapsulated, tcp } from "../../packet/packet-kit.js";
import { AgentBench, dipItem, endpointItem, muxItem, VIP } from "./agent-kit.js";

const POOL = 1 as PoolId;
const addressOf = (dipId: number): string => `10.0.0.${dipId}`;

/** A host with the DIPs 1 and 2. `owners`: the DIPs that have had all slots, the newest first. */
function hostWith(...owners: readonly number[]): AgentBench {
  const own = [1, 2].flatMap((id) => [
    { ...dipItem(id), fastpathKey: new Uint8Array(16).fill(7) } as HostItem,
    endpointItem(80, 8_080, id),
  ]);
  const tables = owners.flatMap((id, at): HostItem[] => [
    { kind: "table", poolId: POOL, revision: 9 - at, maxMembers: 1, members: [{ dipId: id as DipId, weight: 1 }] },
    { kind: "owner", poolId: POOL, dipId: id as DipId, locator: addressOf(id) as IpAddress },
  ]);
  const rule: HostItem = { kind: "rule", poolId: POOL, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80 };
  return new AgentBench([...own, muxItem(), { kind: "site", hashKey: new Uint8Array(8) }, rule, ...tables]);
}

function send(bench: AgentBench, port: number, dipId = 1): void {
  bench.fromMux(tcp(`198.51.100.7:${port}`, `${VIP}:80`, "A"), addressOf(dipId));
}

/** Returns the clients' ports in the next messages. */
const orphaned = (bench: AgentBench): readonly number[] =>
  bench.elapse(100).toWire.flatMap((packet) => {
    const { kind, content } = readHostMessage(readEncapsulated(packet).inner.bytes.subarray(28))!;
    return kind === ORPHANED_FLOWS ? readFlowList(content)!.map(({ remotePort }) => remotePort) : [];
  });

it("a former owner names each connection once in a message, and again with its next segment", () => {
  const bench = hostWith(9, 1);
  for (const port of [1_001, 1_002, 1_001]) send(bench, port);
  expect([orphaned(bench), orphaned(bench)]).toEqual([[1_001, 1_002], []]);
  send(bench, 1_001);
  expect(orphaned(bench)).toEqual([1_001]);
});

it("the newest owner names none: MUXes send them to it without an entry", () => {
  const bench = hostWith(1, 9);
  send(bench, 1_001);
  expect(orphaned(bench)).toEqual([]);
});

it.each([1, 2])("a flood at DIP 1 leaves room for a connection with an entry at DIP %i", (dipId) => {
  const bench = hostWith(9, 1, 2);
  const client = "198.51.100.7:2000";
  const backend = `${addressOf(dipId)}:8080`;
  bench.fromMux(tcp(client, `${VIP}:80`, "S"), addressOf(dipId));
  bench.fromBackendOf(dipId, tcp(backend, client, "SA", { sequence: 500 }));
  send(bench, 2_000, dipId); // it acknowledges the SYN-ACK of another host
  bench.fromBackendOf(dipId, tcp(backend, client, "R"));
  const flood = Array.from({ length: 100 }, (_, at) => 1_001 + at);
  for (const port of flood) send(bench, port);
  send(bench, 2_000, dipId);
  expect(orphaned(bench)).toEqual([...flood.slice(0, 8), 2_000]);
});
