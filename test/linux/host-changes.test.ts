/** One Host Agent runs while the network of its server changes: routers, NICs, addresses, MTU and offloads. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import type { IpAddress, PoolId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { setsockopt } from "../../lib/linux/system.js";
import { eventually } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { type Call, CLIENT, CONFIG, dipIdOf, DIPS, FAMILIES, HostSite, items, PLACES, SERVICE } from "./host-site.js";
import { ip, isRoot, needsRoot, type Network } from "./namespace.js";

const BYTES = new Uint8Array(300_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");
const SOL_UDP = 17;
const UDP_SEGMENT = 103;
const CONTAINER = PLACES[0]!;
const SILENT_ROUTER =
  "router 10.9.0.8 does not answer, and Linux still gives it a share of this server's own packets; " +
  "run: sysctl -w net.ipv4.fib_multipath_use_neigh=1";

/** Runs commands of `ip` in a network namespace. */
const run = (where: Network, ...commands: readonly string[]): void =>
  where.run(() => void execFileSync("ip", ["-batch", "-"], { input: commands.join("\n") }));

/** Changes a setting of multipath routes in the host's network namespace. */
const setMultipath = (name: "hash_policy" | "use_neigh", value: number): void =>
  writeFileSync(`/proc/sys/net/ipv4/fib_multipath_${name}`, `${value}`);

describe.skipIf(!isRoot)(`a Host Agent in a network that changes (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;
  /** Connections that are open during all changes. */
  let open: readonly Call[];
  const addresses: IpAddress[] = [];

  async function callAll(): Promise<readonly Call[]> {
    const vips = PLACES.flatMap((place) => FAMILIES.map((family) => place.vips[family]));
    const calls: Call[] = [];
    for (const vip of vips) calls.push(await site.call(site.outside, vip, 80));
    return calls;
  }
  async function expectService(): Promise<void> {
    const calls = await callAll();
    for (const call of [...open, ...calls]) expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    for (const { socket } of calls) socket.resetAndDestroy();
  }
  /** Number of bytes that an interface of the outside has received. */
  const receivedAt = (name: string): number => {
    const text = site.outside.run(() => execFileSync("ip", ["-j", "-s", "link", "show", name], { encoding: "utf8" }));
    return (JSON.parse(text) as [{ stats64: { rx: { bytes: number } } }])[0].stats64.rx.bytes;
  };
  /** Waits until a whole round of answers passes this interface of the outside. */
  const expectAnswersAt = (name: string, calls = open): Promise<void> =>
    eventually(async () => {
      const before = receivedAt(name);
      for (const call of calls) expect(await call.hashOfEcho(BYTES)).toBe(HASH);
      expect(receivedAt(name) - before).toBeGreaterThan(calls.length * BYTES.length);
    });
  /** Adds a router with a hardware address of its own to the host's link. */
  const addRouter = (number: number): void =>
    run(
      site.outside,
      `link add r${number} link eth0 up type macvlan mode bridge`,
      `addr add 10.9.0.${number}/32 dev r${number}`,
      `addr add fd00:9::${number}/128 dev r${number} nodad`,
      `addr add fe80::${number}/64 dev r${number} nodad`,
    );
  const addSecondNic = (): void => {
    ip("link", "add", "eth1", "type", "veth", "peer", "name", "r7");
    site.outside.take("r7");
    run(site.outside, "addr add 10.7.0.1/24 dev r7", "addr add fd00:7::1/64 dev r7 nodad", "link set r7 up");
    run(site.host, "addr add 10.7.0.2/24 dev eth1", "addr add fd00:7::2/64 dev eth1 nodad", "link set eth1 up");
  };

  beforeAll(async () => {
    site = new HostSite();
    site.outside.run(() => {
      writeFileSync("/proc/sys/net/ipv4/conf/all/arp_ignore", "1");
      for (const scope of ["all", "default"]) writeFileSync(`/proc/sys/net/ipv4/conf/${scope}/rp_filter`, "0");
    });
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
    const config = { ...CONFIG, given: {} };
    const addressChanged = (address: IpAddress): void => void addresses.push(address);
    agent = await BareAgent.start({ config, dips: DIPS, items: items(), addressChanged });
    open = await callAll();
  });
  afterEach(() => {
    site.outside.run(() => execFileSync("sh", ["-c", "for n in 7 8 9; do ip link del r$n 2>/dev/null; done; true"]));
    run(site.host, "route flush exact 0.0.0.0/0", "route flush exact ::/0");
    site.raise("eth0");
    for (const name of ["hash_policy", "use_neigh"] as const) setMultipath(name, 0);
  });
  afterAll(() => {
    agent.stop();
    site.close();
  });

  it("follows a new default gateway", async () => {
    addRouter(9);
    run(site.host, "route replace default via 10.9.0.9", "route replace default via fd00:9::9");
    await expectAnswersAt("r9");
    await expectService();
  });

  it("sends IPv4 to an IPv6 next hop", async () => {
    addRouter(9);
    run(site.host, "route replace 0.0.0.0/0 via inet6 fe80::9 dev eth0", "route replace default via fe80::9 dev eth0");
    await expectAnswersAt("r9");
    await expectService();
  });

  it("prefers a route to the clients' network to the default route", async () => {
    addRouter(9);
    run(site.host, "route add 198.51.100.0/24 via 10.9.0.9", "route add 2001:db8:51::/48 via fd00:9::9");
    await expectAnswersAt("r9");
    run(site.host, "route del 198.51.100.0/24", "route del 2001:db8:51::/48");
  });

  it("spreads flows over two routers, and leaves one that falls silent", async () => {
    for (const number of [8, 9]) addRouter(number);
    // Linux chooses the router of the server's own connections. Unless it hashes ports, all of them have the same one,
    // by a key that changes with each boot.
    setMultipath("hash_policy", 1);
    ip("route", "replace", "default", "nexthop", "via", "10.9.0.8", "nexthop", "via", "10.9.0.9");
    const calls: Call[] = [];
    for (let count = 0; count < 42; count++)
      calls.push(await site.call(site.outside, PLACES[count % 3]!.vips.ipv4, 80));
    await eventually(async () => {
      const before = [receivedAt("r8"), receivedAt("r9")];
      for (const call of calls) await call.echo("x".repeat(1_000));
      expect(Math.min(receivedAt("r8") - before[0]!, receivedAt("r9") - before[1]!)).toBeGreaterThan(2_000);
    });
    const expectEchoes = (some: readonly Call[]): Promise<void> =>
      expect(Promise.all(some.map((call) => call.echo("still here")))).resolves.toEqual(some.map(() => "still here"));
    run(site.outside, "link del r8");
    await expectEchoes(calls.filter((_, at) => PLACES[at % 3]!.nic !== null));
    await eventually(() => expect(agent.io.warnings()).toEqual([SILENT_ROUTER]));
    setMultipath("use_neigh", 1);
    await expectEchoes(calls);
    await eventually(() => expect(agent.io.warnings()).toEqual([]));
    for (const { socket } of calls) socket.resetAndDestroy();
  });

  it("warns of a silent router on a route to the clients, until it answers", async () => {
    addRouter(9);
    run(site.host, "route add 192.0.2.0/24 nexthop via 10.9.0.8 nexthop via 10.9.0.9");
    await eventually(() => expect(agent.io.warnings()).toEqual([SILENT_ROUTER]));
    expect(agent.io.problem).toBeNull();
    addRouter(8);
    await eventually(() => expect(agent.io.warnings()).toEqual([]));
    run(site.host, "route del 192.0.2.0/24");
  });

  it("answers by another NIC if that has the default route", async () => {
    addSecondNic();
    run(site.host, "route replace default via 10.7.0.1", "route replace default via fd00:7::1");
    await expectAnswersAt("r7");
    await expectService();
  });

  it("passes a strict rp_filter although another NIC has the default route", async () => {
    addSecondNic();
    run(site.host, "route replace default via 10.7.0.1");
    writeFileSync("/proc/sys/net/ipv4/conf/all/rp_filter", "1");
    for (const name of ["eth0", "eth1"]) writeFileSync(`/proc/sys/net/ipv4/conf/${name}/rp_filter`, "1");
    await expectService();
    for (const name of ["all", "eth0"]) writeFileSync(`/proc/sys/net/ipv4/conf/${name}/rp_filter`, "0");
  });

  it("answers by the uplink while that has a default route, although another NIC has a better one", async () => {
    addSecondNic();
    addRouter(9);
    run(
      site.host,
      ...["10.7.0.1", "fd00:7::1"].map((router) => `route replace default via ${router}`),
      ...["10.9.0.9", "fd00:9::9"].map((router) => `route add default via ${router} metric 2000`),
    );
    await expectAnswersAt("r9");
    await expectService();
  });

  it("serves its own subnet without any router, and counts packets that have no route", async () => {
    run(site.host, "route del 0.0.0.0/0", "route del ::/0");
    run(site.outside, "route replace 203.0.113.0/24 via 10.9.0.2 src 10.9.0.1 mtu 1500");
    for (const { vips } of PLACES)
      expect((await site.call(site.outside, vips.ipv4, 80)).peer.address, "the client").toBe("10.9.0.1");
    run(site.outside, `route replace 203.0.113.0/24 via 10.9.0.2 src ${CLIENT.ipv4} mtu 1500`);
    await eventually(async () => {
      await site.knock(site.outside, CONTAINER.vips.ipv4, 80);
      expect(agent.io.counters.lost["no_route"]).toBeGreaterThan(0);
    });
    expect(agent.io.problem).toBe("the default route is gone");
  });

  it("is not ready while its router is silent, or its uplink is down", async () => {
    const expectProblem = (problem: unknown): Promise<void> =>
      eventually(() => expect(agent.io.problem).toEqual(problem));
    ip("route", "replace", "default", "via", "10.9.0.77");
    await expectProblem("router 10.9.0.77 does not answer on eth0");
    ip("link", "set", "eth0", "down");
    await expectProblem(expect.stringContaining("eth0 is down"));
    site.raise("eth0");
    await expectProblem(null);
    await expectService();
  });

  it("names a silent IPv6 router, and the missing link of a member without a health check", async () => {
    ip("route", "replace", "default", "via", "fd00:9::77");
    await eventually(() => expect(agent.io.problem).toBe("router fd00:9::77 does not answer on eth0"));
    site.raise("eth0");
    ip("link", "set", "con0", "down");
    await eventually(() => expect(agent.io.problem).toBe("con0, the interface of 10.1.1.1, is down"));
    site.raise("con0");
    await eventually(() => expect(agent.io.problem).toBeNull());
  });

  it("follows new hardware addresses of the uplink, the router, and both ends of a cable", async () => {
    const change = (where: Network, name: string, last: number): void =>
      where.run(() => {
        for (const setting of [`ipv4/conf/${name}/arp_notify`, `ipv6/conf/${name}/ndisc_notify`])
          writeFileSync(`/proc/sys/net/${setting}`, "1");
        ip("link", "set", name, "address", `02:00:00:00:77:0${last}`);
      });
    change(site.host, "eth0", 1);
    change(site.outside, "eth0", 2);
    change(site.host, "con0", 3);
    change(site.networkOf(CONTAINER), "eth0", 4);
    await expectService();
  });

  it("gives new connections an MSS that fits a lower MTU", async () => {
    ip("link", "set", "eth0", "mtu", "1400");
    await eventually(() => expect(agent.io.mtuBytes).toBe(1_400));
    agent.apply(items()); // with a tick
    const before = agent.io.counters.lost["too_long"];
    for (const call of await callAll()) expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    expect(agent.io.counters.lost["too_long"]).toBe(before);
    ip("link", "set", "eth0", "mtu", "1600");
  });

  it("tells backends with open connections that their packets no longer fit the route", async () => {
    run(site.host, "route replace default via 10.9.0.1 mtu 1300", "route replace default via fd00:9::1 mtu 1300");
    await eventually(async () => {
      for (const call of open) expect(await call.hashOfEcho(BYTES)).toBe(HASH);
      expect(agent.io.counters.lost["too_long"]).toBeGreaterThanOrEqual(4);
    });
  });

  it("restores the addresses of health checks after an interface was down", async () => {
    run(site.host, "addr flush dev con0", "link set con0 down");
    site.raise("con0");
    run(site.networkOf(CONTAINER), "neigh flush dev eth0");
    const healthChecks = DIPS.map(({ address }, at): HostItem => {
      const times = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
      return {
        kind: "probe",
        poolId: (at + 1) as PoolId,
        dipId: dipIdOf(address),
        protocol: "tcp",
        port: SERVICE,
        ...times,
      };
    });
    agent.apply([...items(), ...healthChecks]);
    await eventually(() => {
      expect(agent.health.states().map(({ healthy }) => healthy)).toEqual(DIPS.map(() => true));
    });
    agent.apply(items());
  });

  it("loses nothing if the NIC can neither cut packets nor compute checksums", async () => {
    execFileSync("ethtool", ["-K", "eth0", "tx", "off", "sg", "off", "tso", "off", "tx-udp-segmentation", "off"]);
    const server = createSocket("udp4");
    const client = createSocket("udp4");
    await (
      await site.networkOf(CONTAINER).open(() => ({ ready: once(server.bind(), "listening") }))
    ).ready;
    await (
      await site.outside.open(() => ({ ready: once(client.bind(0, CLIENT.ipv4), "listening") }))
    ).ready;
    const { fd } = Object.getOwnPropertySymbols(server)
      .map((symbol) => (server as unknown as Record<symbol, { handle?: { fd: number } } | undefined>)[symbol]?.handle)
      .find((handle) => handle !== undefined)!;
    expect(setsockopt(fd, SOL_UDP, UDP_SEGMENT, Int32Array.of(1_200), 4)).toBe(0);
    const lengths: number[] = [];
    client.on("message", ({ length }) => lengths.push(length));
    server.send(new Uint8Array(3_000), client.address().port, CLIENT.ipv4); // the first packet passes the agent
    await eventually(() => expect(lengths).toEqual([1_200, 1_200, 600]));
    for (const socket of [server, client]) socket.close();
    await expectService();
  });

  it("reports another address of the uplink, and is not ready while its own DIP is missing", async () => {
    run(site.host, "addr del 10.9.0.2/24 dev eth0", "addr add 10.9.0.3/24 dev eth0");
    await eventually(() => expect(addresses).toEqual(["10.9.0.3"]));
    expect(agent.io.problem).toBe("this server does not have the address of its DIP 10.9.0.2");
    run(site.host, "addr del 10.9.0.3/24 dev eth0");
    site.raise("eth0");
    await expectService();
  });

  it("takes over the flows of its predecessor, and sends all to the routers of its settings", async () => {
    addRouter(9);
    agent.stop();
    const given = { router: "10.9.0.9" as IpAddress, routerIpv6: "fd00:9::9" as IpAddress };
    agent = await BareAgent.start({ config: { ...CONFIG, given }, dips: DIPS, items: items() });
    await expectAnswersAt("r9");
    await expectService();
  });

  it("is ready on a server that has no default route at its start", async () => {
    agent.stop();
    run(site.host, "route del 0.0.0.0/0");
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: items() });
    expect(agent.io.problem).toBeNull();
  });

  it.each(FAMILIES)("serves the server's %s address whose locator is its other one", async (family) => {
    const { dips: own, vips } = PLACES[2]!;
    const locator = own[family === "ipv4" ? "ipv6" : "ipv4"];
    const dips = DIPS.map((dip) => (dip.address === own[family] ? { ...dip, locator } : dip));
    agent.stop();
    agent = await BareAgent.start({ config: CONFIG, dips, items: items() });
    const call = await site.call(site.outside, vips[family], 80);
    expect(await call.echo("translated")).toBe("translated");
  });
});
