/** Deleting objects in use: which connections end, and whether the Managers say so before. */
import { expect, it } from "vitest";
import { SERVER_PORT } from "../../sandbox/site.js";
import { OPERATOR_CHECK_DELETE } from "../../manager/api/methods.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const HOSTS = [["10.0.1.1"], ["10.0.2.1"]];
const [SHOP, BANK] = ["203.0.113.10", "203.0.113.11"];

const start = (name: string): Promise<WholeSite> =>
  WholeSite.start(
    { name, hosts: HOSTS, muxes: 3 },
    poolObject("left", ["10.0.1.1"]),
    poolObject("right", ["10.0.2.1"]),
    vipObject("shop", SHOP, {
      rules: [ruleObject("tcp/80 -> left:8080")],
      outbound: { pools: ["left"], maxPorts: 1_024 },
    }),
    vipObject("bank", BANK, { rules: [ruleObject("tcp/80 -> left:8080")] }),
  );

it("a deleted VIP ends exactly the connections that a check has named before", async () => {
  const site = await start("delete a VIP");
  const [shop, bank] = [SHOP, BANK].map((vip) =>
    site.flows({ flows: 20, requestIntervalMs: 500, destinations: [destination(vip, 80)] }),
  );
  await site.untilOpen(shop!, 20);
  await site.untilOpen(bank!, 20);
  const calls = site.flows({
    direction: "outbound",
    flows: 10,
    requestIntervalMs: 500,
    sources: [site.backend(1)],
    destinations: site.servers.map(({ address }) => ({ address, port: SERVER_PORT })),
  });
  await site.untilOpen(calls, 10);
  const refs = [{ kind: "Vip", name: "shop" }];
  const { warnings } = await site.managers.call(site.managers.leader() ?? 0, OPERATOR_CHECK_DELETE, { refs });
  expect(warnings).toEqual([
    "VIP default/shop: open connections to tcp port 80 and from BackendPool left to the outside are cut off",
  ]);
  await site.advance(1_000);
  expect(shop!.statistics()).toMatchObject({ open: 20, brokenCount: 0 });
  await site.delete({ kind: "Vip", name: "shop" });
  const answers = [shop!, calls].map((flows) => flows.statistics().answers);
  await site.advance(5_000);
  expect([shop!, calls].map((flows) => flows.statistics().answers)).toEqual(answers);
  expect(bank!.statistics()).toMatchObject({ open: 20, brokenCount: 0 });
  await site.stop();
});

it("connections outlive their pool, which is deleted after their rule got another one", async () => {
  const site = await start("delete a pool");
  const flows = site.flows({ flows: 40, requestIntervalMs: 500, destinations: [destination(SHOP, 80)] });
  await site.untilOpen(flows, 40);
  await site.apply(
    vipObject("shop", SHOP, { rules: [ruleObject("tcp/80 -> right:8080")] }),
    vipObject("bank", BANK, { rules: [ruleObject("tcp/80 -> right:8080")] }),
  );
  await site.advance(2_000);
  const refs = [{ kind: "BackendPool", name: "left" }];
  const { warnings } = await site.managers.call(site.managers.leader() ?? 0, OPERATOR_CHECK_DELETE, { refs });
  expect(warnings).toEqual([]);
  await site.delete({ kind: "BackendPool", name: "left" });
  await site.advance(5_000);
  expect(flows.statistics()).toMatchObject({ open: 40, brokenCount: 0 });
  site.killMux(1);
  await site.restartAgent(1);
  await site.advance(5_000);
  expect(flows.statistics()).toMatchObject({ open: 40, brokenCount: 0 });
  await site.stop();
});
