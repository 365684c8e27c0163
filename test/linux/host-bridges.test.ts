/**
 * Backends on a bridge that call each other, directly and through VIPs. `app` and `db` are DIPs, `other` is not.
 *
 *     outside --- eth0, host, br0 --+-- app          as Docker, Podman and libvirt set it up
 *     outside --- eth0 -- br0, host +-- db, other    as Proxmox does: the bridge is the uplink
 */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { closeSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import { interfaceIndex } from "../../agent/kernel/network/interfaces.js";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { expectOtherHolderIgnored, expectRepliesSeen, FLOATING, holdVip } from "./floating.js";
import { Call, CLIENT, CONFIG, FAMILIES, type Family, HostSite, items, SERVICE } from "./host-site.js";
import { ip, isRoot, needsRoot, Network } from "./namespace.js";
import { resetsSentBy, untilQuarantined } from "./quarantine.js";

const BYTES = new Uint8Array(500_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");
const NUMBERS = { app: 51, db: 52, other: 53 } as const;
type Name = keyof typeof NUMBERS;
const DIP_NAMES = ["app", "db"] as const;

const run = (where: Network, ...commands: readonly string[]): void =>
  where.run(() => void execFileSync("ip", ["-batch", "-"], { input: commands.join("\n") }));

/** Waits without letting the agent in this process run. */
const blockUntil = (where: Network, test: string): void =>
  where.run(() => void execFileSync("sh", ["-c", `until ${test}; do sleep 0.05; done`], { timeout: DEADLINE_MS }));

const vipOf = (name: Name, family: Family): IpAddress =>
  `${family === "ipv4" ? "203.0.113." : "2001:db8:113::"}${NUMBERS[name]}` as IpAddress;

describe.skipIf(!isRoot).each([
  { layout: "behind the server", isUplink: false, hooks: "tcx", subnet: { ipv4: "10.5.0.", ipv6: "fd00:5::" } },
  { layout: "that is the uplink", isUplink: true, hooks: "classic", subnet: { ipv4: "10.9.0.", ipv6: "fd00:9::" } },
] as const)(`backends on a bridge $layout (${needsRoot})`, ({ isUplink, hooks, subnet }) => {
  let site: HostSite;
  let agent: BareAgent;
  const backends = new Map<Name, Network>();
  const at = (name: Name): Network => backends.get(name)!;
  const addressOf = (name: Name, family: Family): IpAddress => `${subnet[family]}${NUMBERS[name]}` as IpAddress;
  const dips = DIP_NAMES.flatMap((name) =>
    FAMILIES.map((family) => ({ name, family, address: addressOf(name, family) })),
  );

  /** The VIPs are internal addresses, so backends call them with their own. Only `app` has outbound NAT. */
  const view = (): readonly HostItem[] => [
    ...items().filter(({ kind }) => kind === "mux" || kind === "site"),
    ...["10.0.0.0/8", "fd00::/16", "203.0.113.0/24", "2001:db8:113::/48"].map(
      (prefix) => ({ kind: "internal", prefix }) as const,
    ),
    ...dips.flatMap(({ name, family, address }, place): HostItem[] => {
      const ids = { dipId: (place + 1) as DipId, vipId: (place + 1) as VipId, vip: vipOf(name, family) };
      const times = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
      const outbound: HostItem[] = [
        { kind: "outbound", ...ids },
        { kind: "range", ...ids, protocol: 6, range: 200 },
      ];
      return [
        { kind: "dip", dipId: ids.dipId, address, locator: address, tenant: "default" },
        { kind: "probe", poolId: (place + 1) as PoolId, dipId: ids.dipId, protocol: "tcp", port: SERVICE, ...times },
        ...([6, 17] as const).map(
          (protocol) => ({ kind: "endpoint", ...ids, protocol, port: 80, dipPort: SERVICE }) as const,
        ),
        ...(name === "app" ? outbound : []),
      ];
    }),
  ];

  /** Connects a backend to the bridge. Its gateway is the router if that is on the bridge, else the server. */
  function plug(name: Name): void {
    ip("link", "add", name, "up", "master", "br0", "type", "veth", "peer", "name", "far");
    at(name).take("far");
    // The outside is router and MUX in one, and would advise the backends to send packets for VIPs to each other.
    for (const setting of ["ipv4/conf/all", "ipv4/conf/far", "ipv6/conf/far"])
      at(name).run(() => writeFileSync(`/proc/sys/net/${setting}/accept_redirects`, "0"));
    run(
      at(name),
      "link set far name eth0",
      `link set eth0 address 02:00:00:00:00:${NUMBERS[name]} up`,
      `addr add ${addressOf(name, "ipv4")}/24 dev eth0`,
      `addr add ${addressOf(name, "ipv6")}/64 dev eth0 nodad`,
      ...FAMILIES.map((family) => `route add default via ${subnet[family]}1`),
    );
  }

  function makeBridge(): void {
    run(site.host, "link add br0 address 02:00:00:00:00:99 up type bridge mcast_snooping 0");
    if (isUplink) run(site.host, "addr flush dev eth0", "link set eth0 master br0");
    const own = isUplink ? 2 : 1;
    run(site.host, `addr add ${subnet.ipv4}${own}/24 dev br0`, `addr add ${subnet.ipv6}${own}/64 dev br0 nodad`);
    if (isUplink) run(site.host, "route replace default via 10.9.0.1", "route replace default via fd00:9::1");
  }

  function remakePort(name: Name): void {
    ip("link", "del", name);
    plug(name);
  }

  function remakeBridge(): void {
    ip("link", "del", "br0");
    makeBridge();
    for (const name of Object.keys(NUMBERS)) ip("link", "set", name, "master", "br0");
  }

  async function startAgent(items: readonly HostItem[]): Promise<void> {
    agent = await BareAgent.start({
      config: { ...CONFIG, interface: isUplink ? "br0" : "eth0" },
      dips: dips.map(({ address }) => ({ tenant: "default", address, locator: address, nic: "br0" })),
      items,
      hooks,
    });
  }

  /** The kernel's ids of the maps that the program at a port uses, by name. */
  function mapsAt(port: Name): Record<string, string | undefined> {
    const maps = new TcHook(interfaceIndex(port), "ingress", hooks, 0xa17c).mapsOf("ananta_port");
    const idOf = (fd: number) => /^map_id:\s+(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, "utf8"))?.[1];
    const ids = Object.fromEntries([...maps].map(([name, fd]) => [name, idOf(fd)]));
    for (const fd of maps.values()) closeSync(fd);
    return ids;
  }

  beforeAll(async () => {
    HostNetwork.shared.close(); // it belongs to the network namespace of the layout before
    site = new HostSite();
    for (const name of ["iptables", "ip6tables"].map((table) => `/proc/sys/net/bridge/bridge-nf-call-${table}`))
      if (existsSync(name)) writeFileSync(name, "1");
    // Connections are tracked. A strict firewall also drops bridged packets that belong to none.
    const rule = `ct state invalid ${isUplink ? "accept" : "drop"}`;
    execFileSync("nft", [`add table inet host { chain forward { type filter hook forward priority 0; ${rule}; }; }`]);
    makeBridge();
    if (!isUplink) run(site.outside, "route add 10.5.0.0/24 via 10.9.0.2", "route add fd00:5::/64 via fd00:9::2");
    for (const name of Object.keys(NUMBERS) as Name[]) {
      backends.set(name, Network.create());
      plug(name);
      await site.serve(at(name), { ipv4: addressOf(name, "ipv4"), ipv6: addressOf(name, "ipv6") });
    }
    for (const { name, family, address } of dips) {
      site.lead(vipOf(name, family), address);
      // A MUX sends tunnel packets to the hardware address of a backend in its subnet.
      if (isUplink) run(site.outside, `route add ${vipOf(name, family)} via ${address} src ${CLIENT[family]} mtu 1500`);
    }
    await site.serve(site.outside, CLIENT);
    await startAgent(view());
  });
  afterAll(() => {
    agent.stop();
    site.close();
    for (const network of backends.values()) network.close();
  });

  describe.each(FAMILIES)("%s", (family) => {
    it("answer clients through their VIPs", async () => {
      const call = await site.call(site.outside, vipOf("db", family), 80);
      expect(call.peer.address).toBe(CLIENT[family]);
      expect(await call.hashOfEcho(BYTES)).toBe(HASH);
      expect(await site.ask(site.outside, vipOf("db", family), 80)).toBe(CLIENT[family]);
    });

    it.each(["app", "other"] as const)("see the address of their neighbour %s that calls a VIP", async (name) => {
      const call = await site.call(at(name), vipOf("db", family), 80);
      expect(call.peer.address).toBe(addressOf(name, family));
      expect(await call.hashOfEcho(BYTES)).toBe(HASH);
      expect(await site.ask(at(name), vipOf("db", family), 80)).toBe(addressOf(name, family));
    });

    it("are reached through a VIP by their own server", async () => {
      const call = await site.call(site.host, vipOf("db", family), 80);
      expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    });

    it.each(DIP_NAMES)("answer from a floating VIP that both hold: %s", async (name) => {
      const vip = FLOATING[family];
      const dipIdOf = (of: Name) => (dips.findIndex(({ address }) => address === addressOf(of, family)) + 1) as DipId;
      agent.apply([...view(), ...DIP_NAMES.map((each) => holdVip(at(each), dipIdOf(each), vip))]);
      onTestFinished(() => agent.apply(view()));
      site.lead(vip, addressOf(name, family));
      if (isUplink)
        run(site.outside, `route replace ${vip} via ${addressOf(name, family)} src ${CLIENT[family]} mtu 1500`);
      for (const client of [site.outside, at("other")])
        await expectRepliesSeen(agent, await site.call(client, vip, SERVICE), vip, dipIdOf(name));
    });

    it("leave the replies of another holder of a floating VIP alone, also with the ports of their own flow", async () => {
      const vip = FLOATING[family];
      const dipId = (dips.findIndex(({ address }) => address === addressOf("db", family)) + 1) as DipId;
      holdVip(at("other"), dipId, vip);
      agent.apply([...view(), holdVip(at("db"), dipId, vip)]);
      onTestFinished(() => agent.apply(view()));
      site.lead(vip, addressOf("db", family));
      if (isUplink) run(site.outside, `route replace ${vip} via ${addressOf("db", family)} mtu 1500`);
      await expectOtherHolderIgnored(agent, at("app"), { vip, dipId }, () => {
        run(at("app"), `route add ${vip} via ${addressOf("other", family)}`);
        onTestFinished(() => run(at("app"), `route del ${vip}`));
      });
    });

    it("call each other directly as without an agent", async () => {
      const call = await site.call(at("app"), addressOf("db", family), SERVICE);
      expect(call.peer.address).toBe(addressOf("app", family));
      expect(await site.ask(at("db"), addressOf("other", family), SERVICE)).toBe(addressOf("db", family));
    });

    it("reach the outside with outbound NAT", async () => {
      expect((await site.call(at("app"), CLIENT[family], SERVICE)).peer.address).toBe(vipOf("app", family));
    });
  });

  it("keep a connection through a VIP when the neighbour calls them directly from the same port", async () => {
    const from = (host: string, port: number) => at("app").open(() => connect({ host, port, localPort: 21_000 }));
    const first = await from(vipOf("db", "ipv4"), 80);
    await once(first, "connect");
    const call = new Call(first);
    await call.greet();
    const second = (await from(addressOf("db", "ipv4"), SERVICE)).on("error", () => undefined);
    expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    for (const socket of [first, second]) socket.destroy();
  });

  it("answer from a floating VIP after a restart of the agent, also before it has seen a packet", async () => {
    const [vip, address] = [FLOATING.ipv4, addressOf("db", "ipv4")];
    const dipId = (dips.findIndex((dip) => dip.address === address) + 1) as DipId;
    const floating = [...view(), holdVip(at("db"), dipId, vip)];
    agent.apply(floating);
    site.lead(vip, address);
    if (isUplink) run(site.outside, `route replace ${vip} via ${address} src ${CLIENT.ipv4} mtu 1500`);
    // As Docker's firewall, which forwards only the addresses of its networks.
    const rule = `type filter hook forward priority 0; ip saddr ${vip} drop`;
    execFileSync("nft", [`add table ip strict { chain forward { ${rule}; }; }`]);
    onTestFinished(() => void execFileSync("nft", ["delete table ip strict"]));
    const call = await site.call(site.outside, vip, SERVICE);
    await expectRepliesSeen(agent, call, vip, dipId);

    agent.stop();
    await startAgent(floating);
    agent.kill();
    onTestFinished(() => startAgent(view()));
    let echo: string | undefined;
    void call.echo("again").then((text) => (echo = text));
    await eventually(() => expect(echo).toBe("again"));
  });

  it("keep what the programs have learnt over a restart of the agent", async () => {
    // The bridge is now the first interface by name. Its program uses fewer maps than that of a port.
    ip("link", "del", "app");
    onTestFinished(() => plug("app"));
    const before = mapsAt("db");
    agent.stop();
    await startAgent(view());
    const after = mapsAt("db");
    const kept = Object.keys(after).filter((name) => after[name] === before[name]);
    expect(kept).toEqual(expect.arrayContaining(["connections", "direct_callers", "fragments", "holders"]));
    expect(kept).not.toContain("bridges");
  });

  it("pass their health checks", async () => {
    await eventually(() => {
      expect(agent.health.states().map(({ healthy }) => healthy)).toEqual(dips.map(() => true));
    });
  });

  it("are served at a new port, as after a restart of their container", async () => {
    remakePort("db");
    expect((await site.call(at("app"), vipOf("db", "ipv4"), 80)).peer.address).toBe(addressOf("app", "ipv4"));
  });

  it("are served after the bridge was made again", async () => {
    remakeBridge();
    for (const family of FAMILIES) {
      expect((await site.call(site.outside, vipOf("db", family), 80)).peer.address).toBe(CLIENT[family]);
      expect((await site.call(at("app"), vipOf("db", family), 80)).peer.address).toBe(addressOf("app", family));
    }
  });

  /** Returns the number of resets with which the client has answered segments from the backend's own address. */
  async function sendByNew(client: Network, remake: () => void): Promise<number> {
    const calls: Call[] = [];
    for (const family of FAMILIES) calls.push(await site.call(client, vipOf("db", family), 80));
    if (!isUplink) await untilQuarantined("br0");
    const before = resetsSentBy(client);
    remake();
    site.sendUnanswered(at("db"), calls, "early");
    const resets = resetsSentBy(client) - before;
    for (const call of calls) expect(await call.echo("again")).toBe("early");
    return resets;
  }

  it("keep their connections if they send before the agent knows of a new bridge", async () => {
    expect(await sendByNew(site.outside, remakeBridge)).toBe(0);
  });

  it("keep their connections if they send before the agent knows of a new port", async () => {
    const remake = (): void => {
      remakePort("db");
      // The kernel may take a second to act on a carrier, which is longer than two retransmissions.
      blockUntil(site.host, "bridge link show dev db | grep -q 'state forwarding'");
      blockUntil(at("db"), "ip link show eth0 | grep -q 'state UP'");
    };
    expect(await sendByNew(at("app"), remake)).toBeGreaterThan(0);
  });

  it("have no programs at their ports after --remove", () => {
    agent.kill();
    expect(removeFromInterfaces()).toContain("tc programs for a bridge at db");
    expect(removeFromInterfaces()).toEqual([]);
  });
});
