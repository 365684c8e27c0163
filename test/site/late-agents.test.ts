/**
 * Agents that stall or are killed, on servers whose kernels and services work. These tests need the eBPF programs, so
 * only `npm test -- --kernel` runs them.
 */
import { afterEach, describe, expect, it } from "vitest";
import { buildTcpPacket } from "../../lib/packet/build.js";
import { parseIpv4 } from "../../lib/core/address.js";
import { TCP_ACK, TCP_SYN } from "../../lib/packet/tcp.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { readPacket, type Tuple } from "../../sandbox/endpoints/packets.js";
import type { FlowGenerator } from "../../sandbox/flow-generator.js";
import { BACKEND_PORT, SERVER_PORT } from "../../sandbox/site.js";
import { Call } from "./call.js";
import { DatabaseSite, PORT_CHECK } from "./database-site.js";
import { usesKernel } from "./virtual-site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
const HOSTS = [1, 2, 3];
/** Longer than any wait of a MUX or Manager for a host. */
const AWAY_MS = 15_000;
/** Time in ms after which TCP has had to repeat a segment. */
const LATE_MS = 1_000;

const stalls = {
  name: "stall",
  begin: (site: WholeSite, host: number): void => site.world.pause(`host-${host}`),
  end: async (site: WholeSite, host: number): Promise<void> => site.world.resume(`host-${host}`),
  status: "agent has not run for more than 5 s",
};
const kills = {
  name: "are killed",
  begin: (site: WholeSite, host: number): void => site.killAgent(host),
  end: (site: WholeSite, host: number): Promise<void> => site.restartAgent(host),
  status: "agent is not running",
};

describe.runIf(usesKernel()).each([stalls, kills])("agents that $name", ({ name, begin, end, status }) => {
  let site: WholeSite;
  let dbs: DatabaseSite;
  let stop: () => Promise<void>;
  afterEach(() => stop());

  /** A pool that would drop new connections and reset open ones, if its members counted as down. */
  const pool = (balance: string, members: readonly string[]) =>
    poolObject("web", members, { balance, probe: PORT_CHECK, allDown: "drop", tcpOnDown: "reset" });

  async function start(balance = "hash", members = DIPS): Promise<void> {
    site = await WholeSite.start(
      { name: `late agents ${name}`, hosts: DIPS.map((dip) => [dip]), muxes: 2, managers: 1 },
      pool(balance, members),
      vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)], outbound: { pools: ["web"] } }),
    );
    stop = () => site.stop();
    await site.advance(2_000);
  }

  const short = { flows: 10, opensMax: null, opensPerSecond: 20, lifetimeMs: 500, requestIntervalMs: 200 };
  const inbound = (): FlowGenerator => site.flows({ ...short, destinations: [destination(VIP, 80)] });

  const listedAsOpen = (): readonly object[] =>
    site.agents
      .flatMap(({ dataplane }) => dataplane.findFlows({ state: "open" }, 9, site.nowMs).flows)
      .map(({ tuple, state }) => ({ ...tuple, state }));

  function expectUndisturbed(generator: FlowGenerator): void {
    const { broken, longestStallMs, answers } = generator.statistics();
    expect(broken).toEqual([]);
    expect(longestStallMs).toBeLessThan(LATE_MS);
    expect(answers).toBeGreaterThan(50);
  }

  it("all together delay no connection in either direction, and leave none listed as open", async () => {
    await start();
    const sources = HOSTS.map((host) => site.backend(host));
    const destinations = site.servers.map(({ address }) => destination(address, SERVER_PORT));
    const generators = [
      inbound(),
      site.flows({ flows: 10, destinations: [destination(VIP, 80)], requestIntervalMs: 500 }),
      site.flows({ ...short, direction: "outbound", sources, destinations }),
    ];
    await site.advance(1_000);
    for (const host of HOSTS) begin(site, host);
    await site.advance(AWAY_MS);
    expect(await site.problems()).toContainEqual(expect.stringContaining(`host-1, host-2, host-3: ${status}`));
    for (const host of HOSTS) await end(site, host);
    await site.advance(3_000);
    for (const generator of generators) generator.finish();
    await site.advance(3_000);
    for (const generator of generators) expectUndisturbed(generator);
    expect(listedAsOpen()).toEqual([]);
    expect(await site.problems()).toEqual([]);
  });

  it("delay no outbound connection when they come back without a Manager", async () => {
    await start();
    const destinations = site.servers.map(({ address }) => destination(address, SERVER_PORT));
    const calls = site.flows({ ...short, direction: "outbound", sources: [site.backend(1)], destinations });
    site.world.cut("manager-1", "host-1");
    begin(site, 1);
    await site.advance(2_000);
    await end(site, 1);
    await site.advance(8_000);
    site.world.heal();
    await site.advance(8_000);
    expectUndisturbed(calls);
  });

  it("keep their open connections, and get no new ones while another agent works", async () => {
    await start();
    const lasting = site.flows({ flows: 30, destinations: [destination(VIP, 80)], requestIntervalMs: 500 });
    await site.untilOpen(lasting, 30);
    for (const host of [1, 2]) begin(site, host);
    await site.advance(7_000);
    const later = inbound();
    await site.advance(3_000);
    expect([...later.statistics().spread.keys()]).toEqual([DIPS[2]]);
    for (const host of [1, 2]) await end(site, host);
    await site.advance(5_000);
    expect([...later.statistics().spread.keys()].sort()).toEqual(DIPS);
    for (const generator of [lasting, later]) expectUndisturbed(generator);
  });

  const callAll = (): readonly Call[] => site.clients.map((client) => new Call(site, client, destination(VIP, 80)));

  it.each(["hash", "leastConnections"])(
    "delay no connection that two of three backends refuse, by %s",
    async (balance) => {
      await start(balance);
      for (const host of HOSTS) begin(site, host);
      for (const host of [1, 2]) site.backend(host).unlisten(BACKEND_PORT);
      const during = inbound();
      const lasting = site.flows({ flows: 10, destinations: [destination(VIP, 80)], requestIntervalMs: 500 });
      await site.advance(7_000);
      // The router of a virtual site gives up a silent MUX after a second.
      for (const mux of ["mux-1", "mux-2"]) site.world.pause(mux);
      const calls = callAll();
      await site.advance(600);
      expect(calls.filter(({ text }) => !text.includes(DIPS[2]!))).toEqual([]);
      for (const mux of ["mux-1", "mux-2"]) site.world.resume(mux);
      during.finish();
      for (const host of [1, 2]) site.backend(host).listen(BACKEND_PORT, new IdentityServer());
      for (const host of HOSTS) await end(site, host);
      await site.advance(3_000);
      lasting.finish();
      await site.advance(3_000);
      for (const generator of [during, lasting]) expectUndisturbed(generator);
      expect(listedAsOpen()).toEqual([]);
    },
  );

  it("let clients be refused at once if no backend listens", async () => {
    await start();
    for (const host of HOSTS) begin(site, host);
    await site.advance(2_000);
    for (const host of HOSTS) site.backend(host).unlisten(BACKEND_PORT);
    const calls = callAll();
    await site.advance(100);
    expect(calls.filter((call) => call.end !== "reset")).toEqual([]);
    for (const host of HOSTS) await end(site, host);
  });

  it("refuse no client that uses a port again after its pool has changed", async () => {
    await start("hash", DIPS.slice(2));
    const segments: { readonly tuple: Tuple; readonly flags: number }[] = [];
    site.tap((packet) => {
      const read = readPacket(packet);
      if (read.kind === "tcp") segments.push({ tuple: read.tuple, flags: read.segment.flags });
    });
    callAll();
    await site.advance(1_000);
    const syns = segments.filter(({ tuple, flags }) => flags === TCP_SYN && tuple.destination === VIP);
    await site.apply(pool("hash", DIPS.slice(0, 2)));
    await site.advance(3_000);
    for (const host of HOSTS) begin(site, host);
    await site.advance(2_000);
    site.backend(1).unlisten(BACKEND_PORT);
    segments.length = 0;
    // These SYNs may move a flow, so the process of a MUX forwards them, and a host's kernel cannot return them.
    for (const { tuple } of syns) {
      const ends = { ...tuple, source: parseIpv4(tuple.source)!, destination: parseIpv4(tuple.destination)! };
      await site.inject(buildTcpPacket({ ...ends, flags: TCP_SYN, sequence: 7 }));
    }
    await site.advance(100);
    const answers = segments.flatMap(({ tuple, flags }) => (tuple.source === VIP && flags & TCP_ACK ? flags : []));
    for (const host of HOSTS) await end(site, host);
    expect(new Set(answers)).toEqual(new Set([TCP_SYN | TCP_ACK]));
    expect(answers.length, "the other SYNs have met the closed port").toBeLessThan(syns.length);
  });

  it.each(["drop", "reject"])("refuse no client while the only backend restarts, with allDown %s", async (allDown) => {
    await start("hash", DIPS.slice(0, 1));
    await site.apply(poolObject("web", DIPS.slice(0, 1), { probe: PORT_CHECK, allDown, tcpOnDown: "reset" }));
    begin(site, 1);
    await site.advance(2_000);
    site.backend(1).unlisten(BACKEND_PORT);
    const calls = callAll();
    await site.advance(2_000);
    site.backend(1).listen(BACKEND_PORT, new IdentityServer());
    await site.advance(2_000);
    const ends = calls.map((call) => call.end);
    await end(site, 1);
    await site.advance(8_000);
    expect(ends).toEqual(calls.map(() => "closed"));
    expect(listedAsOpen()).toEqual([]);
  });

  async function startDatabases(): Promise<void> {
    dbs = await DatabaseSite.start(`late agents ${name}`);
    stop = () => dbs.stop();
    await dbs.expose({ singleActive: "available", probe: PORT_CHECK });
    await dbs.site.advance(1_500);
  }

  it("all together leave the active member where it is", async () => {
    await startDatabases();
    for (const host of HOSTS) begin(dbs.site, host);
    await dbs.site.advance(AWAY_MS);
    expect(await dbs.reached()).toEqual(["db1"]);
    for (const host of [3, 2, 1]) await end(dbs.site, host);
    await dbs.site.advance(5_000);
    expect(await dbs.reached()).toEqual(["db1"]);
  });

  it("lose the active member to a host whose agent works", async () => {
    await startDatabases();
    for (const host of [1, 2]) begin(dbs.site, host);
    await dbs.site.advance(AWAY_MS);
    expect(await dbs.reached()).toEqual(["db3"]);
    for (const host of [1, 2]) await end(dbs.site, host);
  });
});
