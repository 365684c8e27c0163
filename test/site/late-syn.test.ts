/**
 * A copy of a SYN arrives many seconds late, as from the queue of a starved MUX. The MUX knows nothing of the open
 * connection and selects another member by now, whose backend begins a second handshake.
 */
import { afterEach, describe, expect, it } from "vitest";
import { readPacket } from "../../sandbox/endpoints/packets.js";
import { SYN } from "../../sandbox/endpoints/mini-tcp.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { destination, poolObject, ruleObject, type Tap, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
const FLOWS = 60;

let site: WholeSite;
afterEach(async () => {
  site.world.heal();
  await site.stop();
});

async function start(name: string, members: readonly string[]): Promise<void> {
  site = await WholeSite.start(
    { name: `late SYN: ${name}`, hosts: DIPS.map((dip) => [dip]), muxes: 2 },
    poolObject("web", members),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  await site.advance(3_000);
}

/** Opens connections. After `change` their SYNs arrive again, at a MUX that has not seen half of them. */
async function expectSurvival(change: () => Promise<void>): Promise<void> {
  const syns: Uint8Array[] = [];
  const keepSyns: Tap = (packet, { kind }) => {
    const read = readPacket(packet);
    if (kind === "mux" && read.kind === "tcp" && read.segment.flags === SYN) syns.push(packet.slice());
  };
  site.tap(keepSyns);
  const flows = site.flows({ flows: FLOWS, destinations: [destination(VIP, 80)] });
  await site.untilOpen(flows, FLOWS);
  site.untap(keepSyns);
  await change();
  site.killMux(1);
  await site.world.runUntil(() => site.nextHops(VIP) === 1, 10_000, "one route");
  for (const syn of syns) await site.inject(syn);
  await site.advance(100);
  site.world.heal();
  await site.advance(35_000); // the second backends repeat their SYN-ACKs, and give up
  const { answers } = flows.statistics();
  const passed = (): number[] => site.agents.map(({ dataplane }) => dataplane.secondChance().passed);
  const passedBefore = passed();
  await site.advance(4_000);
  expect(passed(), "the MUX has learned the host of each connection").toEqual(passedBefore);
  expect(flows.statistics()).toMatchObject({ open: FLOWS, brokenCount: 0 });
  expect(flows.statistics().answers - answers).toBeGreaterThanOrEqual(FLOWS);
  expect(site.hostDrops()["no_flow"], "second backends have refused connections").toBeGreaterThan(0);
}

describe("an open connection survives a late copy of its SYN", () => {
  it("that reaches a new member", async () => {
    await start("new member", DIPS.slice(0, 2));
    await expectSurvival(() => site.apply(poolObject("web", DIPS)));
  });

  it("that a MUX sends around the connection's host, which is silent for a while", async () => {
    await start("avoided host", DIPS);
    await expectSurvival(async () => {
      for (const { nodeId } of site.managers.replicas) site.managers.kill(nodeId);
      site.world.cut("fabric", "host-2");
      await site.advance(5_500);
    });
  });

  it("that reaches the member which MUXes avoided when the connection began", async () => {
    await start("returned host", DIPS);
    for (const { nodeId } of site.managers.replicas) site.managers.kill(nodeId);
    site.world.cut("fabric", "host-2");
    await site.advance(5_500);
    await expectSurvival(async () => {
      site.world.heal();
      await site.advance(3_000);
    });
  });
});
