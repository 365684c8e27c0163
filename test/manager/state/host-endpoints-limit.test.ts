/** The tables of a host have room for a fixed number of endpoints. Here it is six, on a host with four backends. */
import { beforeEach, expect, test } from "vitest";
import type { HostId, LogIndex, Port } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import { HOST_LAYOUT } from "../../../lib/dataplane/layouts.js";
import { checkHostEndpoints, HOST_ENDPOINTS_MAX } from "../../../manager/state/apply/host-endpoints.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import type { Command } from "../../../manager/state/commands/commands.js";
import { testSeed } from "../../kit/virtual-world.js";
import { pool, Site, vip } from "./fixture.js";
import { ruleSpec } from "./specs.js";

const BACKENDS = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"];

let site: Site;
beforeEach(() => {
  site = new Site();
  site.bootstrap();
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", BACKENDS);
  site.register("host-2", ["10.0.1.1"]);
});

/** Number of endpoints for which the request is refused; 0: it is not. */
const refusedWith = (...objects: readonly ApplyObject[]): number => refusedBeyond(6, objects);

function refusedBeyond(most: number, objects: readonly ApplyObject[]): number {
  const context = { state: site.machine.inspect(), index: site.index as LogIndex, nowMs: 0, wallMs: 0 };
  const refusal = checkHostEndpoints(context, objects, most);
  return Number(/host host-1 would have (\d+) endpoints/.exec(refusal?.message ?? "")?.[1] ?? 0);
}

const web = (...rules: readonly string[]): ApplyObject => vip("web", "198.51.100.1", { rules });
const HTTP = "tcp/80 -> web";
const HTTPS = "tcp/443 -> web";
const QUIC = "udp/443 -> web";

test("rules, members and inbound NAT count, on each host for itself", () => {
  const two = pool("web", BACKENDS.slice(0, 2));
  expect(refusedWith(two, web(HTTP, HTTPS, QUIC))).toBe(0);
  expect(refusedWith(two, web(HTTP, HTTPS, QUIC, "udp/53 -> web"))).toBe(8);
  site.configure(two, web(HTTP, HTTPS, QUIC));
  expect(refusedWith(web(HTTP, HTTPS, QUIC, "udp/53 -> web"))).toBe(8);
  expect(refusedWith(pool("web", BACKENDS.slice(0, 3)))).toBe(9);
  expect(refusedWith(pool("web", [...BACKENDS.slice(0, 2), "10.0.1.1", "10.0.9.9"]))).toBe(0);
  const inboundNat = [
    { name: "ssh", protocol: "tcp", ports: "50000-50009", pool: "web", backendPort: 22 as Port },
  ] as const;
  expect(refusedWith(vip("nat", "198.51.100.2", { spec: { inboundNat } }))).toBe(8);
  const all = ruleSpec({ name: "all", protocol: "all", port: 0 as Port, pool: "web", backendPort: 0 as Port });
  expect(refusedWith(vip("all", "198.51.100.2", { spec: { rules: [all] } })), "one for TCP, one for UDP").toBe(10);
});

test("backends that move between pools count once, and those that drain in both", () => {
  site.configure(pool("web", BACKENDS.slice(0, 3)), web(HTTP, HTTPS), pool("other", []));
  const both = [pool("other", BACKENDS.slice(0, 3)), web(HTTP, "tcp/443 -> other")];
  expect(refusedWith(pool("web", []), ...both)).toBe(0);
  expect(refusedWith(pool("web", [], { spec: { drainTimeoutSeconds: 60 } }), ...both)).toBe(0);
  const moved = [pool("other", BACKENDS.slice(0, 3)), web(HTTP, HTTPS, "tcp/25 -> other")];
  expect(refusedWith(pool("web", []), ...moved)).toBe(0);
  expect(refusedWith(pool("web", [], { spec: { drainTimeoutSeconds: 60 } }), ...moved)).toBe(9);
});

test("a backend that drains counts for rules only, and can return to its pool", () => {
  const drained = { spec: { drainTimeoutSeconds: 60 } };
  const inboundNat = [
    { name: "ssh", protocol: "tcp", ports: "50000-50009", pool: "web", backendPort: 22 as Port },
  ] as const;
  const three = pool("web", BACKENDS.slice(0, 3), drained);
  site.configure(three, web(HTTP, HTTPS));
  const two = pool("web", BACKENDS.slice(0, 2), drained);
  site.configure(two);
  site.activate();
  expect(refusedWith(two, web(HTTP, HTTPS, QUIC)), "it gets those of new rules").toBe(9);
  expect(refusedWith(three)).toBe(0);
  site.configure(vip("web", "198.51.100.1", { spec: { inboundNat }, rules: [HTTP] }));
  expect(refusedWith(pool("web", [BACKENDS[0]!, BACKENDS[3]!], drained))).toBe(0);
});

test("a refusal names the number of endpoints that the host would have, whatever the change is", () => {
  const random = createRandom(testSeed("host endpoints"));
  const some = <Item>(items: readonly Item[]): readonly Item[] => items.filter(() => random.below(2) === 0);
  const somePool = (): string => (random.below(2) === 0 ? "web" : "other");
  const endpoints = (): number => site.machine.inspect().projection.endpoints.ofHost(1 as HostId);
  site.configure(pool("web", []), pool("other", []));
  for (let change = 0; change < 50; change++) {
    const objects = some([
      ...["web", "other"].map((name) =>
        pool(name, some(BACKENDS), { spec: { drainTimeoutSeconds: 60 * random.below(2) } }),
      ),
      ...[1, 2].map((at) => {
        const ssh = {
          name: "ssh",
          protocol: "tcp",
          ports: "50000-50009",
          pool: somePool(),
          backendPort: 22 as Port,
        } as const;
        const rules = some([80, 81, 82]).map((port) => `tcp/${port} -> ${somePool()}`);
        return vip(`vip-${at}`, `198.51.100.${at}`, { rules, spec: { inboundNat: some([ssh]) } });
      }),
    ]);
    if (objects.length === 0) continue;
    const before = endpoints();
    const named = refusedBeyond(0, objects);
    site.configure(...objects);
    if (named === 0) expect(endpoints()).toBeLessThanOrEqual(before);
    else expect(endpoints()).toBe(named);
  }
});

// An older leader has stored them, or two changes came at the same moment.
test("objects of a host with too many endpoints can be changed, but get no more of them", () => {
  site.configure(pool("web", BACKENDS), web(HTTP, HTTPS, QUIC));
  expect(refusedWith(pool("web", BACKENDS, { labels: { app: "shop" } }))).toBe(0);
  expect(refusedWith(web(HTTP, HTTPS, "udp/53 -> web"))).toBe(0);
  expect(refusedWith(web(HTTP, HTTPS))).toBe(0);
  expect(refusedWith(web(HTTP, HTTPS, QUIC, "udp/53 -> web"))).toBe(16);
});

test("a request that was executed is not checked again", () => {
  const backends = Array.from({ length: 655 }, (_, at) => `10.1.${at >> 8}.${at & 255}`);
  site.register("host-3", backends);
  const rules = Array.from({ length: 201 }, (_, at) => `tcp/${1 + at} -> web`);
  const command: Command = {
    kind: "apply-objects",
    objects: [pool("web", backends, { maxMembers: 655, expectedGeneration: 3 }), web(...rules)],
  };
  const [origin, next] = [1, 2].map((sequence) => ({ session: "5".repeat(32), sequence }));
  expect(site.machine.checkHosts({ origin: origin!, command })?.message).toContain("generation 3 was expected");
  site.refused(command, origin);
  expect(site.machine.checkHosts({ origin: origin!, command })).toBeNull();
  expect(site.machine.checkHosts({ origin: next!, command })).not.toBeNull();
});

test("the limit is the size of the agents' tables", () => {
  expect(HOST_ENDPOINTS_MAX).toBe(HOST_LAYOUT.endpoints);
});
