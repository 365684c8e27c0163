/** Choice among outbound VIPs by their destinations. */
import { expect, it } from "vitest";
import type { Destinations } from "../../../../lib/core/destinations.js";
import type { HostItem } from "../../../../lib/dataplane/host-items.js";
import { read, tcp } from "../../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, outboundItem, rangeItem, remove, upsert } from "../agent-kit.js";

const [A, B, C] = ["203.0.113.10", "203.0.113.11", "203.0.113.12"];
const item = (vip: string, fields: Destinations): HostItem => ({ ...outboundItem(1, vip), ...fields });

function hostWith(vips: Readonly<Record<string, Destinations>>, withPorts = Object.keys(vips)): AgentBench {
  return new AgentBench([
    ...HOST.filter(({ kind }) => kind !== "outbound"),
    ...Object.entries(vips).map(([vip, fields]) => item(vip, fields)),
    ...withPorts.map((vip) => rangeItem(1_290, 1, 6, vip)),
  ]);
}

function sourceFor(bench: AgentBench, remote: string, port = 5_000): string | undefined {
  const [sent] = bench.fromBackend(tcp(`${DIP}:${port}`, `${remote}:443`, "S")).toWire;
  return sent && read(sent).flow.split(":")[0];
}

const NET = "198.51.100.0/24";

it.each<[string, Record<string, Destinations>, string | undefined]>([
  ["a prefix before no destinations", { [A]: {}, [B]: { destinations: [NET] } }, B],
  ["no destinations if the prefix does not match", { [A]: { destinations: ["192.0.2.0/24"] }, [B]: {} }, B],
  [
    "the longest prefix, whatever the priority",
    { [A]: { destinations: [NET], priority: 9 }, [B]: { destinations: ["0.0.0.0/0", "198.51.100.0/25"] } },
    B,
  ],
  ["the higher priority", { [A]: { destinations: [NET] }, [B]: { destinations: [NET], priority: 1 } }, B],
  ["the next VIP for an exception", { [A]: { destinations: [NET], except: ["198.51.100.7/32"] }, [B]: {} }, B],
  ["no VIP for an exception", { [A]: { except: [NET] } }, undefined],
  ["no VIP for prefixes of the other family", { [A]: { destinations: ["::/0"] } }, undefined],
])("a flow takes %s", (_, vips, source) => {
  const bench = hostWith(vips);
  expect(sourceFor(bench, "198.51.100.7")).toBe(source);
  expect(bench.drops()).toEqual(source === undefined ? { no_outbound_vip: 1 } : {});
});

it("VIPs with equal destinations share the flows to them", () => {
  const bench = hostWith({ [A]: {}, [B]: { destinations: [NET] }, [C]: { destinations: [NET] } });
  const sources = Array.from({ length: 20 }, (_, n) => sourceFor(bench, `198.51.100.${n + 1}`));
  expect(new Set(sources)).toEqual(new Set([B, C]));
});

it("a flow waits for ports of its own group, and uses none of another", () => {
  const bench = hostWith({ [A]: {}, [B]: { destinations: [NET] } }, [A]);
  expect(sourceFor(bench, "198.51.100.7")).toBeUndefined();
  expect(bench.agent.snatDemand(bench.nowMs).filter(({ protocol }) => protocol === 6)).toMatchObject([
    { groupId: 0, portsOwned: 8, waiting: 0 },
    { groupId: 2, portsOwned: 0, waiting: 1 },
  ]);
});

it("open flows keep their VIP when destinations change, and new ones follow", () => {
  const bench = hostWith({ [A]: {}, [B]: { destinations: [NET] } });
  expect(sourceFor(bench, "198.51.100.7")).toBe(B);
  bench.change(upsert(item(B, { destinations: ["192.0.2.0/24"] })));
  expect([sourceFor(bench, "198.51.100.7"), sourceFor(bench, "198.51.100.7", 5_001)]).toEqual([B, A]);
  bench.change(remove("outbound/1/2"));
  expect(sourceFor(bench, "192.0.2.9")).toBe(A);
});
