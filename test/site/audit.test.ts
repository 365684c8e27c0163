/** The history of changes in a cluster: who made them, at every replica, and after replicas were replaced. */
import { afterEach, describe, expect, test } from "vitest";
import { parseIdentity } from "../../lib/core/identity.js";
import * as methods from "../../manager/api/methods.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Method } from "../../lib/runtime/env.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { replicaName, VirtualManagers } from "./virtual-managers.js";
import { poolObject, vipObject } from "./whole-site.js";

let managers: VirtualManagers;
afterEach(async () => {
  await managers.stopAll();
  expect(managers.failures).toEqual([]);
});

async function start(name: string, hasTls = false): Promise<void> {
  const raft = { snapshotEveryEntries: 100, trailingEntries: 20 };
  managers = new VirtualManagers(new VirtualWorld({ seed: testSeed(name) }), {
    count: 3,
    overrides: { raft, initialFeatureLevel: 1 },
  });
  for (const id of hasTls ? [1, 2, 3] : [])
    managers.world.env(replicaName(id), { identity: parseIdentity(`spiffe://site/manager/${id}`)! });
  await managers.startAll();
}

let sequence = 0;
const origin = () => ({ session: "a0d17".padEnd(32, "0"), sequence: ++sequence });

/** Calls any replica as "operator/anna" and so on; null: in plain text. */
function as<Request, Response>(
  path: string | null,
  method: Method<Request, Response>,
  request: Request,
): Promise<Response> {
  const { world } = managers;
  const name = path === null ? "plain" : path.replaceAll("/", "-");
  const identity = path === null ? null : parseIdentity(`spiffe://site/${path}`);
  const channel = world
    .env(name, identity === null ? {} : { identity })
    .network.connect(`${replicaName(1 + (sequence % 3))}:7400`);
  return world.run(channel.call(method, request, { deadlineMs: 5_000 }).finally(() => channel.close()));
}

const text = ({ actor, action, tenant, kind, name, generation, reason }: ananta.v1.Change.$Properties): string =>
  `${actor || "?"} ${action ?? ""} ${kind ?? ""} ${tenant ? `${tenant}/` : ""}${name ?? ""} ${generation ?? 0} ${reason ?? ""}`.trim();

async function told(replica: number, request: ananta.v1.HistoryRequest.$Properties = {}): Promise<readonly string[]> {
  const { changes } = await managers.call(replica, methods.OPERATOR_HISTORY, request);
  return (changes ?? []).map(text);
}

async function raiseLevel(to: number): Promise<void> {
  for (let featureLevel = 2; featureLevel <= to; featureLevel++)
    await as("operator/olga", methods.CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel });
}

describe("the history of changes", () => {
  test("names who made each change, from feature level 3 on", async () => {
    await start("audit");
    await as("operator/anna", methods.OPERATOR_APPLY, { origin: origin(), objects: [poolObject("web", ["10.0.0.1"])] });
    await raiseLevel(3);
    const change = {
      origin: origin(),
      objects: [poolObject("web", ["10.0.0.2"]), vipObject("web", "203.0.113.1", {})],
    };
    await as("operator/anna", methods.OPERATOR_APPLY, change);
    await as("operator/bert", methods.OPERATOR_APPLY, change); // a repetition with the same origin
    await as("operator/bert", methods.OPERATOR_APPLY, { ...change, origin: origin() }); // nothing to change
    const shop = [poolObject("web", [], {}, "shop")];
    await as("tenant/shop/carl", methods.OPERATOR_APPLY, { origin: origin(), objects: shop });
    const withdrawal = { origin: origin(), tenant: "default", name: "web", reason: "attack", forSeconds: 60 };
    await as(null, methods.OPERATOR_WITHDRAW_VIP, withdrawal);
    await as("operator/bert", methods.OPERATOR_RESET_FLOWS, { dip: "10.0.0.2" });
    await as("operator/bert", methods.CLUSTER_TRANSFER_LEADERSHIP, { nodeId: ((managers.leader() ?? 0) % 3) + 1 });
    const refs = [{ kind: "Vip", tenant: "default", name: "web" }];
    await as("operator/anna", methods.OPERATOR_DELETE, { origin: origin(), refs });
    const expected = [
      "operator/anna deleted Vip default/web 1",
      `operator/bert made leader Replica ${managers.leader() ?? 0} 0`,
      "operator/bert ended flows Dip default/10.0.0.2 0",
      "plain withdrawn Vip default/web 0 attack",
      "tenant/shop/carl created BackendPool shop/web 1",
      "operator/anna created Vip default/web 1",
      "operator/anna configured BackendPool default/web 2",
      "operator/olga raised Cluster feature-level-3 0",
      "? raised Cluster feature-level-2 0",
      "? created BackendPool default/web 1",
    ];
    for (const replica of [1, 2, 3]) expect(await told(replica), `replica ${replica}`).toEqual(expected);
    expect(await told(1, { kind: "Vip", name: "web" })).toHaveLength(3);
    expect(await told(1, { actor: "tenant/shop/carl" })).toHaveLength(1);
    expect((await as("tenant/shop/carl", methods.OPERATOR_HISTORY, {})).changes?.map(text)).toEqual([expected[4]]);
  });

  test("has the removal of a leader that removes itself, which answers at once", async () => {
    await start("audit of a leader that leaves");
    await raiseLevel(3);
    const leader = managers.leader() ?? 0;
    const startMs = managers.world.nowMs;
    await managers.call(leader, methods.CLUSTER_REMOVE_REPLICA, { nodeId: leader });
    expect(managers.world.nowMs - startMs).toBeLessThan(500);
    await managers.world.runUntil(() => ![null, leader].includes(managers.leader()), 5_000, "another leader");
    expect((await told(managers.leader() ?? 0))[0]).toBe(`client told to leave Replica ${leader} 0`);
  });

  test("is complete at a new replica, although it got a snapshot instead of the entries", async () => {
    await start("audit of a new replica");
    for (let pool = 0; pool < 300; pool++)
      await as(null, methods.OPERATOR_APPLY, { origin: origin(), objects: [poolObject(`p${pool}`, [])] });
    const own = await managers.startJoining(4);
    await managers.call(1, methods.CLUSTER_ADD_REPLICA, own);
    const read = (page: string) => managers.call(4, methods.OPERATOR_HISTORY, { stale: true, limit: 100, page });
    await managers.world.runUntil(() => managers.manager(4).state.appliedIndex > 300, 10_000, "the state at replica 4");
    expect((await read("")).gaps, "entries that it has not seen").toHaveLength(1);
    await managers.world.advance(20_000);
    const changes: ananta.v1.Change.$Properties[] = [];
    for (let page = "", isLast = false; !isLast; isLast = page === "") {
      const answer = await read(page);
      expect(answer.gaps).toEqual([]);
      changes.push(...(answer.changes ?? []));
      page = answer.nextPage ?? "";
    }
    expect(changes.map(({ name }) => name)).toEqual(Array.from({ length: 300 }, (_, at) => `p${299 - at}`));
  });
});

/** Number of records whose text has the words. */
const countOf = async (words: string, replica = 1): Promise<number> =>
  (await told(replica)).filter((line) => line.includes(words)).length;

const VIP = "203.0.113.1";

async function startWithVip(name: string, hasTls = false): Promise<void> {
  sequence = 0;
  await start(name, hasTls);
  await raiseLevel(3);
  await as("operator/olga", methods.OPERATOR_APPLY, { origin: origin(), objects: [vipObject("web", VIP, {})] });
  await managers.world.advance(2_000);
}

describe.each(["operator/anna", null])("an action of %s is recorded once", (who) => {
  /** Boot ids are no secret: the status has them. */
  const bootIds = (): string[] =>
    managers
      .manager(1)
      .state.replicas()
      .map(({ bootId }) => bootId);
  test.each([
    ["nothing", false, () => ["", "", ""]],
    ["that a replica with its boot id has passed it on", true, bootIds],
    ["that it has a ticket", true, () => bootIds().map((bootId, at) => `${at + 1}/${bootId}`)],
  ])("when the request says %s", async (_, isClaimed, claims) => {
    await startWithVip("passed on", who !== null);
    // Each replica gets one of the requests.
    for (const passedOnBy of claims()) {
      await as(who, methods.OPERATOR_RESET_FLOWS, { vip: VIP, onlyHere: isClaimed, passedOnBy });
      await as(who, methods.CLUSTER_TRANSFER_LEADERSHIP, { passedOn: isClaimed, passedOnBy });
      await managers.world.advance(2_000);
      sequence++;
    }
    expect([await countOf("ended flows"), await countOf("made leader")]).toEqual([3, 3]);
  });
});

describe("an action is recorded although its caller", () => {
  const follower = (): number => ((managers.leader() ?? 0) % 3) + 1;
  const channelTo = (id: number) => managers.world.env("plain").network.connect(`${replicaName(id)}:7400`);

  test("uses the method with which replicas ask each other about captures", async () => {
    await startWithVip("captures of replicas");
    for (const question of [{ start: { name: "look" } }, { read: { name: "look" } }, { stop: "look" }, { list: true }])
      await as(null, methods.replicas.askCaptures, { question, passedOnBy: "1/guessed" });
    expect(await told(1, { kind: "Capture" })).toEqual(
      ["stopped", "read", "captured"].map((action) => `plain ${action} Capture look 0`),
    );
  });

  test("sets a deadline that ends before the leader answers", async () => {
    await startWithVip("short deadline");
    const [before, nodeId] = [managers.leader(), follower()];
    const channel = channelTo(nodeId);
    const asked = channel.call(methods.CLUSTER_TRANSFER_LEADERSHIP, { nodeId }, { deadlineMs: 202 });
    await expect(managers.world.run(asked.finally(() => channel.close()))).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    await managers.world.advance(3_000);
    expect(managers.leader()).not.toBe(before);
    expect(await countOf(`plain perhaps made leader Replica ${nodeId}`)).toBe(1);
  });

  test("asks the follower that it removes", async () => {
    await startWithVip("follower leaves");
    const nodeId = follower();
    await managers.call(nodeId, methods.CLUSTER_REMOVE_REPLICA, { nodeId });
    expect(await told(managers.leader() ?? 0, { kind: "Replica" })).toEqual([`client removed Replica ${nodeId} 0`]);
  });

  test("sends more actions at once than the leader queues", async () => {
    await startWithVip("burst of actions");
    const channel = channelTo(managers.leader() ?? 0);
    const reset = () => channel.call(methods.OPERATOR_RESET_FLOWS, { vip: VIP, onlyHere: true }, { deadlineMs: 5_000 });
    await managers.world.run(Promise.all(Array.from({ length: 400 }, reset)).finally(() => channel.close()));
    expect(await countOf("ended flows")).toBe(400);
  });
});
