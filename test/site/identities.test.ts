/**
 * A site in which every process has a certificate works as one in plain text: no process needs more than its rights.
 */
import { expect, it } from "vitest";
import { BACKEND_PORT, SERVER_PORT } from "../../sandbox/site.js";
import * as methods from "../../manager/api/methods.js";
import { destination, MUXES, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";

it("carries connections in both directions, also after a change of leader, and answers operators at any replica", async () => {
  const site = await WholeSite.start(
    { name: "identities", hosts: [["10.0.1.1"], ["10.0.2.1"]], hasIdentities: true },
    poolObject("web", ["10.0.1.1", "10.0.2.1"]),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)], outbound: { pools: ["web"] } }),
  );
  const inbound = site.flows({ flows: 50, destinations: [destination(VIP, 80)] });
  await site.untilOpen(inbound, 50);
  const toServer = { destinations: [destination(site.servers[0]!.address, SERVER_PORT)] };
  const outbound = site.flows({ flows: 200, direction: "outbound", sources: [site.backend(1)], ...toServer });
  await site.untilOpen(outbound, 200);

  const leader = site.managers.leader() ?? 0;
  site.managers.kill(leader);
  await site.advance(5_000);
  expect(site.managers.leader()).not.toBe(leader);
  await site.managers.restart(leader);
  await site.advance(5_000);
  const more = site.flows({ flows: 200, direction: "outbound", sources: [site.backend(2)], ...toServer });
  await site.untilOpen(more, 200);

  // Replicas ask each other, because each has the streams of some MUXes and hosts only.
  for (const replica of [1, 2, 3]) {
    const reset = await site.managers.call(replica, methods.OPERATOR_RESET_FLOWS, { dip: "10.0.1.1" });
    expect(reset.hosts?.every(({ answered }) => answered === true)).toBe(true);
    expect(reset.muxes?.filter(({ answered }) => answered === true)).toHaveLength(MUXES);
    const { answered } = await site.managers.call(replica, methods.OPERATOR_HOST_CONNECTIONS, { host: "host-2" });
    expect(answered).toBe(true);
  }
  const follower = [1, 2, 3].find((id) => id !== site.managers.leader())!;
  const { leader: next } = await site.managers.call(follower, methods.CLUSTER_TRANSFER_LEADERSHIP, {
    nodeId: follower,
  });
  expect(next).toBe(follower);
  await site.stop();
});
