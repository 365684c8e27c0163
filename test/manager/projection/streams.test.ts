/** Streams of agents and MUXes: authorisation of their requests, and the reports that are kept. */
import { describe, expect, test } from "vitest";
import { leavingIncarnation } from "../../../manager/projection/mux-streams.js";
import type { DipId, HostId, IpAddress, LogIndex } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { inMessages } from "../../../manager/api/link/remote-leader.js";
import { EffectLog } from "../../../manager/projection/effect-log.js";
import { ananta } from "../../../proto/gen/wire.js";
import { CALL, FakeStream, bootIdOf, edge, origins } from "../edge.js";
import { apiOf } from "../edge-api.js";

type Scene = ReturnType<typeof edge>;

async function agent(
  { agents, identity, time }: Scene,
  boot: string,
  options: {
    readonly address?: string;
    readonly identity?: string;
    readonly origin?: { session: string; sequence: number };
  } = {},
) {
  const stream = new FakeStream<ananta.v1.ManagerToAgent.$Properties, ananta.v1.AgentToManager.$Properties>(
    ananta.v1.AgentToManager,
  );
  agents.open(stream);
  const origin = options.origin ?? origins(boot)();
  const dips = [{ address: options.address ?? "10.0.0.1", identity: options.identity ?? "" }];
  stream.deliver({ hello: { identity: identity("host-1", boot), dips, origin } });
  await time.advance(1);
  return stream;
}

function mux({ muxes, identity }: Scene, boot: string, held = 0) {
  const stream = new FakeStream<ananta.v1.ManagerToMux.$Properties, ananta.v1.MuxToManager.$Properties>(
    ananta.v1.MuxToManager,
  );
  muxes.open(stream);
  const capacity = { rules: 100, snatRanges: 100 };
  stream.deliver({ hello: { identity: identity("mux-1", boot), address: "192.0.2.1", capacity } });
  stream.deliver({ activate: { clusterEpoch: 1, index: held } });
  return stream;
}

test.each(["agents", "muxes"] as const)(
  "%s whose stream closes does not delay the answer to a flow reset",
  async (kind) => {
    const scene = edge();
    const stream = kind === "agents" ? await agent(scene, "one") : mux(scene, "one");
    const counted = scene[kind].resetFlows({}).then(({ size }) => size);
    expect(stream.take().some((message) => message.flowReset)).toBe(true);
    stream.close();
    expect(await Promise.race([counted, scene.time.advance(0).then(() => "pending")])).toBe(0);
  },
);

describe("the stream of an agent", () => {
  test("ends with STALE_INCARNATION once a later process of the host has registered", async () => {
    const scene = edge();
    const first = await agent(scene, "one");
    await agent(scene, "two");
    scene.agents.advanced();
    expect(first.ended?.code).toBe("STALE_INCARNATION");
  });

  test("whose origin was used for another kind of request ends with INVALID_ARGUMENT", async () => {
    const scene = edge();
    const origin = origins("reused")();
    scene.submit({ origin, command: { kind: "tick" } });
    expect((await agent(scene, "one", { origin })).ended?.code).toBe("INVALID_ARGUMENT");
  });

  test("may request ports only for its own DIPs: others are refused before anything is submitted", async () => {
    const scene = edge();
    const stream = await agent(scene, "one");
    const before = scene.submitted.length;
    const request = {
      origin: { session: bootIdOf("one"), sequence: 2 },
      dipId: 7,
      allocate: { protocol: 6, ports: 8 },
    };
    stream.deliver({ requests: { requests: [request] } });
    await scene.time.advance(1);
    expect(stream.sent.at(-1)?.answers?.answers).toMatchObject([{ sequence: 2, code: "PERMISSION_DENIED" }]);
    expect(scene.submitted).toHaveLength(before);
  });

  test("is asked for sockets if it is the newest: an older one may have nobody at its other end", async () => {
    const scene = edge();
    const [older, newer] = [await agent(scene, "one"), await agent(scene, "one")];
    void scene.agents.socketsOf(1 as HostId, 1 as DipId);
    expect([older, newer].map((stream) => stream.take().filter(({ question }) => question).length)).toEqual([0, 1]);
  });

  test("that ends late removes no acknowledgement of a newer stream of the same host", async () => {
    const scene = edge();
    const [older, newer] = [await agent(scene, "one"), await agent(scene, "one")];
    for (const stream of [older, newer]) {
      stream.deliver({ activate: { clusterEpoch: 1, index: 2 } });
      stream.deliver({ ack: { clusterEpoch: 1, index: 2 } });
    }
    older.close();
    expect(scene.acknowledgements.hosts()).toEqual([[1, 2]]);
    newer.close();
    expect(scene.acknowledgements.hosts()).toEqual([]);
  });
});

describe("the stream of a MUX", () => {
  test("acknowledges no index above the last one sent to it", async () => {
    const scene = edge();
    const stream = mux(scene, "one");
    await scene.time.advance(1);
    stream.deliver({ ack: { clusterEpoch: 1, index: 1_000, renewal: 1 } });
    expect(scene.reports).toEqual(["mux-1/one 1"]);
  });

  test("ends the membership that the MUX names, also at a replica that only knows an earlier one", async () => {
    const scene = edge();
    const stream = mux(scene, "one");
    const join = { origin: origins("join")() };
    stream.deliver({ join });
    await scene.time.advance(1);
    for (const incarnation of [2, 0])
      stream.deliver({ leave: { origin: origins(`leave ${incarnation}`)(), incarnation } });
    await scene.time.advance(1);
    const left = scene.submitted.flatMap(({ command }) => (command.kind === "leave-mux" ? [command.incarnation] : []));
    expect(left).toEqual([2, 1]);
  });

  test("ends the membership of a restored site whose lower 32 bits a MUX of 0.4.0 names", () => {
    const known = 1e12 + 1;
    const named = [known, known + 1].map((one) => leavingIncarnation({ incarnation: one % 2 ** 32 }, known));
    expect(named.map((one) => one === known)).toEqual([true, false]);
  });

  test("says that a MUX was lost when it repeats its join, which would get its stored answer for ever", async () => {
    const scene = edge();
    const stream = mux(scene, "one");
    const join = { origin: origins("join")() };
    stream.deliver({ join });
    await scene.time.advance(1);
    const other = { name: "mux-2", bootId: bootIdOf("two"), address: "192.0.2.2" as IpAddress };
    const capacity = { rules: 100, snatRanges: 100 };
    scene.submit({ origin: null, command: { kind: "join-mux", ...other, capacity } });
    expect(stream.take().filter(({ refused }) => refused)).toEqual([]);
    const { muxId, incarnation } = scene.site.machine.muxes()[0]!;
    scene.submit({ origin: null, command: { kind: "lose-mux", muxId, incarnation } });
    stream.deliver({ join });
    await scene.time.advance(1);
    expect(stream.take().flatMap(({ refused }) => refused?.code ?? [])).toEqual(["FAILED_PRECONDITION"]);
    stream.deliver({ join: { origin: origins("join again")() } });
    await scene.time.advance(1);
    expect(scene.site.machine.muxes()[0]).toMatchObject({ state: "live", incarnation: 2 });
  });

  test("of an earlier process does not overwrite what its successor has reported", () => {
    const scene = edge();
    const [older, newer] = [mux(scene, "one"), mux(scene, "two")];
    newer.deliver({ ack: { clusterEpoch: 1, index: 1, renewal: 1 } });
    older.deliver({ ack: { clusterEpoch: 1, index: 1, renewal: 9 } });
    expect(scene.acknowledgements.muxes().map(({ bootId, renewal }) => [bootId, renewal])).toEqual([
      [bootIdOf("two"), 1],
      [bootIdOf("one"), 9],
    ]);
  });
});

test("effects are also limited by the number of changes: one very large entry removes the older ones", () => {
  const effects = new EffectLog(0 as LogIndex);
  const entry = (index: number, changes: number) =>
    effects.append({
      index: index as LogIndex,
      results: [],
      muxChanges: Array.from({ length: changes }, () => ({ op: "remove" as const, key: "dip/1" })),
      hostChanges: new Map<HostId, never>(),
      ended: [],
    });
  entry(1, 10);
  entry(2, 499_995);
  expect([effects.covers(0 as LogIndex), effects.covers(1 as LogIndex)]).toEqual([false, true]);
});

test("messages between replicas have at most 1,024 items and 1 MiB, in order", () => {
  const sizes = (items: readonly number[]) => [...inMessages(items, (bytes) => bytes)].map((message) => message.length);
  expect(sizes(Array.from({ length: 2_050 }, () => 1))).toEqual([1_024, 1_024, 2]);
  expect(sizes([600_000, 600_000, 400_000, 2_000_000, 1])).toEqual([1, 2, 1, 1]);
});

test("a replica that does not know a new DIP yet reads the newest state before it refuses the call", async () => {
  const scene = edge();
  scene.site.register("host-1", []);
  scene.onReadPoint(() => scene.site.register("host-1", ["10.0.0.1"]));
  const ask = { host: "host-1", incarnation: 1, dip: "10.0.0.1", protocol: 6, ports: 8, origin: origins("c")() };
  await expect(apiOf(scene).snat.allocate(ask, CALL)).rejects.not.toMatchObject({
    code: "PERMISSION_DENIED",
  });
  expect(scene.readPoints).toBe(1);
});

test.each(["stream", "call"])("a replica that lacks the feature level keeps the identities of a %s", async (way) => {
  const scene = edge();
  scene.onReadPoint(() => scene.site.apply({ kind: "raise-level", level: LEVEL_OF.dipIdentity }));
  const request = { dips: [{ address: "10.0.0.1", identity: "pod-a" }], origin: origins("a")() };
  if (way === "stream") await agent(scene, "a", { identity: "pod-a" });
  else await apiOf(scene).snat.register({ ...request, host: "host-1", bootId: bootIdOf("a") }, CALL);
  expect(scene.site.machine.dipAt("default", "10.0.0.1" as IpAddress)?.identity).toBe("pod-a");
});
