/** Ports that a backend needs after `outbound` moved to another VIP. */
import { expect, it } from "vitest";
import { tcp } from "../../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, outboundItem, rangeItem, remove, upsert } from "../agent-kit.js";

const NEW_VIP = "203.0.113.11";

it("a host counts only ports of VIPs that new connections use, and returns idle ranges of other VIPs after a minute", () => {
  const bench = new AgentBench([...HOST, rangeItem(1_290), rangeItem(1_291)]);
  const owned = (): readonly number[] => bench.agent.snatDemand(bench.nowMs).map(({ portsOwned }) => portsOwned);
  expect(owned()).toEqual([16, 0]);
  bench.fromBackend(tcp(`${DIP}:5000`, "192.0.2.53:443", "S"));
  bench.change(remove("outbound/1/1"), upsert(outboundItem(1, NEW_VIP)));
  expect(owned()).toEqual([0, 0]);
  expect(bench.agent.returnableRanges(), "the change may be undone").toEqual([]);
  bench.elapse(20_000);
  bench.fromBackend(tcp(`${DIP}:5000`, "192.0.2.53:443", "S"));
  bench.elapse(25_000);
  bench.fromBackend(tcp(`${DIP}:5000`, "192.0.2.53:443", "S"));
  bench.elapse(20_000);
  expect(bench.agent.returnableRanges(), "one still has a connection").toHaveLength(1);
});
