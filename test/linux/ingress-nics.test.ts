/**
 * A server that is a backend has a second NIC, eth1. Its firewall admits the client only at the expected NIC, and all
 * tunnel packets arrive at eth0.
 */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import { BareAgent } from "./bare-agent.js";
import { CLIENT, CONFIG, DIPS, FAMILIES, type Family, HostSite, items, PLACES, SERVICE } from "./host-site.js";
import { isRoot, needsRoot, type Network } from "./namespace.js";

const SERVER = PLACES[2]!;
const SUBNETS = ["203.0.113.0/24", "2001:db8:113::/64"];
const NEIGHBOUR = { ipv4: "203.0.113.100", ipv6: "2001:db8:113::100" };
const UPLINK = { ipv4: "10.9.0.1", ipv6: "fd00:9::1" };

const sh = (where: Network, script: string): void => where.run(() => void execFileSync("sh", ["-ec", script]));

describe.skipIf(!isRoot)(`the NIC at which a server sees a client (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent | undefined;

  /** `subnets`: the MUX has VIPs in them. */
  async function start(fast: boolean, subnets: readonly string[]): Promise<void> {
    const view = items().map((item) => (item.kind === "mux" ? { ...item, subnets } : item));
    agent = await BareAgent.start({ config: { ...CONFIG, given: {}, fast }, dips: DIPS, items: view });
  }

  async function expectAt(nic: string, client: Record<Family, string>, families = FAMILIES): Promise<void> {
    const rule = `th dport ${SERVICE} iifname != ${nic} reject`;
    sh(site.host, `nft 'flush chain inet zones input; add rule inet zones input ${rule}'`);
    for (const family of families) {
      const vip = SERVER.vips[family];
      sh(site.outside, `ip route replace ${vip} via ${SERVER.dips[family]} src ${client[family]} mtu 1500`);
      const call = await site.call(site.outside, vip, 80);
      expect([call.peer.address, await call.echo("known")]).toEqual([client[family], "known"]);
      expect(await site.ask(site.outside, vip, 80)).toBe(client[family]);
    }
  }

  beforeAll(async () => {
    site = new HostSite();
    await site.serve(site.host, SERVER.dips);
    sh(site.host, "ip link add eth1 type veth peer name dmz");
    site.outside.take("dmz");
    sh(
      site.outside,
      `for at in all dmz eth0; do echo 0 > /proc/sys/net/ipv4/conf/$at/rp_filter; done
       echo 0 > /proc/sys/net/ipv6/conf/dmz/accept_dad; ip link set dmz up
       ip addr add ${NEIGHBOUR.ipv4}/32 dev dmz; ip addr add ${NEIGHBOUR.ipv6}/128 dev dmz nodad
       ip route add 203.0.113.200 dev dmz; ip route add 2001:db8:113::200 dev dmz`,
    );
    sh(
      site.host,
      `for at in all eth0 eth1; do echo 0 > /proc/sys/net/ipv4/conf/$at/rp_filter; done
       echo 0 > /proc/sys/net/ipv6/conf/eth1/accept_dad; ip link set eth1 up
       ip addr add 203.0.113.200/24 dev eth1; ip addr add 2001:db8:113::200/64 dev eth1 nodad
       nft 'add table inet zones; add chain inet zones input { type filter hook input priority 0; }'`,
    );
  });
  afterEach(async () => {
    await site.hangUp();
    agent?.stop();
    writeFileSync("/proc/sys/net/ipv4/conf/all/rp_filter", "0");
  });
  afterAll(() => site.close());

  describe.each([
    ["the kernel", true],
    ["the agent", false],
  ])("when %s translates", (_, fast) => {
    it("is that of the client's subnet, and for a distant client that of the VIP's subnet", async () => {
      await start(fast, SUBNETS);
      await expectAt("eth1", NEIGHBOUR);
      await expectAt("eth0", UPLINK);
      await expectAt("eth1", CLIENT);
    });

    it("is that of the route to a distant client, if the VIP is routed", async () => {
      const routes = FAMILIES.map((family) => `${CLIENT[family]} via ${NEIGHBOUR[family]}`);
      sh(site.host, routes.map((route) => `ip route add ${route}`).join(";"));
      await start(fast, []);
      await expectAt("eth1", CLIENT);
      await expectAt("eth0", UPLINK);
      sh(site.host, routes.map((route) => `ip route del ${route}`).join(";"));
    });
  });

  it("is the uplink for a source in a subnet without VIPs and routers, which may be forged", async () => {
    await start(true, []);
    await expectAt("eth0", NEIGHBOUR);
  });

  it("is that of the default route if a strict rp_filter would drop the client at the VIP's NIC", async () => {
    writeFileSync("/proc/sys/net/ipv4/conf/all/rp_filter", "1");
    await start(true, SUBNETS);
    await expectAt("eth1", NEIGHBOUR);
    await expectAt("eth0", CLIENT, ["ipv4"]);
    await expectAt("eth1", CLIENT, ["ipv6"]);
  });
});
