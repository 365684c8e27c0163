// A Host Agent restarts with open flows: some continue, some end at once, and some wait for a Manager.
import { describe, expect, it } from "vitest";
import type { DipId, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { decodeFrame, PacketFramer } from "../../../lib/dataplane/fabric-frame.js";
import { encapsulate, read, tcp } from "../../packet/packet-kit.js";
import type { VirtualWorld } from "../../kit/virtual-world.js";
import { hasReserve, makeAgent, startAgent, type AgentWorld } from "./agent-world.js";
import { VIP } from "./agent-cluster.js";

const DIP = "10.1.1.1";
const CLIENT = "198.51.100.7:40000";
const REMOTE = "192.0.2.99:443";
const KEY = Uint8Array.from({ length: 16 }, (_, i) => i);

/** The backends' network interfaces and the router's port are outside of the agent, and survive it. */
async function outside(world: VirtualWorld) {
  const router = await world.run(world.env("router").datagrams.bind("router:4000"));
  const backend = await world.run(world.env("vm").datagrams.bind("host-1:9001"));
  const packets = (socket: typeof router): string[] => {
    const flows: string[] = [];
    socket.listen((bytes) => {
      const frame = decodeFrame(bytes);
      if (frame?.kind !== "packet") return;
      const { flow, flags } = read(frame.packet);
      flows.push(`${flow} ${flags}`);
    });
    return flows;
  };
  const frame = (packet: Uint8Array): Uint8Array => new PacketFramer().frame(packet);
  return {
    atRouter: packets(router),
    atBackend: packets(backend),
    fromMux: (packet: Uint8Array) => router.send(frame(encapsulate(packet, "10.255.0.1", DIP)), "host-1:4000"),
    fromBackend: (packet: Uint8Array) => backend.send(frame(packet), "host-1:5000"),
  };
}

/** A host whose VIP:80 leads to port 8080 of the backend, with this stored on disk. */
async function servingHost(title: string): Promise<{ setup: AgentWorld; lines: Awaited<ReturnType<typeof outside>> }> {
  const setup = await startAgent(title);
  const { world, cluster, agent } = setup;
  const lines = await outside(world);
  await hasReserve(setup);
  const item = { kind: "endpoint", vipId: 1 as VipId, vip: VIP, protocol: 6, port: 80 } as const;
  const host = cluster.hosts.get("host-1")!;
  cluster.commit(host, { op: "upsert", item: { ...item, dipId: 1 as DipId, dipPort: 8_080 } });
  await world.runUntil(() => agent.dataplane.telemetry.gauges().entries["endpoints"] === 1, 5_000, "the rule in force");
  await world.advance(1_500);
  return { setup, lines };
}

describe("a Host Agent that restarts while no Manager can be reached", () => {
  it("continues connections of its last second to VIPs, accepts new ones, and resets those by SNAT", async () => {
    const { setup, lines } = await servingHost("restart without managers");
    const { world, replicas } = setup;
    const { atRouter, atBackend, fromMux, fromBackend } = lines;
    fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
    fromBackend(tcp(`${DIP}:5000`, REMOTE, "S"));
    await world.advance(50);
    expect(atBackend.splice(0)).toEqual([`${CLIENT} > ${DIP}:8080 S`]);
    expect(atRouter.splice(0)).toHaveLength(1);

    for (const replica of replicas) await world.run(replica.stop());
    const again = makeAgent(world.restart("host-1"), "host-1");
    await world.run(again.agent.start());
    fromBackend(tcp(`${DIP}:8080`, CLIENT, "PA")); // packet of a connection that was open before the restart
    fromMux(tcp(CLIENT, `${VIP}:80`, "A"));
    fromMux(tcp("198.51.100.8:40000", `${VIP}:80`, "S"));
    await world.advance(50);
    expect(atRouter.splice(0)).toEqual([`${VIP}:80 > ${CLIENT} PA`]);
    expect(atBackend.splice(0).sort()).toEqual([`${CLIENT} > ${DIP}:8080 A`, `198.51.100.8:40000 > ${DIP}:8080 S`]);

    fromBackend(tcp(`${DIP}:5000`, REMOTE, "A")); // the new agent does not know whose port this was
    await world.advance(50);
    expect(atBackend).toEqual([`${REMOTE} > ${DIP}:5000 R`]);
    expect(atRouter).toEqual([]);
    expect(again.agent.status()).toMatchObject({ inForce: { index: 0 }, rangesInForce: 0 });
    await world.run(again.agent.stop());
  });

  it.each(["killed", "stopped in order"])(
    "continues connections that the rules alone would not find, when it was %s",
    async (end) => {
      const { setup, lines } = await servingHost(`restart, flows, ${end}`);
      const { world, cluster, agent, replicas } = setup;
      const { atRouter, atBackend, fromMux, fromBackend } = lines;
      fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
      fromBackend(tcp(`${DIP}:5000`, REMOTE, "S"));
      await world.advance(50);
      const port = atRouter.splice(0)[0]!.split(" ")[0]!;
      fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA"));
      fromMux(tcp(REMOTE, port, "SA"));
      await world.advance(50);
      fromMux(tcp(CLIENT, `${VIP}:80`, "A"));
      fromBackend(tcp(`${DIP}:5000`, REMOTE, "A"));
      cluster.commit(cluster.hosts.get("host-1")!, { op: "remove", key: "endpoint/1/6/80/1" }); // another pool
      await world.advance(end === "killed" ? 2_500 : 1_100); // the rules are on disk after 1 s
      for (const replica of replicas) await world.run(replica.stop());
      if (end === "killed") world.crash("host-1", { disk: "process" });
      else await world.run(agent.stop());
      const again = makeAgent(world.restart("host-1", { disk: "process" }), "host-1");
      await world.run(again.agent.start());
      atRouter.splice(0);
      atBackend.splice(0);
      fromBackend(tcp(`${DIP}:8080`, CLIENT, "PA"));
      fromBackend(tcp(`${DIP}:5000`, REMOTE, "PA"));
      fromMux(tcp(REMOTE, port, "A"));
      await world.advance(50);
      expect(atRouter.sort()).toEqual([`${VIP}:80 > ${CLIENT} PA`, `${port} > ${REMOTE} PA`].sort());
      expect(atBackend).toEqual([`${REMOTE} > ${DIP}:5000 A`]);
      await world.run(again.agent.stop());
    },
  );

  it("writes its flows again after a disk error, and reports the error once", async () => {
    const { setup, lines } = await servingHost("restart, disk error");
    const { world } = setup;
    lines.fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
    lines.fromBackend(tcp(`${DIP}:8080`, CLIENT, "SA"));
    await world.advance(50);
    world.disk("host-1").failNextWrite(3);
    lines.fromMux(tcp(CLIENT, `${VIP}:80`, "A"));
    await world.advance(6_000);
    expect(world.log.find(/^flows cannot be written/)).toHaveLength(1);
    const again = makeAgent(world.restart("host-1", { disk: "process" }), "host-1");
    await world.run(again.agent.start());
    await world.advance(50);
    expect(again.agent.dataplane.telemetry.gauges().flows).toBe(1);
    await world.run(again.agent.stop());
  });

  it("uses the Managers' view as soon as there is one: a rule that was deleted meanwhile is gone", async () => {
    const { setup, lines } = await servingHost("restart, rules changed");
    const { world, cluster } = setup;
    world.crash("host-1");
    cluster.commit(cluster.hosts.get("host-1")!, { op: "remove", key: "endpoint/1/6/80/1" });
    const again = makeAgent(world.restart("host-1"), "host-1");
    await world.run(again.agent.start());
    expect(again.agent.dataplane.telemetry.gauges().entries["endpoints"]).toBe(1);
    await world.runUntil(() => again.agent.status().inForce.index > 0, 5_000, "a view");
    expect(again.agent.dataplane.telemetry.gauges().entries["endpoints"]).toBe(0);
    lines.fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
    await world.advance(50);
    expect(lines.atBackend).toEqual([]);
    expect(again.agent.status().resyncs).toBe(0);
    await world.run(again.agent.stop());
  });

  it.each([
    ["stores no key on disk if no rule needs signed messages", {}, {}, undefined],
    ["has its key again if a rule dispatches connections", { dispatch: { redispatch: true } }, {}, KEY],
    ["has its key again if a rule has sticky clients", { distribution: "clientIp", affinitySeconds: 600 }, {}, KEY],
    ["has its key again if a backend may send first", {}, { sendFirst: true }, KEY],
  ] as const)("%s", async (title, fields, ofEndpoint, keptKey) => {
    const { setup } = await servingHost(title);
    const { world, cluster, agent } = setup;
    const dip = [...agent.dataplane.tables.items()].find((item) => item.kind === "dip")!;
    const rule = { kind: "rule", poolId: 1 as PoolId, vipId: 1 as VipId, vip: VIP, port: 80, ...fields } as const;
    const endpoint = [...agent.dataplane.tables.items()].find((item) => item.kind === "endpoint")!;
    for (const item of [rule, { ...endpoint, protocol: 17, ...ofEndpoint } as const, { ...dip, fastpathKey: KEY }])
      cluster.commit(cluster.hosts.get("host-1")!, { op: "upsert", item });
    const key = (items: Iterable<HostItem>): Uint8Array | undefined =>
      [...items].find((item) => item.kind === "dip")?.fastpathKey;
    await world.runUntil(() => key(agent.dataplane.tables.items()) !== undefined, 5_000, "the key in force");
    await world.advance(1_500);
    world.crash("host-1");
    const again = makeAgent(world.restart("host-1"), "host-1");
    await world.run(again.agent.start());
    expect(again.agent.dataplane.telemetry.gauges().entries["dips"]).toBe(1);
    expect(key(again.agent.dataplane.tables.items())).toEqual(keptKey);
    await world.run(again.agent.stop());
  });

  it("ignores stored rules of removed backends, and of another cluster", async () => {
    const { setup } = await servingHost("restart, other dips");
    const { world } = setup;
    const again = makeAgent(world.restart("host-1"), "host-1", { dip: "10.1.1.9" });
    let isRestarted = false;
    again.agent.dataplane.restarted = () => (isRestarted = true);
    await world.run(again.agent.start());
    expect(isRestarted, "the data plane still knows that there were flows").toBe(true);
    expect(again.agent.dataplane.telemetry.gauges().entries).toMatchObject({ dips: 0, endpoints: 0 });
    await world.run(again.agent.stop());
  });
});
