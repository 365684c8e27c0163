/** One configured address may stand for all replicas, which come and go. */
import { expect, test } from "vitest";
import { DualStream } from "../../lib/control/dual-stream.js";
import { bidi, type Method } from "../../lib/runtime/env.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";

const codec = { encode: () => Uint8Array.of(1), decode: () => 1 };
const method: Method<number, number> = { path: "/test.Replica/Follow", kind: "bidi", request: codec, response: codec };
const ignore = (): void => undefined;

async function following(...lists: readonly (readonly string[])[]) {
  const world = new VirtualWorld({ seed: testSeed("alias") });
  const welcome = bidi(method, (stream) => stream.listen({ message: () => void stream.send(1), closed: ignore }));
  const serve = (name: string) => world.run(world.env(name).network.serve(`${name}:1`, [welcome]));
  await serve("all");
  const streams = new DualStream({
    ...world.env("agent"),
    method,
    addresses: ["all:1"],
    timings: { silenceMs: 600_000, openMs: 1_000, retryMinMs: 100, retryMaxMs: 1_000 },
    user: {
      hello: () => 1,
      isWelcome: () => true,
      message: ignore,
      activated: ignore,
      deactivated: ignore,
      writable: ignore,
    },
  });
  streams.start();
  for (const list of lists) streams.setAddresses(list);
  const inUse = () => world.advance(30_000).then(() => [streams.active?.address, streams.standby?.address]);
  return { serve, inUse };
}

test.each([[["a:1"]], [["a:1", "b:1", "c:1"]]])("it is used when all of %j have gone", async (list) => {
  expect(await (await following(list)).inUse()).toEqual(["all:1", undefined]);
});

test("it is left when a listed replica answers again", async () => {
  const { serve, inUse } = await following(["a:1", "b:1"]);
  await inUse();
  await serve("a");
  expect(await inUse()).toEqual(["a:1", undefined]);
});

test("the address of a replica that was removed is not used again", async () => {
  expect(await (await following(["all:1", "a:1"], ["a:1"])).inUse()).toEqual([undefined, undefined]);
});
