/**
 * A rule for a port that SNAT has granted, in a whole site on virtual time. A backend has long outbound connections,
 * and one of them uses a port of the range that the rule needs. No connection breaks, no new one uses the range, and
 * the rule is in force 120 s after the last connection on the range has closed. The site is at feature level 1, where a
 * backend has no standing reserve and all ranges rest that long.
 */
import { expect, it } from "vitest";
import { ManagerApi } from "../../sandbox/control/manager-api.js";
import type { TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { line, LineReader, parseAnswer } from "../../sandbox/endpoints/identity-server.js";
import { DEMO_VIP, SERVER_PORT } from "../../sandbox/site.js";
import { OPERATOR_GET, SNAT_LIST } from "../../manager/api/methods.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { VirtualManagers } from "./virtual-managers.js";
import { VirtualSite } from "./virtual-site.js";

const site = new VirtualSite({ hosts: [["10.1.1.1", "10.1.1.2"]], muxes: 2 });
const { plan } = site;
const host = plan.hosts[0]!;
const VIP = DEMO_VIP;

/** A connection to an external server, which answers each request with the address and port it sees. */
interface Conversation {
  readonly handle: TcpHandle;
  /** Port of the VIP in the last answer; 0 before the first one. */
  port: number;
  answers: number;
  ended: string | null;
}

it("a rule waits for the flows on its range, breaks none, and takes effect after the range's quarantine", async () => {
  const world = new VirtualWorld({ seed: testSeed("recall"), logLevel: "info" });
  const managers = new VirtualManagers(world, { count: 3, overrides: { initialFeatureLevel: 1 } });
  const api = new ManagerApi(world.env("client"), managers.apiAddresses);
  const fabric = await site.startFabric(world);
  await managers.startAll();
  const muxes = plan.muxes.map((planned) => site.createMux(world.env(planned.name), planned));
  for (const mux of muxes) await world.run(mux.start());
  const agent = site.createAgent(world.env(host.name), host, {
    failed: (error) => managers.failures.push(error.message),
  });
  await world.run(agent.start());
  await world.runUntil(
    () => muxes.every((mux) => mux.status().membership === "announcing"),
    5_000,
    "both MUXes joined",
  );

  const session = api.newSession();
  const apply = async (rules: readonly number[]): Promise<void> => {
    const objects = [
      { metadata: { name: "web" }, backendPool: { members: [{ dip: host.backends[0]!.dip }] } },
      {
        metadata: { name: "web" },
        vip: {
          address: VIP,
          outbound: { pools: ["web"] },
          rules: rules.map((port) => ({ name: `r${port}`, protocol: 6, port, pool: "web", backendPort: 8_080 })),
        },
      },
    ];
    await world.run(api.apply(session, objects, { deadlineMs: 10_000, hedgeMs: 3_000 }));
  };
  const converse = (): Conversation => {
    const reader = new LineReader();
    const talk = { port: 0, answers: 0, ended: null as string | null };
    const handle = fabric.backends[0]!.connect(
      plan.servers[0]!,
      SERVER_PORT,
      {
        connected: (connection) => connection.send(line("ask 1")),
        received: (_, payload) => {
          for (const text of reader.push(payload) ?? []) {
            talk.port = Number(parseAnswer(text)?.saw.split(":")[1]);
            talk.answers++;
          }
        },
        peerClosed: () => (talk.ended ??= "by the server"),
        ended: (_, how) => (talk.ended ??= how),
      },
      world.nowMs,
    );
    return Object.assign(talk, { handle });
  };
  const askAll = async (all: readonly Conversation[]): Promise<void> => {
    const before = all.map(({ answers }) => answers);
    for (const { handle } of all) handle.send(line("ask again"));
    await world.runUntil(() => all.every(({ answers }, at) => answers > before[at]!), 5_000, "an answer to each");
  };
  const rulesOnMuxes = (port: number): number =>
    muxes.filter((mux) => [...mux.dataplane.tables.items()].some((item) => item.kind === "rule" && item.port === port))
      .length;
  const condition = async (): Promise<{ readonly reason: string; readonly message: string } | null> => {
    const { object } = await managers.call(1, OPERATOR_GET, { ref: { kind: "Vip", tenant: "default", name: "web" } });
    const found = (object?.status?.conditions ?? []).find(({ type }) => type === "RulesInForce");
    return found === undefined ? null : { reason: found.reason ?? "", message: found.message ?? "" };
  };
  const statesOf = async (range: number): Promise<readonly string[]> => {
    const { blocks } = await managers.call(1, SNAT_LIST, { vip: VIP });
    return (blocks ?? []).flatMap(({ block, state }) => {
      const first = block?.range ?? 0;
      const isHere = block?.protocol === 6 && first <= range && range < first + (block.count ?? 0);
      return isHere ? [state ?? ""] : [];
    });
  };

  await apply([]);
  await world.advance(2_000);
  const talks = Array.from({ length: 10 }, converse);
  await world.runUntil(() => talks.every(({ answers }) => answers > 0), 10_000, "all are answered");
  const range = talks[0]!.port >> 3;
  const onRange = talks.filter(({ port }) => port >> 3 === range);
  const wanted = range * 8 + 3;

  await apply([80, wanted]);
  await world.advance(3_000);
  expect(rulesOnMuxes(80)).toBe(muxes.length);
  expect(rulesOnMuxes(wanted), "no MUX has the rule").toBe(0);
  expect(await statesOf(range)).toEqual(["recalled"]);
  expect(await condition()).toMatchObject({
    reason: "PortsLent",
    message: expect.stringMatching(
      new RegExp(
        `rule "r${wanted}" waits for port ${wanted}/tcp: ` +
          `DIP default/.* of host ${host.name} uses SNAT ports .*recalled`,
      ),
    ) as string,
  });

  // Minutes with old and new conversations: none breaks, and no new one uses a port of the range.
  await askAll(talks);
  const late = Array.from({ length: 20 }, converse);
  await world.runUntil(() => late.every(({ answers }) => answers > 0), 10_000, "the late ones are answered");
  expect(late.filter(({ port }) => port >> 3 === range)).toEqual([]);
  await world.advance(300_000);
  await askAll([...talks, ...late]);
  expect([...talks, ...late].filter(({ ended }) => ended !== null)).toEqual([]);
  expect(await statesOf(range), "a silent owner has not released the range").toEqual(["recalled"]);

  for (const { handle } of onRange) handle.close();
  await world.runUntil(() => onRange.every(({ ended }) => ended !== null), 10_000, "they have closed");
  await world.advance(10_000);
  expect(await statesOf(range)).toEqual(["quarantined"]);
  expect(rulesOnMuxes(wanted)).toBe(0);
  await world.advance(125_000);
  expect(rulesOnMuxes(wanted), "in force on every MUX").toBe(muxes.length);
  expect(await condition()).toBeNull();
  expect(await statesOf(range)).toEqual([]);
  await askAll([...talks.filter((talk) => !onRange.includes(talk)), ...late]);

  api.close();
  await world.run(agent.stop());
  for (const mux of muxes) await world.run(mux.stop());
  await managers.stopAll();
  fabric.stop();
  expect(managers.failures).toEqual([]);
  await finishesCleanly(world);
});
