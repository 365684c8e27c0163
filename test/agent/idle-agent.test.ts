/** An idle agent wakes up less often, but not while there is work. */
import { expect, test, vi } from "vitest";
import { type Agent, createAgent } from "../../agent/agent.js";
import { agentConfig } from "../../agent/config.js";
import type { PacketTap } from "../../agent/dataplane/mirrors/mirrors.js";
import type { PacketIo } from "../../agent/io/packet-io.js";
import type { DipId, IpAddress, LogIndex } from "../../lib/core/brands.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { read, tcp } from "../packet/packet-kit.js";
import { dipItem, SMALL_LAYOUT } from "./dataplane/agent-kit.js";
import { healthCheckItem } from "./health/check-kit.js";

const config = agentConfig({
  name: "host-1",
  clusterId: "site",
  managers: ["manager-1:7000"],
  dataFolder: "/data",
  dips: [{ address: "10.0.0.1" as IpAddress, nic: "host-1:9001" }],
  io: { kind: "fabric", listen: "host-1:4000", router: "router:4000", vmListen: "host-1:5000" },
});

/** Starts an agent, and waits until it is idle. */
async function idleAgent(world: VirtualWorld, io: Partial<PacketIo>): Promise<Agent> {
  const agent = createAgent(world.env("host-1"), config, {
    io: {
      kernel: null,
      cutsSegments: false,
      start: () => Promise.resolve(),
      connect: () => undefined,
      setDips: () => undefined,
      send: () => undefined,
      stop: () => undefined,
      counters: { badFrames: 0, unknownNic: 0, lost: {} },
      ...io,
    },
    layout: SMALL_LAYOUT,
    failed: (error) => expect.unreachable(`${error}`),
  });
  await world.run(agent.start());
  await world.advance(5_000);
  return agent;
}

test("a mirror session copies at its full rate while the kernel forwards all packets", async () => {
  const world = new VirtualWorld({ seed: testSeed("mirror ticks") });
  const { clock } = world.env("host-1");
  const packet = tcp("198.51.100.7:40000", "10.0.0.1:80", "A");
  const tap: PacketTap = { receive: (batch) => (batch.append(packet, 1), 1), takeLost: () => 0 };
  /** Times in ms at which copies have left. */
  const sentMs = new Set<number>();
  const agent = await idleAgent(world, {
    tap: (dipIds) => new Map(dipIds.map((dipId) => [dipId, tap])),
    send: () => sentMs.add(clock.nowMs()),
  });
  const mirror = {
    kind: "mirror",
    dipId: 1 as DipId,
    target: 2 as DipId,
    targetAddress: "10.0.0.2" as IpAddress,
    targetLocator: "10.0.0.2" as IpAddress,
    until: "9999-01-01T00:00:00Z",
    vni: 1,
    packetBytes: 100,
    packetsPerSecond: 1_000,
  } as const;
  agent.dataplane.tables.apply({ kind: "snapshot", items: [dipItem(1), mirror] }, 1 as LogIndex);
  await world.advance(500);
  const before = agent.status().mirrors.packets;
  sentMs.clear();
  await world.advance(10_000);
  const copied = agent.status().mirrors.packets - before;
  expect(copied).toBeGreaterThanOrEqual(9_980);
  expect(copied).toBeLessThanOrEqual(10_020);
  expect(sentMs.size, "every 20 ms, so that bursts stay small").toBeGreaterThanOrEqual(499);
  await world.run(agent.stop());
});

// After a change, an agent looks for pinned flows, a part of its NAT entries per tick. MUXes wait a second for them.
test("a change of the tables is handled at the usual pace", async () => {
  const world = new VirtualWorld({ seed: testSeed("idle tables") });
  let ticks = 0;
  const agent = await idleAgent(world, {
    catchUp: () => {
      ticks++;
    },
  });
  const ticksIn = async (ms: number): Promise<number> => {
    ticks = 0;
    await world.advance(ms);
    return ticks;
  };
  expect(await ticksIn(1_000)).toBeLessThanOrEqual(10);
  agent.dataplane.tables.apply({ kind: "snapshot", items: [dipItem(1)] }, 1 as LogIndex);
  expect(await ticksIn(1_000)).toBeGreaterThanOrEqual(49);
  await world.advance(1_000);
  expect(await ticksIn(1_000)).toBeLessThanOrEqual(10);
  await world.run(agent.stop());
});

test.each([true, false])("an agent that stops with mayRestart: %s says farewell accordingly", async (mayRestart) => {
  const world = new VirtualWorld({ seed: testSeed("farewell") });
  const agent = await idleAgent(world, {});
  const farewell = vi.spyOn(agent.dataplane, "farewell");
  await world.run(agent.stop({ mayRestart }));
  expect(farewell.mock.calls.map(([, out]) => out !== null)).toEqual([mayRestart]);
});

test("an agent that stops resets the health checks under way", async () => {
  const world = new VirtualWorld({ seed: testSeed("checks at a stop") });
  const sent: string[] = [];
  const agent = await idleAgent(world, {
    send(batch) {
      for (let index = 0; index < batch.count; index++) sent.push(read(batch.packet(index)).flags);
    },
  });
  agent.dataplane.tables.apply({ kind: "snapshot", items: [dipItem(1), healthCheckItem()] }, 1 as LogIndex);
  await world.advance(500);
  await world.run(agent.stop());
  expect(sent).toEqual(["S", "R"]);
});
