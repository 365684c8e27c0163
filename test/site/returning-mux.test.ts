/**
 * A client uses its port again while the MUX of its earlier connection is away. That MUX then returns, with an entry
 * that may lead to the earlier connection's backend.
 */
import { afterEach, describe, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { readPacket } from "../../sandbox/endpoints/packets.js";
import type { RouterPort } from "../../sandbox/router-model.js";
import { Client, echo } from "./port-client.js";
import { usesKernel } from "./virtual-site.js";
import { address, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = address("203.0.113.10");
const DIPS = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
const HOSTS = ["host-1", "host-2", "host-3"];
const ECHO_PORT = 7 as Port;
const FIRST_PORT = 1_024;
const CLIENTS_EACH = 24;

const ENDS: Readonly<Record<string, (client: Client) => void>> = {
  "closed by the client": (client) => client.close(),
  "closed by the backend": (client) => client.send("close"),
  "reset by the backend": (client) => client.send("reset"),
};

/** `first`: the members that serve the earlier connections. */
const POOLS = [
  { pool: "least connections", spec: { balance: "leastConnections" }, first: DIPS, isAgentless: false },
  { pool: "least connections and no agents", spec: { balance: "leastConnections" }, first: DIPS, isAgentless: true },
  { pool: "a default pool that grows", spec: {}, first: DIPS.slice(0, 1), isAgentless: false },
  {
    pool: "a growing pool without redispatch",
    spec: { redispatch: false },
    first: DIPS.slice(0, 1),
    isAgentless: false,
  },
];
type Pool = (typeof POOLS)[number];

let site: WholeSite;
let clients: readonly Client[];
/** How each client's earlier connection has ended. */
const ends = Object.keys(ENDS).flatMap((end) => Array<string>(CLIENTS_EACH).fill(end));
/** True while messages of hosts do not reach the MUXes. */
let losesReports = false;
afterEach(() => {
  for (const name of ["mux-2", ...HOSTS]) site.world.resume(name);
  return site.stop();
});

function firewall(packet: Uint8Array, { kind }: RouterPort): boolean {
  if (kind === "mux") return losesReports && /A[A-Z]F1/.test(Buffer.from(packet).toString("latin1"));
  const read = kind === "host" ? null : readPacket(packet.slice());
  if (read?.kind !== "tcp" || read.tuple.source !== VIP) return false;
  clients[read.tuple.destinationPort - FIRST_PORT]!.receive(read.segment);
  return true;
}

/** Stalls one MUX, and waits until the router sends all packets to the other. `before` runs while both work. */
async function leaveOut(mux: number, before?: () => Promise<void>): Promise<void> {
  site.world.resume(`mux-${3 - mux}`);
  while (site.nextHops(VIP) < 2) await site.advance(100);
  await before?.();
  site.world.pause(`mux-${mux}`);
  while (site.nextHops(VIP) > 1) await site.advance(100);
}

/** Leaves each client with a connection that has begun at the second MUX, and the first MUX as the only one. */
async function reusePorts({ spec, first, isAgentless }: Pool, pauseMs: number, isReported: boolean): Promise<void> {
  const poolOf = (dips: readonly string[]) =>
    poolObject("web", [], { ...spec, members: dips.map((dip) => ({ dip, agentless: isAgentless })) });
  const shape = isAgentless ? { hosts: [[], [], []], agentless: DIPS } : { hosts: DIPS.map((dip) => [dip]) };
  losesReports = !isReported;
  site = await WholeSite.start(
    { name: expect.getState().currentTestName ?? "", ...shape, muxes: 2, managers: 1, firewall },
    poolOf(first),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${ECHO_PORT}`)] }),
  );
  const inject = await site.injector();
  clients = ends.map((_, at) => new Client(site, inject, FIRST_PORT + at));
  for (const [at, dip] of DIPS.entries())
    (isAgentless ? site.agentless(dip) : site.backend(at + 1)).listen(ECHO_PORT, echo);
  await site.advance(3_000);

  await leaveOut(2);
  for (const client of clients) client.connect(VIP);
  await site.advance(100);
  for (const [at, end] of ends.entries()) ENDS[end]!(clients[at]!);
  await site.advance(100);
  await leaveOut(1, () => site.apply(poolOf(DIPS)));
  await site.advance(pauseMs);
  for (const client of clients.toReversed()) {
    client.connect(VIP);
    site.add(client);
    await site.advance(2);
  }
  await site.advance(1_500);
  await leaveOut(2);
}

/** Returns what the clients have heard instead of `text`. */
const failures = (text: string): readonly string[] =>
  ends.flatMap((end, at) => (clients[at]!.heard === text ? [] : [`${end}: "${clients[at]!.heard}"`]));

const stallAgents = (): void => HOSTS.forEach((name) => site.world.pause(name));

const CASES = POOLS.flatMap((pool) => [0, 10_000].map((pauseMs) => ({ ...pool, pauseMs })));

describe.each(CASES)("with $pool, a connection that begins $pauseMs ms after its port's MUX has left", (chosen) => {
  const { pauseMs } = chosen;

  it.runIf(chosen.first === DIPS)("has no pause when that MUX returns", async () => {
    await reusePorts(chosen, pauseMs, true);
    if (usesKernel()) stallAgents();
    for (const client of clients) client.send("one");
    await site.advance(100);
    expect(failures("one")).toEqual([]);
  });

  it.each(usesKernel() ? [0, 1_200, 4_000] : [0])(
    "is found by second chance if the reports are lost, and the agents stall for %i ms",
    async (stallMs) => {
      await reusePorts(chosen, pauseMs, false);
      stallAgents();
      await site.advance(stallMs / 2);
      for (const client of clients) client.send("one");
      await site.advance(stallMs / 2);
      for (const name of HOSTS) site.world.resume(name);
      await site.advance(25_000);
      expect(failures("one")).toEqual([]);
    },
  );
});
