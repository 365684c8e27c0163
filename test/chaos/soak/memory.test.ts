/** MUX, Host Agent and Manager keep nothing of things that have come and gone, each with a name that is new. */
import { expect, test } from "vitest";
import type { DipConfig } from "../../../agent/config.js";
import { IdentityServer } from "../../../sandbox/endpoints/identity-server.js";
import { operator } from "../../../lib/client/methods.js";
import { type ApiObject, ObjectClient } from "../../../lib/client/object-client.js";
import type { Port } from "../../../lib/core/brands.js";
import { reachableBytes } from "../../kit/reachable.js";
import { Call } from "../../site/call.js";
import { hostPlan, muxPlan } from "../../site/virtual-site.js";
import { address, destination, poolObject, ruleObject, vipObject, WholeSite } from "../../site/whole-site.js";

const [WARM_UP_VISITS, VISITS] = [10, 40];
/** Less than an entry of a set of numbers. Small tables that have doubled once stay below it. */
const BYTES_PER_VISIT_MAX = 16;
/** Time in ms after which released ports and ended flows are free. */
const REST_MS = 130_000;
const LASTING = "10.1.1.1";

/** Places that remember the past on purpose, up to a bound that this test does not reach. */
const BOUNDED: Readonly<Record<string, string>> = {
  "PeerChannel.#former": "64 MUXes",
  "HostAnswers.#probers": "256 MUXes",
  "PortReserve.#accounts": "1,024 without a DIP",
  "Pipeline.#hostIndexes": "256 removed hosts",
  "DipTable.#byKey": "1,024 unused DIPs",
  "DipTable.#byAddress": "the same",
  "IdTable.#values": "the same",
  "IdTable.#list": "the same",
  "LastGenerations.#last": "4,096 deleted objects",
  "Sessions.#sessions": "ten minutes",
  "Watches.#journal": "8,192 changes",
  "EffectLog.#entries": "deltaEntries",
  "closure.messages": "the same",
  "RaftLog.#entries": "snapshotEveryEntries",
  "LevelStorage.#opened": "the same",
};

/** A tenant, a client, a MUX, a host, backends, a pool and VIPs come, are used, and go. `n`: 1 to 250. */
async function visit(site: WholeSite, n: number): Promise<void> {
  const { world } = site;
  const name = `visit-${n}`;
  const client = new ObjectClient({ env: world.env(name), endpoints: site.apiAddresses, timeoutMs: 10_000 });
  const [muxPlanned, hostPlanned] = [muxPlan(n + 1), hostPlan(n + 1, [`10.2.${n}.1`, `10.2.${n}.2`])];
  const mux = site.createMux(world.env(muxPlanned.name), muxPlanned);
  const agent = site.createAgent(world.env(hostPlanned.name), hostPlanned, {
    failed: ({ message }) => expect.fail(message),
  });
  const lasting: DipConfig = { ...site.plan.hosts[0]!.backends[0]!, address: address(LASTING) };
  const pod: DipConfig = { ...lasting, address: address(`10.3.${n}.1`), nic: null, identity: name, name };
  site.agents[0]!.setDips([lasting, pod]);
  await world.run(Promise.all([mux.start(), agent.start()]));

  const vip = `198.18.0.${n}`;
  const objects: readonly ApiObject[] = [
    vipObject(name, vip, { rules: [ruleObject(`tcp/80 -> ${name}:80`)], outbound: { pools: [`${name}-out`] } }),
    poolObject(name, [LASTING]),
    poolObject(`${name}-out`, [pod.address, ...hostPlanned.backends.map(({ dip }) => dip)], {
      probe: { protocol: "tcp", port: 80 },
    }),
    { metadata: { name, tenant: name }, tenant: {} },
  ];
  await world.run(client.apply(objects));
  const watching = new AbortController();
  await world.run(client.watch({ kind: "Vip", signal: watching.signal }, { event: () => watching.abort() }));
  await world.runUntil(() => site.nextHops(vip) > 0 && agent.status().rangesInForce > 0, 5_000, "route and ports");
  const call = new Call(site, site.clients[n]!, destination(vip, 80));
  await world.runUntil(() => call.end === "closed" && mux.status().membership === "announcing", 5_000, "an answer");

  const kinds = ["Vip", "BackendPool", "BackendPool", "Tenant"] as const;
  await world.run(
    client.delete(
      objects.map(({ metadata }, at) => ({ kind: kinds[at]!, name: metadata!.name!, tenant: metadata!.tenant! })),
    ),
  );
  site.agents[0]!.setDips([lasting]);
  await world.run(Promise.all([mux.stop(), agent.stop()]));
  await world.run(client.change(operator.removeMux, { name: muxPlanned.name }));
  await world.run(client.change(operator.fenceHost, { host: hostPlanned.name, reason: "its visit is over" }));
  await world.run(client.change(operator.removeHost, { name: hostPlanned.name }));
  client.close();
}

test("no process grows with the number of visits", async () => {
  const site = await WholeSite.start(
    {
      name: "memory",
      hosts: [[LASTING]],
      muxes: 1,
      managers: 1,
      clients: 1 + WARM_UP_VISITS + VISITS,
      keepsMuxViews: true,
      muxLayout: { members: 16 }, // former members stay until this table is full
    },
    poolObject("unused", []),
  );
  site.backend(1).listen(80 as Port, new IdentityServer());
  const processes = { mux: site.muxes[0]!, agent: site.agents[0]!, manager: site.managers.manager(1) };
  const bytesAfter = async (first: number, count: number) => {
    for (let n = first; n < first + count; n++) await visit(site, n);
    await site.advance(REST_MS);
    return reachableBytes(Object.values(processes));
  };
  const before = await bytesAfter(1, WARM_UP_VISITS);
  const after = await bytesAfter(1 + WARM_UP_VISITS, VISITS);

  const grown = Object.keys(processes).flatMap((process, at) =>
    [...after[at]!].flatMap(([place, bytes]) => {
      const perVisit = Math.floor((bytes - (before[at]!.get(place) ?? 0)) / VISITS);
      return perVisit < BYTES_PER_VISIT_MAX || place in BOUNDED ? [] : [`${process}: ${place}: ${perVisit} bytes`];
    }),
  );
  expect(
    after.map((places) => places.has("EffectLog.#entries")),
    "each is measured alone",
  ).toEqual([false, false, true]);
  expect(grown).toEqual([]);
  await site.stop();
});
