/**
 * Compares the endpoints of hosts with a naive computation from the stored objects, after each entry of random logs.
 * The product stores most endpoints once for all members of a pool; here each one is created for itself.
 */
import { expect, test } from "vitest";
import type { HostId, LogIndex, Port } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { createRandom } from "../../../lib/core/random.js";
import { type HostEndpointItem, type HostItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import type { DipRecord } from "../../../manager/state/dip-table.js";
import { createStateMachine } from "../../../manager/state/index.js";
import type { State } from "../../../manager/state/state.js";
import { testSeed } from "../../kit/virtual-world.js";
import { pool as poolOf, rule as ruleOf, smallSite, vip as vipOf } from "./fixture.js";
import { LogGenerator } from "./log-generator.js";

const ENTRIES = 100;
const PROTOCOLS = { tcp: [6], udp: [17], tcp_udp: [6, 17], all: [6, 17] } as const;

type Endpoint = Pick<HostEndpointItem, "vip" | "dipPort" | "ended">;

const versions = <Spec>({ spec, active }: { readonly spec: Spec; readonly active: Spec | null }): readonly Spec[] =>
  active === null ? [spec] : [active, spec];

/** Endpoints of a DIP by key. The first one with a key counts. */
function endpointsOf({ objects, drains }: State, { dipId, address, tenant }: DipRecord): Map<string, Endpoint> {
  const found = new Map<string, Endpoint>();
  for (const pool of objects.allPools()) {
    if (pool.ref.tenant !== tenant) continue;
    const members = versions(pool).flatMap(({ members }) => members.filter(({ dip }) => dip === address));
    const drain = drains.get(pool.poolId, dipId);
    const ports = members.map(({ port }) => port);
    if (drain !== null && drain.leftPort !== null) ports.push(drain.leftPort);
    const isOver = drain?.isOver === true && members.every(({ weight }) => weight === 0);
    for (const vip of objects.allVips()) {
      if (vip.ref.tenant !== tenant) continue;
      const add = (port: number, protocol: number, endpoint: Endpoint): void => {
        const key = `endpoint/${vip.vipId}/${protocol}/${port}/${dipId}`;
        if (!found.has(key)) found.set(key, endpoint);
      };
      for (const { address: ofVip, rules, inboundNat } of versions(vip)) {
        for (const port of ports)
          for (const rule of rules.filter((one) => one.pool === pool.ref.name))
            for (const protocol of PROTOCOLS[rule.protocol])
              add(rule.port, protocol, {
                vip: ofVip,
                dipPort: rule.protocol === "all" ? 0 : rule.floatingIp ? rule.port : port || rule.backendPort,
                ...(isOver ? { ended: true } : {}),
              });
        if (members.length === 0) continue;
        for (const nat of inboundNat.filter((one) => one.pool === pool.ref.name))
          for (const { port, rule, dip } of vip.natPorts)
            if (rule === nat.name && dip === address)
              add(port, PROTOCOLS[nat.protocol][0], { vip: ofVip, dipPort: nat.backendPort });
      }
    }
  }
  return found;
}

const isEndpoint = (item: HostItem): item is HostEndpointItem => item.kind === "endpoint";

const plain = (items: Iterable<HostItem>): ReadonlyMap<string, Endpoint> =>
  new Map(
    [...items].filter(isEndpoint).map((item) => {
      const { vip, dipPort, ended } = item;
      return [hostItemKey(item), { vip, dipPort, ...(ended === undefined ? {} : { ended }) }];
    }),
  );

const seen = { endpoints: 0, ended: 0, ownPorts: 0, counted: 0 };

test.each([1, 2, testSeed("host endpoints")])("hosts have the endpoints of their DIPs, seed %i", (seed) => {
  const random = createRandom(seed);
  const machine = createStateMachine();
  const generator = new LogGenerator(random, machine, null);
  const received = new Map<HostId, Map<string, HostItem>>();
  for (let at = 1; at <= ENTRIES; at++) {
    const index = at as LogIndex;
    for (const [host, changes] of machine.apply(generator.batch(), index).hostChanges) {
      const view = received.get(host) ?? new Map<string, HostItem>();
      received.set(host, view);
      for (const change of changes)
        if (change.op === "upsert") view.set(hostItemKey(change.item), change.item);
        else view.delete(change.key);
    }
    const state = machine.inspect();
    for (const { hostId, dips } of machine.hosts()) {
      const records = dips.map((dip) => state.dips.must(dip)).filter(({ locator }) => locator !== null);
      const expected = new Map(records.flatMap((dip) => [...endpointsOf(state, dip)]));
      expect(plain(machine.hostItems(hostId)), `view of host ${hostId} at entry ${at}`).toEqual(expected);
      expect(plain(received.get(hostId)?.values() ?? []), `changes for host ${hostId}`).toEqual(expected);
      if (state.objects.pendingObjects().length === 0) {
        expect(state.projection.endpoints.ofHost(hostId), `count of host ${hostId} at entry ${at}`).toBe(expected.size);
        seen.counted += expected.size;
      }
      for (const { dipPort, ended } of expected.values()) {
        seen.endpoints++;
        if (ended === true) seen.ended++;
        if (dipPort === 9_000) seen.ownPorts++;
      }
    }
    if (random.below(20) === 0) machine.restore([...machine.snapshot()], index);
  }
});

test("the logs have endpoints of drained members, and of members with a port of their own", () => {
  expect(seen.ended).toBeGreaterThan(0);
  expect(seen.counted).toBeGreaterThan(0);
  expect(seen.ownPorts).toBeGreaterThan(0);
  expect(seen.endpoints).toBeGreaterThan(seen.ownPorts + seen.ended);
});

test.each([
  { what: "grows", before: ["100-199 web"], after: ["100-299 web"], meanwhile: [100, 200] },
  { what: "joins another", before: ["100-199 web", "200-299 web"], after: ["100-399 web"], meanwhile: [100, 200, 300] },
  { what: "splits", before: ["100-199 web"], after: ["100-149 web", "150-199 web"], meanwhile: [100] },
  { what: "moves to another pool", before: ["100-199 more"], after: ["150-249 web"], meanwhile: [100, 200] },
])("a range $what: until that is activated, hosts get only its new ports", ({ before, after, meanwhile }) => {
  const site = smallSite();
  site.ok("none", { kind: "raise-level", level: LEVEL_OF.portRanges });
  const vipWith = (ranges: readonly string[]) => {
    const rules = ranges.map((text) => {
      const [port = "", endPort, pool = ""] = text.split(/[- ]/);
      return { ...ruleOf(`udp/${port} -> ${pool}`), endPort: Number(endPort) as Port };
    });
    return vipOf("sip", "198.51.100.2", { spec: { rules } });
  };
  const firstPorts = (): readonly number[] =>
    site
      .hostKeys("host-1", "endpoint")
      .flatMap((key) => /\/17\/(\d+)\/1$/.exec(key)?.[1] ?? [])
      .map(Number);
  site.configure(poolOf("more", ["10.0.0.1"]), vipWith(before));
  site.ok("objects-applied", { kind: "apply-objects", objects: [vipWith(after)] });
  expect(firstPorts()).toEqual(meanwhile);
  site.activate();
  expect(firstPorts()).toEqual(after.map((text) => Number.parseInt(text, 10)));
});
