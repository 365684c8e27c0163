/** Backends with identities come and go, and reuse addresses, in a whole site on virtual time. */
import { afterEach, expect, it } from "vitest";
import type { DipConfig } from "../../agent/config.js";
import { SERVER_PORT } from "../../sandbox/site.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { CLUSTER_RAISE_FEATURE_LEVEL } from "../../manager/api/methods.js";
import { Call } from "./call.js";
import { ananta } from "./desk.js";
import { address, destination, poolObject, vipObject, WholeSite } from "./whole-site.js";

const [STAYS, REUSED, ELSEWHERE] = ["10.0.1.1", "10.0.1.2", "10.0.2.1"];
const VIP = "203.0.113.10";
const SERVER = destination("192.0.2.1", SERVER_PORT);

let site: WholeSite;
afterEach(() => site.stop());

function backend(host: number, n: number, identity: string): DipConfig {
  const { dip, nic } = site.plan.hosts[host - 1]!.backends[n - 1]!;
  return { tenant: "default", address: dip, locator: dip, nic, identity, name: `shop/${identity}` };
}

const agent = () => site.agents[0]!;
const state = () => site.managers.manager(site.managers.leader()!).state;
const identityAt = (dip: string) => state().dipAt("default", address(dip))?.identity;
const owners = () =>
  [
    ...new Set([...state().snatBlocks({})].flatMap((block) => (block.state === "owned" ? [block.dip.name] : []))),
  ].sort();
const until = (what: string, holds: () => boolean) => site.world.runUntil(holds, 10_000, what);
const runs = (...second: readonly string[]) =>
  agent().setDips([backend(1, 1, "stays"), ...second.map((identity) => backend(1, 2, identity))]);

/** The pool has "stays", and at the reused address `second`; without it, any backend there. */
async function start(name: string, second?: string): Promise<void> {
  const options = { name, hosts: [[STAYS, REUSED], [ELSEWHERE]], muxes: 1, featureLevel: LEVEL_OF.dipIdentity - 1 };
  site = await WholeSite.start(options, poolObject("web", []));
  runs("first"); // the Managers take the identities when they have the level
  await site.advance(200);
  await site.managers.call(site.managers.leader()!, CLUSTER_RAISE_FEATURE_LEVEL, {
    featureLevel: LEVEL_OF.dipIdentity,
  });
  await until("the identities", () => identityAt(REUSED) === "first" && agent().status().standbyReplica !== null);
  const members = [
    { dip: STAYS, identity: "stays" },
    { dip: REUSED, identity: second ?? "" },
  ];
  await site.apply(
    { metadata: { name: "web" }, backendPool: { members } },
    vipObject("web", VIP, { outbound: { pools: ["web"] } }),
  );
  await until("the ports", () => owners().length === 2 && site.nextHops(VIP) === 1);
  await site.advance(6_000); // a stream moves to the leader
}

/** Address that the server saw of a call from the reused address; null: no answer came. */
async function seenOfSecond(): Promise<string | null> {
  const call = new Call(site, site.backend(1, 2), SERVER);
  await site.advance(500);
  return /203\.0\.113\.\d+/.exec(call.text)?.[0] ?? null;
}

const cutOff = (): void => {
  for (const { nodeId } of site.managers.replicas) site.world.cut("host-1", `manager-${nodeId}`);
};

it("twenty changes a second keep the streams, the boot id and the flows of the others, also in an election", async () => {
  await start("pod churn");
  const flows = site.flows({ direction: "outbound", flows: 20, sources: [site.backend(1)], destinations: [SERVER] });
  await site.untilOpen(flows, 20);
  await site.advance(500); // the burst of flows brings further ports
  const { bootId, incarnation, switches, resyncs, heldRanges } = agent().status();
  const churn = async (first: number): Promise<void> => {
    for (let n = first; n < first + 60; n++) {
      runs(...(n % 3 === 0 ? [] : [`pod-${n}`]));
      await site.advance(50);
    }
    await until("the last pod", () => owners().join() === `shop/pod-${first + 59},shop/stays`);
  };
  await churn(0);
  expect(agent().status().switches).toBe(switches);
  const leader = site.managers.leader()!;
  site.managers.kill(leader);
  await churn(60);
  await site.managers.restart(leader);
  await site.advance(4_000); // a digest comes with the next heartbeat
  expect(await seenOfSecond()).toBe(VIP);
  expect(agent().status()).toMatchObject({ bootId, incarnation, resyncs });
  expect(agent().status().heldRanges).toBe(agent().status().rangesInForce);
  expect(agent().status().heldRanges).toBeLessThanOrEqual(2 * heldRanges);
  expect(flows.statistics()).toMatchObject({ open: 20, brokenCount: 0 });
});

it("a new backend does not leave with the VIP of the earlier one, also while no Manager hears of it", async () => {
  await start("reused address", "first");
  expect(await seenOfSecond()).toBe(VIP);
  cutOff();
  runs("second");
  expect(await seenOfSecond()).toBeNull();
  site.world.heal();
  await until("the new identity", () => identityAt(REUSED) === "second");
  expect(await seenOfSecond()).toBeNull();
  expect(owners()).toEqual(["shop/stays"]);
});

it("snat who, flow why and dip list name the backend, and not a later one with its address", async () => {
  await start("names of machines");
  const run = async (words: string) => (await ananta(site, site.clients[0]!, words)).out;
  expect(await seenOfSecond()).toBe(VIP);
  const { items } = JSON.parse(await run(`flow list --dip ${REUSED} -o json`)) as { items: { flow: string }[] };
  const [own = "", server = ""] = items[0]!.flow.slice("tcp:".length).split("->");
  expect(await run(`snat who ${own}/tcp`)).toMatch(/owned +shop\/first +first/);
  await site.advance(2_000);
  runs("second");
  await until("the new identity", () => identityAt(REUSED) === "second");
  expect(await run(`snat who ${own}/tcp`)).toMatch(/quarantined +shop\/first +first/);
  expect(await run(`snat who ${own}/tcp --at 1s`)).toMatch(/ended +shop\/first +first/);
  expect(await run(`flow why tcp ${own} ${server}`)).toMatch(/Backend:? +shop\/first, first/);
  expect(await run("dip list")).toMatch(/10\.0\.1\.2 +host-1 +10\.0\.1\.2 +shop\/second +second/);
  expect(await run("dip list -t other")).toBe("");
});

it("a backend that returns does not use ports that the Managers may have taken from it", async () => {
  await start("returning machine", "first");
  for (const { nodeId } of site.managers.replicas)
    site.world.links.setOneWay(`manager-${nodeId}`, "host-1", { delayMs: [3_000, 3_000] });
  runs();
  await until("its ports to rest", () => owners().length === 1);
  runs("first");
  expect(await seenOfSecond()).toBeNull();
  site.world.links.clearSpecial();
  await site.advance(7_000);
  expect(await seenOfSecond()).toBe(VIP);
});

it("a DIP that another host still has shows in status, and is taken when it is free", async () => {
  await start("address at another host");
  const wanted = { ...backend(2, 1, "moved"), nic: "nowhere:8002" };
  agent().setDips([backend(1, 1, "stays"), backend(1, 2, "second"), wanted]);
  await until("the other machine", () => identityAt(REUSED) === "second");
  await site.advance(200);
  const status = async () => (await ananta(site, site.clients[0]!, "status")).out;
  expect(await status()).toContain(`host host-1: DIP default/${ELSEWHERE} is registered by host host-2`);
  site.agents[1]!.setDips([]);
  await until("the move", () => identityAt(ELSEWHERE) === "moved");
  await site.advance(200);
  expect(await status()).not.toContain("is registered by");
  agent().setDips([]); // the built-in network does not know of the move
  await site.advance(200);
});
