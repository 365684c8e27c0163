import { describe, expect, it } from "vitest";
import type { OwnedPorts, PortBlock } from "../../sandbox/control/manager-api.js";
import { changedOwners, doublyOwned, GrantLedger, longestGapMs, portsWithoutOwner } from "../../sandbox/ownership.js";

const block = (range: number, count = 1): PortBlock => ({ vip: "203.0.113.10", protocol: "tcp", range, count });
const owned = (dip: string, range: number, count = 1, state: OwnedPorts["state"] = "owned"): OwnedPorts => ({
  ...block(range, count),
  tenant: "default",
  host: "",
  dip,
  state,
});

describe("the check of ownership", () => {
  it("finds a range that overlapping blocks assign to two DIPs", () => {
    expect(doublyOwned([owned("10.1.1.1", 128, 4), owned("10.1.1.2", 132, 4)])).toEqual([]);
    expect(doublyOwned([owned("10.1.1.1", 128, 4), owned("10.1.1.2", 131, 2)])).toEqual([
      "203.0.113.10/tcp/131: 10.1.1.1 and 10.1.1.2",
    ]);
  });

  it("demands that a port in use is owned by its user, and nothing of idle ports", () => {
    const blocks = [owned("10.1.1.1", 128), owned("10.1.1.1", 129, 1, "quarantined")];
    const lost = (endpoint: string, dip: string) =>
      portsWithoutOwner(new Map([[endpoint, dip]]), [...blocks, { ...owned("fd00::1", 128), vip: "2001:db8::10" }]);
    expect([...lost("203.0.113.10:1031", "10.1.1.1"), ...lost("[2001:db8::10]:1024", "fd00::1")]).toEqual([]);
    expect(lost("203.0.113.10:1031", "10.1.1.2")).toEqual(["203.0.113.10:1031: used by 10.1.1.2, owned by 10.1.1.1"]);
    expect(lost("203.0.113.10:1032", "10.1.1.1")).toEqual([expect.stringContaining("quarantined by 10.1.1.1")]);
    expect(lost("203.0.113.10:1040", "10.1.1.1")).toEqual([expect.stringContaining("nobody's")]);
  });

  it("accepts an owner that released, but not another owner nor none", () => {
    const before = [owned("10.1.1.1", 128, 3)];
    expect(changedOwners(before, [owned("10.1.1.1", 128, 2), owned("10.1.1.1", 130, 1, "quarantined")])).toEqual([]);
    expect(changedOwners(before, [owned("10.1.1.1", 128), owned("10.1.1.2", 129)])).toEqual([
      "203.0.113.10/tcp/129: 10.1.1.1 before, 10.1.1.2 after",
      "203.0.113.10/tcp/130: 10.1.1.1 before, nobody after",
    ]);
  });

  it("counts an acknowledged grant as lost when the listing lacks it, unless its release was requested", () => {
    const ledger = new GrantLedger(120_000);
    ledger.granted("10.9.0.1", [block(128, 3)], 0);
    ledger.releasing([block(130)]);
    expect(ledger.lost([owned("10.9.0.1", 128, 2)])).toEqual([]);
    expect(ledger.lost([owned("10.9.0.1", 128), owned("10.9.0.1", 129, 1, "quarantined")])).toHaveLength(1);
    expect(ledger.lost([])).toHaveLength(2);
  });

  it("detects two owners of a range, and a range without a quarantine", () => {
    const ledger = new GrantLedger(120_000);
    ledger.granted("10.9.0.1", [block(128)], 0);
    ledger.granted("10.9.0.2", [block(128)], 1);
    expect(ledger.conflicts).toHaveLength(1);
    ledger.releasing([block(128)]);
    ledger.released("10.9.0.2", [block(128)], 10_000);
    ledger.granted("10.9.0.3", [block(128)], 129_000);
    expect(ledger.conflicts).toHaveLength(2);
    ledger.releasing([block(128)]);
    ledger.released("10.9.0.3", [block(128)], 130_000);
    ledger.granted("10.9.0.4", [block(128)], 250_000);
    expect(ledger.conflicts).toHaveLength(2);
  });

  it("measures the longest time without a grant, ends included", () => {
    expect(longestGapMs([10, 20, 140, 150], 0, 160)).toBe(120);
    expect(longestGapMs([], 0, 160)).toBe(160);
    expect(longestGapMs([5, 300], 100, 350)).toBe(200);
  });
});
