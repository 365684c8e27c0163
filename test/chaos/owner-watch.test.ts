import { expect, it } from "vitest";
import type { OwnedPorts } from "../../sandbox/control/manager-api.js";
import { OwnerWatch } from "./owner-watch.js";

const range = (dip: string, state: OwnedPorts["state"], host = "clients"): readonly OwnedPorts[] => [
  { vip: "203.0.113.10", protocol: "tcp", range: 200, count: 1, tenant: "default", dip, host, state },
];

it("a port range that gets another owner without a rest is reported", () => {
  const watch = new OwnerWatch();
  watch.seen(range("10.0.0.1", "owned"), 0, 10);
  watch.seen(range("10.0.0.1", "quarantined"), 8_000, 8_010);
  expect(watch.changed).toEqual([]);
  watch.seen(range("10.0.0.2", "owned"), 140_000, 140_010); // it has rested meanwhile
  expect(watch.changed).toEqual([]);
  watch.seen(range("10.0.0.3", "owned"), 148_000, 148_010);
  expect(watch.changed).toEqual(["203.0.113.10/tcp/200: 10.0.0.2 before, 10.0.0.3 after"]);
});

it("a range of a Host Agent may get another owner after 5 s", () => {
  const watch = new OwnerWatch();
  watch.seen(range("10.0.0.1", "owned", "host-1"), 0, 10);
  watch.seen(range("10.0.0.2", "owned", "host-1"), 8_000, 8_010);
  expect(watch.changed).toEqual([]);
  watch.seen(range("10.0.0.3", "owned", "host-1"), 9_000, 9_010);
  expect(watch.changed).toHaveLength(1);
});
