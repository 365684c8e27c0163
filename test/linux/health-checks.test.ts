/** Health checks of the server itself and of its pods, through the server's firewall, and to floating VIPs. */
import { execFileSync, spawnSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { servedPorts } from "../../agent/health/check-paths.js";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem, HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { healthCheckItem } from "../agent/health/check-kit.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { CONFIG, dipIdOf, DIPS, FAMILIES, items, SERVICE } from "./host-site.js";
import { ip, isRoot, needsRoot } from "./namespace.js";
import { nft, NODE, type Pod, podDipId, podItems, RoutedSite, SERVER } from "./routed-site.js";

const OWN_DIPS = DIPS.filter(({ nic }) => nic === null);
const OWN_IDS = OWN_DIPS.map(({ address }) => dipIdOf(address));
const OWN_ITEMS = items().filter((item) => !("dipId" in item) || OWN_IDS.includes(item.dipId));
const TIMES = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
const CLOSED = 9;
const LAN = ["10.9.0.0/24", "fd00:9::/64"];
const FIXED = ["169.254.100.1", "{ fe80::a9fe:6401, fda9:d7::a9fe:6401 }"];

const entries = (): string[] =>
  execFileSync("ip", ["neigh", "show", "nud", "permanent"], { encoding: "utf8" })
    .split("\n")
    .filter((line) => line.includes("02:00:a9:fe:64:01"))
    .map((line) => line.split(" ")[0]!)
    .sort();

describe.skipIf(!isRoot || spawnSync("nft", ["--version"]).error)(`health probes (${needsRoot}, and nft)`, () => {
  let site: RoutedSite;
  let agent: BareAgent;
  let pods: readonly Pod[];

  /** Starts an agent, and waits until each health check has its state: "up", or a reason. */
  async function expectStates(
    cases: readonly (readonly [Partial<HealthCheckItem>, string])[],
    more: readonly HostItem[] = [],
  ): Promise<void> {
    const checks = cases.map(([fields], at) => healthCheckItem({ ...TIMES, poolId: (at + 1) as PoolId, ...fields }));
    agent = await BareAgent.start({
      config: CONFIG,
      dips: [...OWN_DIPS, ...pods.flatMap(({ dips }) => dips)],
      items: [...OWN_ITEMS, ...pods.flatMap((pod) => podItems(pod)), ...more, ...checks],
      log: silentLog,
    });
    const states = (): string[] => agent.health.states().map(({ healthy, reason }) => (healthy ? "up" : reason));
    await eventually(() => expect(states()).toEqual(cases.map(([, state]) => state)));
  }

  beforeAll(async () => {
    site = new RoutedSite();
    pods = [site.plug("bridge", 2), site.plug("veth", 2)];
    await site.serve(site.host, NODE);
    for (const { network, addresses } of pods) await site.serve(network, addresses);
  });
  afterEach(async () => {
    await site.hangUp();
    agent.kill();
    removeFromInterfaces();
    expect(entries()).toEqual([]);
  });
  afterAll(() => site.close());

  it.each([
    ["the LAN, and drops others", LAN, "drop"],
    ["the LAN, and rejects others", LAN, "reject with icmpx admin-prohibited"],
    ["the fixed sources, and drops others", FIXED, "drop"],
    ["the fixed sources, and resets others", FIXED, "meta l4proto tcp reject with tcp reset"],
  ])("pass a firewall that admits only %s", async (_name, [ipv4, ipv6], action) => {
    const ports = `meta l4proto { tcp, udp } th dport { ${SERVICE}, ${CLOSED} }`;
    const rules = `ip saddr ${ipv4!} accept; ip6 saddr ${ipv6!} accept; ${ports} ${action};`;
    const chains = ["input", "forward"].map(
      (hook) => `chain ${hook} { type filter hook ${hook} priority 0; ${rules} };`,
    );
    nft(`table inet admitting { ${chains.join(" ")} }`);
    onTestFinished(() => void nft("delete table inet admitting"));
    const dipIds = [...OWN_IDS, ...pods.flatMap((pod) => FAMILIES.map((family) => podDipId(pod, family)))];
    await expectStates(
      dipIds.flatMap((dipId) => [
        [{ dipId, expectText: "\n" }, "up"],
        [{ dipId, protocol: "udp", send: "00" }, "up"],
        [{ dipId, port: CLOSED }, "connection refused"],
        [{ dipId, allPorts: true, served: [{ protocol: 17, port: CLOSED }] }, "port 9/udp: port unreachable"],
      ]),
    );
  });

  it.each(FAMILIES)("reach services that bind only their floating VIP: %s", async (family) => {
    const [vip, dipId] = [SERVER.vips[family], dipIdOf(NODE[family])];
    ip("addr", "add", vip, "dev", "lo", "nodad");
    const server = createServer((socket) => socket.on("error", () => undefined)).listen(443, vip);
    await once(server, "listening");
    onTestFinished(() => {
      server.close();
      ip("addr", "del", `${vip}/${family === "ipv4" ? 32 : 128}`, "dev", "lo");
    });
    const endpoint = { kind: "endpoint", vipId: Number(dipId) as VipId, vip, dipId, floating: true } as const;
    const endpoints = ([6, 17] as const).map((protocol) => ({ ...endpoint, protocol, port: 443, dipPort: 443 }));
    const served = servedPorts(endpoints, dipId, 443);
    await expectStates(
      [
        [{ dipId, port: 443 }, "connection refused"],
        [{ dipId, port: 443, served }, "up"],
        [{ dipId, port: 443, served, protocol: "udpPort" }, "port unreachable"],
        [{ dipId, protocol: "udp", send: "00", served }, "up"], // a port for health at the server's own address
      ],
      endpoints,
    );
    expect(await agent.health.checkPort(dipId, 443, served, nodeClock.nowMs())).toBe("open");
  });

  it("come from the server's subnet of the moment, unless a backend has that address", async () => {
    await expectStates([[{ dipId: OWN_IDS[0] as DipId, expectText: "10.9.0.0 " }, "up"]]);
    expect(entries()).toEqual(["10.9.0.0", "fd00:9::a9fe:6401"]);
    ip("neigh", "replace", "10.9.0.0", "lladdr", "02:00:00:00:00:77", "dev", "eth0", "nud", "permanent");
    await eventually(() => expect(agent.io.neighbourSources.has(NODE.ipv4)).toBe(false));
    ip("neigh", "del", "10.9.0.0", "dev", "eth0");
    for (const [prefix, sources] of [
      [16, ["10.9.0.0"]],
      [8, ["10.0.0.0"]],
      [31, []],
    ] as const) {
      ip("-4", "addr", "flush", "dev", "eth0");
      ip("addr", "add", `${NODE.ipv4}/${prefix}`, "dev", "eth0");
      await eventually(() => expect(entries()).toEqual([...sources, "fd00:9::a9fe:6401" as IpAddress]));
    }
    ip("-4", "addr", "flush", "dev", "eth0");
    site.raise("eth0");
  });
});
