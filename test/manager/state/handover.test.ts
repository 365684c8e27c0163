/** The end of the wait between two active members of a pool. */
import { expect, it } from "vitest";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { ip, pool, registerHost, Site, vip } from "./fixture.js";

it("keeps the host of a term whose member loses that host in the same entry", () => {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  site.register("host-1", ["10.0.0.1"]);
  const { hostId } = site.register("host-2", ["10.0.0.2"]);
  site.configure(
    vip("db", "198.51.100.1", { rules: ["tcp/5432 -> db"] }),
    pool("db", ["10.0.0.1", "10.0.0.2"], { spec: { singleActive: "fenced" } }),
  );
  const { poolId } = site.ok("pool-switched", {
    kind: "switch-pool",
    tenant: "default",
    name: "db",
    dip: ip("10.0.0.2"),
  });
  const term = () => site.machine.inspect().actives.get(poolId)!;
  const sinceIndex = term().handover!.index;
  site.applyAll([registerHost("host-2", [], [], "host-2-2"), { kind: "end-handover", poolId, sinceIndex }]);
  expect(term()).toMatchObject({ dipId: site.dipId("10.0.0.1"), handover: { from: hostId } });
});
