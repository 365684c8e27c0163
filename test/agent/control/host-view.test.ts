import { expect, test } from "vitest";
import { HostView } from "../../../agent/control/host-view.js";
import type { DipId, LogIndex, VipId } from "../../../lib/core/brands.js";
import { type HostChange, type HostItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import type { ReceivedDelta } from "../../../lib/dataplane/projection-receiver.js";
import { VIP } from "./agent-cluster.js";

const outbound = (dipId: number): HostItem => ({
  kind: "outbound",
  dipId: dipId as DipId,
  vipId: 7 as VipId,
  vip: VIP,
});

// A VIP that is created again at the address has another id, and an early grant must not get the old one.
test("the id of a VIP is known as long as a DIP leaves by it", () => {
  const view = new HostView();
  const idAfter = (...changes: readonly HostChange[]): VipId | null => {
    const position = { clusterEpoch: 1, index: 1 as LogIndex };
    view.follow({ delta: { kind: "changes", changes }, position } as ReceivedDelta<HostItem>);
    return view.vipId(VIP);
  };
  expect(idAfter({ op: "upsert", item: outbound(1) }, { op: "upsert", item: outbound(2) })).toBe(7);
  expect(idAfter({ op: "remove", key: hostItemKey(outbound(1)) })).toBe(7);
  expect(idAfter({ op: "remove", key: hostItemKey(outbound(2)) })).toBeNull();
});
