/**
 * A server carries backends without an agent, on real interfaces and with real sockets (`host-site.ts`).
 *
 *     outside 10.9.0.1 --- eth0  server  eth1 --- router 10.8.0.1 --- MTU 1300 --- far 10.7.0.1
 *     (client, MUX, and a backend)                (a backend, too)                 (a backend)
 */
import { createHash, randomBytes } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect } from "node:net";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { until } from "../kit/until.js";
import { BareAgent, type BareAgentOptions } from "./bare-agent.js";
import { Call, CONFIG, DIPS, FAMILIES, type Family, HostSite, items, PLACES, SERVICE } from "./host-site.js";
import { ip, isRoot, needsRoot, Network } from "./namespace.js";

const SERVER = PLACES[2]!.dips;
const ECHO_PORT = 7;
const pair = (ipv4: string, ipv6: string) => ({ ipv4: ipv4 as IpAddress, ipv6: ipv6 as IpAddress });
const SECOND_NIC = pair("10.8.0.2", "fd00:8::2");
const FURTHER = pair("10.8.0.3", "fd00:8::3");
const backend = (number: number, dips: typeof SERVER, sees: typeof SERVER) => ({
  number,
  dips,
  sees,
  vips: pair(`203.0.113.${number}`, `2001:db8:113::${number}`),
});
const BACKENDS = {
  "at the uplink": backend(11, pair("10.9.0.1", "fd00:9::1"), SERVER),
  "at another NIC": backend(12, pair("10.8.0.1", "fd00:8::1"), SECOND_NIC),
  "behind a router": backend(13, pair("10.7.0.1", "fd00:7::1"), SECOND_NIC),
};
const NEAR = BACKENDS["at another NIC"];
const FAR = BACKENDS["behind a router"];

const CARRIED: readonly HostItem[] = Object.values(BACKENDS).flatMap(({ number, dips, vips }) =>
  FAMILIES.flatMap((family, at): HostItem[] => {
    const dipId = (2 * number + at) as DipId;
    const to = { vipId: Number(dipId) as VipId, vip: vips[family], dipId, fastpath: false } as const;
    const times = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
    return [
      {
        kind: "dip",
        dipId,
        memberId: (100 + dipId) as DipId,
        address: dips[family],
        locator: SERVER[family],
        tenant: "default",
      },
      { kind: "endpoint", ...to, protocol: 6, port: 80, dipPort: SERVICE },
      { kind: "endpoint", ...to, protocol: 17, port: 80, dipPort: SERVICE },
      { kind: "endpoint", ...to, protocol: 17, port: ECHO_PORT, dipPort: ECHO_PORT },
      { kind: "endpoint", ...to, protocol: 17, port: 9, dipPort: 9 },
      { kind: "probe", poolId: 1 as PoolId, dipId, protocol: "tcp", port: SERVICE, ...times },
    ];
  }),
);

const sysctl = (name: string, value: string): void => writeFileSync(`/proc/sys/net/${name}`, value);

describe.skipIf(!isRoot)(`a carrier (${needsRoot})`, () => {
  let site: HostSite;
  let router: Network;
  let far: Network;
  let agent: BareAgent;
  const closing: (() => void)[] = [];

  async function start(options: Partial<BareAgentOptions> = {}): Promise<void> {
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: [...items(), ...CARRIED], ...options });
  }

  async function udpSocket(where: Network, family: Family, port = 0) {
    const { socket, ready } = await where.open(() => {
      const made = createSocket({ type: family === "ipv4" ? "udp4" : "udp6", ipv6Only: family === "ipv6" });
      return { socket: made, ready: once(made.bind(port), "listening") };
    });
    await ready;
    closing.push(() => socket.close());
    return socket;
  }

  function raise(name: string, ...addresses: readonly string[]): void {
    sysctl(`ipv6/conf/${name}/accept_dad`, "0");
    for (const address of addresses) ip("addr", "add", `${address}/${address.includes(":") ? 64 : 24}`, "dev", name);
    ip("link", "set", name, "up");
  }

  beforeAll(async () => {
    site = new HostSite();
    [router, far] = [Network.create(), Network.create()];
    sysctl("ipv4/ip_forward", "0");
    sysctl("ipv6/conf/all/forwarding", "0");
    ip("link", "add", "eth1", "type", "veth", "peer", "name", "to-server");
    ip("link", "add", "to-far", "mtu", "1300", "type", "veth", "peer", "name", "to-router");
    for (const name of ["to-server", "to-far"]) router.take(name);
    far.take("to-router");
    raise("eth1", ...Object.values(SECOND_NIC));
    router.run(() => {
      sysctl("ipv4/ip_forward", "1");
      sysctl("ipv6/conf/all/forwarding", "1");
      raise("to-server", ...Object.values(NEAR.dips));
      raise("to-far", "10.7.0.254", "fd00:7::fe");
    });
    far.run(() => {
      raise("to-router", ...Object.values(FAR.dips));
      // Its SYN-ACK promises more than the link carries, so that the router must say so.
      for (const via of ["10.7.0.254", "fd00:7::fe"])
        ip("route", "add", "default", "via", via, "mtu", "1300", "advmss", "1440");
    });
    ip("route", "add", "10.7.0.0/24", "via", NEAR.dips.ipv4);
    ip("route", "add", "fd00:7::/64", "via", NEAR.dips.ipv6);
    for (const [at, { dips, vips }] of Object.values(BACKENDS).entries()) {
      await site.serve([site.outside, router, far][at]!, dips);
      for (const family of FAMILIES) site.lead(vips[family], SERVER[family]);
    }
    await site.serve(site.host, SERVER);
  });

  afterEach(async () => {
    for (const close of closing.splice(0)) close();
    await site.hangUp();
    agent.kill();
    removeFromInterfaces();
    sysctl("ipv4/ip_local_port_range", "32768 60999");
    sysctl("ipv4/ip_local_reserved_ports", "\n");
  });

  afterAll(() => {
    site.close();
    for (const network of [router, far]) network.close();
  });

  const call = (to: typeof NEAR, family: Family): Promise<Call> => site.call(site.outside, to.vips[family], 80);
  const healthy = (): number => agent.health.states().filter((member) => member.healthy).length;

  describe.each([true, false])("with io.fast %s", (fast) => {
    it.each(Object.entries(BACKENDS))("serves and checks a backend %s, without forwarding", async (_, to) => {
      await start({ config: { ...CONFIG, fast } });
      const bytes = randomBytes(2_000_000);
      for (const family of FAMILIES) {
        const open = await call(to, family);
        expect(open.peer.address).toBe(to.sees[family]);
        expect(await open.hashOfEcho(bytes)).toBe(createHash("sha256").update(bytes).digest("hex"));
        expect(await site.ask(site.outside, to.vips[family], 80)).toBe(to.sees[family]);
      }
      await until("all health checks pass", () => healthy() === 6);
      if (fast && to !== FAR) expect(agent.dataplane.pipelinePackets().processed).toBeLessThan(100);
    });

    it.each(FAMILIES)("passes fragments and errors of %s", async (family) => {
      await start({ config: { ...CONFIG, fast } });
      const service = await udpSocket(router, family, ECHO_PORT);
      service.on("message", (_, from) => service.send(Buffer.alloc(4_000, 1), from.port, from.address));
      expect(await site.ask(site.outside, NEAR.vips[family], ECHO_PORT)).toHaveLength(4_000);
      const client = await udpSocket(site.outside, family);
      client.connect(9, NEAR.vips[family]);
      await once(client, "connect");
      client.send("to a closed port");
      expect(((await once(client, "error")) as [NodeJS.ErrnoException])[0].code).toBe("ECONNREFUSED");
    });
  });

  it.each(FAMILIES)(
    "serves old and new flows of %s without its process, and the next one knows them",
    async (family) => {
      await start();
      const before = await call(NEAR, family);
      await until("it is a known flow", () => agent.gauge("known-flows") === 1);
      agent.kill();
      const during = await call(FAR, family);
      expect([await before.echo("a"), await during.echo("b")]).toEqual(["a", "b"]);
      expect(await site.ask(site.outside, NEAR.vips[family], 80)).toBe(SECOND_NIC[family]);
      await start();
      await until("all are known flows", () => agent.gauge("known-flows") === 3);
      expect([await before.echo("c"), await during.echo("d")]).toEqual(["c", "d"]);
      const { flows } = agent.dataplane.findFlows({ protocol: 6, state: "open" }, 9, performance.now());
      expect(flows.map(({ inside }) => inside.sourcePort).sort()).toEqual([before.peer.port, during.peer.port].sort());
    },
  );

  it("keeps the server's own connections apart, whatever their ports", async () => {
    sysctl("ipv4/ip_local_port_range", "1024 65535");
    sysctl("ipv4/ip_local_reserved_ports", "8000-9087");
    await start({ items: [...items().filter(({ kind }) => kind !== "outbound"), ...CARRIED] });
    const own = async (localPort: number): Promise<Call> => {
      const socket = await site.host.open(() => connect({ host: NEAR.dips.ipv4, port: SERVICE, localPort }));
      closing.push(() => socket.resetAndDestroy());
      const made = new Call(socket.on("error", () => undefined));
      await made.greet();
      return made;
    };
    // The server takes a third of the ports for flows, and its own service has one of them, too.
    const owns = await Promise.all(Array.from({ length: 340 }, (_, n) => own(8_100 + n)));
    const toServer = await site.call(site.outside, SERVER.ipv4, SERVICE);
    const carried: Call[] = [];
    for (let n = 0; n < 400; n++) carried.push(await call(NEAR, "ipv4"));
    const all = [...owns, ...carried];
    expect(new Set(all.map(({ peer }) => peer.port)).size).toBe(740);
    // A program that binds the port of a carried connection gets no answer, and does not disturb it.
    const { port: localPort } = carried[0]!.peer;
    const rival = await site.host.open(() => connect({ host: NEAR.dips.ipv4, port: SERVICE, localPort }));
    closing.push(() => rival.destroy());
    expect(new Set(await Promise.all([...all, toServer].map((each) => each.echo("x"))))).toEqual(new Set(["x"]));
    expect(rival.connecting).toBe(true);
  });

  it("warns before its ports run out, and has more with another address", async () => {
    sysctl("ipv4/ip_local_port_range", "1024 65535");
    await start();
    await until("the checks fail", () => agent.health.states().length === 6);
    expect(agent.health.states()[0]?.reason).toContain("set the sysctl net.ipv4.ip_local_reserved_ports");
    sysctl("ipv4/ip_local_reserved_ports", "8100-9123");
    const warnings = (): readonly string[] => agent.dataplane.carrierWarnings.list(performance.now());
    await until("the ports are in use", () => healthy() === 6 && warnings().length === 0);
    const calls: Call[] = [];
    while (calls.length < 700) calls.push(await call(NEAR, "ipv4"));
    await until("it warns", () => warnings().length > 0);
    expect(warnings()).toEqual([
      expect.stringContaining("most of its 960 TCP source ports for 10.8.0.1:8080 are in use"),
    ]);
    while (calls.length < 900) calls.push(await call(NEAR, "ipv4"));
    agent.stop();
    ip("addr", "add", `${FURTHER.ipv4}/24`, "dev", "eth1");
    closing.push(() => ip("addr", "del", `${FURTHER.ipv4}/24`, "dev", "eth1"));
    await start({ carrierAddresses: [FURTHER.ipv4, SECOND_NIC.ipv4] });
    while (calls.length < 1_200) calls.push(await call(NEAR, "ipv4"));
    expect(new Set(calls.map(({ peer }) => peer.address))).toEqual(new Set([SECOND_NIC.ipv4, FURTHER.ipv4]));
    expect(new Set(await Promise.all(calls.map((each) => each.echo("x"))))).toEqual(new Set(["x"]));
    expect(warnings()).toEqual([]);
    // The health checks notice a backend that does not answer one of the addresses.
    router.run(() => ip("route", "add", "blackhole", FURTHER.ipv4));
    closing.push(() => router.run(() => ip("route", "del", "blackhole", FURTHER.ipv4)));
    await until("two checks fail", () => healthy() === 4);
    expect(agent.health.states().find((member) => !member.healthy)?.reason).toContain(`from ${FURTHER.ipv4}: `);
  });

  it("carries nothing to the server's own addresses", async () => {
    const toItself = CARRIED.map((item) =>
      item.kind === "dip" && item.address === NEAR.dips.ipv4 ? { ...item, address: SECOND_NIC.ipv4 } : item,
    );
    await start({ items: [...items(), ...toItself] });
    const socket = await site.knock(site.outside, NEAR.vips.ipv4, 80);
    await until("the SYN is dropped", () => agent.dataplane.telemetry.counters().drops.no_source_port > 0);
    expect(socket.connecting).toBe(true);
    expect(agent.dataplane.carrierWarnings.list(performance.now())).toEqual([
      "it cannot carry 10.8.0.2: it is an address of its carrier itself",
    ]);
  });
});
