/** Types of `ananta/client`. The compiler checks these programs; they are not run. */
import { expectTypeOf, test } from "vitest";
import { type ApiObject, type ObjectClient, operator } from "../../lib/client/index.js";

test("a program reads responses without defaults", () => {
  async function read(client: ObjectClient) {
    const { response } = await client.read(operator.findFlows, {});
    const pool = await client.get({ kind: "BackendPool", name: "web" });
    return {
      hosts: response.flows.map(({ host }) => host),
      health: pool?.status ? pool.status.members.map(({ health }) => health) : [],
    };
  }
  expectTypeOf(read).returns.resolves.toEqualTypeOf<{ hosts: string[]; health: string[] }>();
});

test("a program edits a returned object with partial messages, and applies it", () => {
  async function edit(client: ObjectClient) {
    const ref = { kind: "BackendPool", name: "web" } as const;
    const pools = [
      await client.get(ref),
      (await client.read(operator.get, { ref })).response.object,
      ...(await client.list(ref.kind)),
      ...(await client.readPages(operator.list, { kind: ref.kind })).pages.flatMap(({ objects }) => objects),
    ].flatMap((pool) => pool ?? []);
    await client.watch(
      { kind: ref.kind, signal: AbortSignal.abort() },
      { event: ({ object }) => object?.backendPool?.members?.push({ dip: "10.1.0.3" }) },
    );
    for (const pool of pools) {
      pool.backendPool = { members: [{ dip: "10.1.0.4" }] };
      pool.backendPool.members?.push({ dip: "10.1.0.5" });
      delete pool.metadata?.generation;
    }
    return pools;
  }
  expectTypeOf(edit).returns.resolves.toExtend<readonly ApiObject[]>();
});
