/** Packets of the built-in network find their backends. */
import { expect, test } from "vitest";
import { HostFabricIo } from "../../../agent/io/host-fabric-io.js";
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { testSeed, VirtualWorld } from "../../kit/virtual-world.js";

test("backends that exchange their ids, as after a restore, get the packets of their new ones", async () => {
  const world = new VirtualWorld({ seed: testSeed("fabric io") });
  const { clock, datagrams } = world.env("host");
  const io = new HostFabricIo(clock, datagrams, {
    kind: "fabric",
    listen: "host:1",
    router: "host:2",
    vmListen: "host:3",
  });
  await world.run(io.start(() => undefined));
  const nics = ["host:4", "host:5"];
  const reached: string[] = [];
  for (const nic of nics) (await world.run(datagrams.bind(nic))).listen(() => reached.push(nic));
  const address = "10.0.0.1" as IpAddress;
  const connect = (...ids: readonly number[]): void =>
    nics.forEach((nic, at) => io.connect({ tenant: "default", address, locator: address, nic }, ids[at] as DipId));
  connect(1, 2);
  connect(2, 1);

  for (const dipId of [1, 2]) {
    const batch = new PacketBatch({ packets: 1 });
    batch.append(new Uint8Array(20), dipId);
    io.send(batch);
    await world.advance(10);
  }
  expect(reached).toEqual(["host:5", "host:4"]);
  io.stop();
});
