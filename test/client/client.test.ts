/** The client library against three replicas on virtual time. */
import { afterEach, describe, expect, test } from "vitest";
import { type ClientOptions, noAnswer } from "../../lib/client/client.js";
import { checkEndpoints } from "../../lib/client/endpoints.js";
import { cluster, operator } from "../../lib/client/methods.js";
import { ObjectClient } from "../../lib/client/object-client.js";
import { AnantaError } from "../../lib/core/errors.js";
import { CliSite, type Mischief } from "../cli/cli-site.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";

const pool = (name: string) => ({ metadata: { name }, backendPool: { members: [{ dip: "10.1.0.4" }] } });
const silent: Mischief = () => new Promise(() => undefined);

let client: ObjectClient | null = null;
afterEach(() => client?.close());

async function scene(salt: string, options: Partial<ClientOptions> = {}) {
  const site = await CliSite.start(salt, { managers: 3, hosts: [] });
  const endpoints = site.endpoints.split(",");
  const opened = new ObjectClient({ env: site.world.env("desk"), endpoints, timeoutMs: 4_000, ...options });
  client = opened;
  /** Names of the replicas that answered changes, in order. */
  const asked = () => site.callsOf(operator.apply).flatMap(({ replica, answers }) => answers.map(() => replica));
  return { site, world: site.world, client: opened, asked };
}

describe("a client", () => {
  test("writes, reads, lists and deletes objects", async () => {
    const { world, client } = await scene("objects");
    const { outcomes, inForce } = await world.run(client.apply([pool("one"), pool("two")]));
    expect(outcomes.map(({ name, change }) => `${name} ${change}`)).toEqual(["one created", "two created"]);
    expect(inForce).toBe(true);
    expect((await world.run(client.list("BackendPool"))).map(({ metadata }) => metadata?.name)).toEqual(["one", "two"]);
    await world.run(client.delete([{ kind: "BackendPool", name: "one" }]));
    expect(await world.run(client.get({ kind: "BackendPool", name: "one" }))).toBeNull();
    expect(await world.run(client.get({ kind: "BackendPool", name: "two" }))).toMatchObject(pool("two"));
    client.close();
    await finishesCleanly(world, ["desk"]);
  });

  test("sends changes to the leader once it is known, and finds a new leader", async () => {
    const { site, world, client, asked } = await scene("leader", { followLeader: true });
    if (site.leader !== 3) await site.whole.managers.call(site.leader, cluster.transferLeadership, { nodeId: 3 });
    await world.runUntil(() => site.leader === 3, 1_000);
    await world.run(client.apply([pool("first")]));
    await world.run(client.apply([pool("second")]));
    expect(asked()).toEqual([1, 3]);
    site.whole.managers.kill(3);
    await world.runUntil(() => site.whole.managers.leader() !== null, 5_000);
    await world.run(client.apply([pool("third")]));
    await world.run(client.apply([pool("fourth")]));
    await world.run(client.apply([pool("fifth")]));
    expect(asked().at(-1)).toBe(site.leader);
  });

  test("uses the response of a slow replica while the next one does not respond", async () => {
    const { site, world, client, asked } = await scene("slow");
    const { clock } = world.env("timer");
    site.mischief.set(1, () => new Promise((resolve) => void clock.setTimer(3_000, resolve)));
    site.mischief.set(2, silent);
    site.mischief.set(3, silent);
    expect((await world.run(client.apply([pool("one")]))).outcomes).toHaveLength(1);
    expect(asked()).toEqual([1]);
  });

  test("waits for busy replicas when it asks all of them, but not for one that is silent alone", async () => {
    const { site, world, client } = await scene("survey");
    const { clock } = world.env("timer");
    const answering = async () => (await world.run(client.survey())).map(({ answer }) => answer !== null);
    for (const [node, ms] of [3_000, 3_200, 3_500].entries())
      site.mischief.set(node + 1, () => new Promise((resolve) => void clock.setTimer(ms, resolve)));
    expect(await answering()).toEqual([true, true, true]);
    site.mischief.clear();
    site.mischief.set(3, silent);
    const startMs = world.nowMs;
    expect(await answering()).toEqual([true, true, false]);
    expect(world.nowMs - startMs).toBeLessThan(2_100);
  });

  test("names each replica once when none answers", () => {
    const failed = (endpoint: string, message: string) =>
      ({ endpoint, answer: null, error: new AnantaError("DEADLINE_EXCEEDED", message) }) as const;
    const surveys = [failed("manager-1:1", "no answer from manager-1:1 within 5 s"), failed("manager-2:1", "too busy")];
    expect(noAnswer(surveys).message).toBe(
      "no replica answers; no answer from manager-1:1 within 5 s; manager-2:1: too busy",
    );
  });

  test("distinguishes changes that may have been executed from those that were not", async () => {
    const { site, world, client } = await scene("unknown");
    site.everywhere(silent);
    const lost = await world.run(client.apply([pool("one")]).catch(AnantaError.from));
    expect(lost).toMatchObject({ code: "DEADLINE_EXCEEDED", outcomeUnknown: true });
    site.mischief.clear();
    const refused = await world.run(client.delete([{ kind: "Vip", name: "no" }]).catch(AnantaError.from));
    expect(refused).toMatchObject({ code: "NOT_FOUND", outcomeUnknown: false });
  });

  test("fails at once when nothing listens, or waits for replicas to start", async () => {
    const endpoints = ["manager-1:1", "manager-1:2"];
    const { world, client } = await scene("nobody", { endpoints });
    const startMs = world.nowMs;
    await expect(world.run(client.list("Vip"))).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(world.nowMs - startMs).toBeLessThan(500);
    const env = world.env("patient");
    const patient = new ObjectClient({ env, endpoints, timeoutMs: 4_000, waitForReady: true });
    await expect(world.run(patient.list("Vip"))).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(world.nowMs - startMs).toBeGreaterThan(3_900);
    patient.close();
  });

  test("begins a new session after a long pause and when many changes are under way", async () => {
    const { site, world, client } = await scene("sessions");
    const sessions = (): number =>
      new Set(site.callsOf(operator.apply).map(({ request }) => request.origin?.session)).size;
    await world.run(client.apply([pool("one")]));
    await world.run(client.apply([pool("two")]));
    expect(sessions()).toBe(1);
    world.jumpClock("desk", { monotonicMs: 301_000, wallMs: 301_000 });
    await world.run(client.apply([pool("three")]));
    expect(sessions()).toBe(2);
    await world.run(Promise.all(Array.from({ length: 40 }, (_, at) => client.apply([pool(`pool-${at}`)]))));
    expect(sessions()).toBe(3);
  });

  test("ends open calls with CANCELLED when it is closed", async () => {
    const { site, world, client } = await scene("closed");
    site.mischief.set(1, silent);
    const call = client.read(operator.list, { kind: "Vip" }).catch(AnantaError.from);
    await world.advance(100);
    client.close();
    expect(await world.run(call)).toMatchObject({ code: "CANCELLED" });
    await finishesCleanly(world, ["desk"]);
  });
});

test("an endpoint is host:port", () => {
  expect(checkEndpoints(["a:1", "b:2", "a:1"])).toEqual(["a:1", "b:2"]);
  expect(() => checkEndpoints([])).toThrow("no endpoint is given");
  expect(() => checkEndpoints(["a:1", "nowhere"])).toThrow('"nowhere" is not host:port');
  expect(checkEndpoints(["[fd00::1]:7400"])).toEqual(["[fd00::1]:7400"]);
  expect(() => checkEndpoints(["fd00::1:7400"]), "the port would belong to the address").toThrow("is not host:port");
  expect(() => checkEndpoints(["http://127.0.0.1:7401"])).toThrow('"http://127.0.0.1:7401" is not host:port');
});
