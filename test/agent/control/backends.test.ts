// The settings of a running Host Agent change: backends are added and removed, and the Managers are informed.
import { describe, expect, it } from "vitest";
import { agentConfig } from "../../../agent/config.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { PacketFramer } from "../../../lib/dataplane/fabric-frame.js";
import { tcp } from "../../packet/packet-kit.js";
import { CLUSTER_ID } from "../../kit/fake-managers.js";
import { hasReserve, startAgent } from "./agent-world.js";

const dips = (...addresses: readonly string[]) =>
  agentConfig({
    name: "host-1",
    clusterId: CLUSTER_ID,
    managers: ["manager-1:7000"],
    dataFolder: "/data",
    dips: addresses.map((address) => ({ address: address as IpAddress, nic: "host-1:9001" })),
    io: { kind: "fabric", listen: "host-1:4000", router: "router:4000", vmListen: "host-1:5000" },
  }).dips;

describe("the backends of a running Host Agent", () => {
  it("change when its settings do, and those that stay keep their SNAT ports", async () => {
    const setup = await startAgent("machines come and go");
    const { world, cluster, agent } = setup;
    await hasReserve(setup);
    const first = agent.status();
    const lastHello = () => cluster.hellos.at(-1);
    const declares = (count: number) => () => lastHello()?.dips?.length === count;

    agent.setDips(dips("10.1.1.1", "10.1.1.2"));
    await world.runUntil(declares(2), 5_000, "a hello with both machines");
    expect(lastHello()?.identity?.bootId).toBe(first.bootId);

    agent.setDips(dips("10.1.1.1"));
    await world.runUntil(declares(1), 5_000, "a hello with one machine");
    expect(lastHello()?.identity?.bootId).not.toBe(first.bootId);
    await world.runUntil(() => agent.status().incarnation > first.incarnation, 5_000, "the new incarnation");
    expect(agent.status().rangesInForce).toBeGreaterThanOrEqual(first.rangesInForce);
    await world.run(agent.stop());
  });

  it("are declared anew to a replica that is just being connected", async () => {
    const setup = await startAgent("machines change while a stream opens");
    const { world, cluster, agent } = setup;
    await hasReserve(setup);
    for (const addresses of [["10.1.1.1", "10.1.1.2"], ["10.1.1.1"], ["10.1.1.1", "10.1.1.3"]]) {
      const count = cluster.hellos.length;
      agent.setDips(dips(...addresses));
      await world.runUntil(() => cluster.hellos.length > count, 5_000, "a hello"); // its welcome is still on the way
    }
    await world.runUntil(() => agent.status().standbyReplica !== null, 5_000, "both streams");
    const declared = cluster.hellos.slice(-2).map((hello) => hello.dips?.map(({ address }) => address));
    expect(declared).toEqual([
      ["10.1.1.1", "10.1.1.3"],
      ["10.1.1.1", "10.1.1.3"],
    ]);
    await world.run(agent.stop());
  });

  it("are served at another interface at once, also while no Manager answers", async () => {
    const setup = await startAgent("a machine's new interface");
    const { world, replicas, agent } = setup;
    await hasReserve(setup);
    for (const { address } of replicas) world.cut("host-1", address.split(":")[0]!);
    const env = world.env("host-1");
    agent.setDips(dips("10.1.1.1").map((dip) => ({ ...dip, nic: "host-1:9002" })));
    const backend = await world.run(env.datagrams.bind("host-1:9002"));
    backend.send(new PacketFramer().frame(tcp("10.1.1.1:5000", "192.0.2.99:80", "S")), "host-1:5000");
    await world.advance(100);
    expect(agent.status().unknownNic).toBe(0);
    await world.run(agent.stop());
  });
});
