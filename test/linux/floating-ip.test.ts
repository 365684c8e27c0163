/** Backends that reply from a VIP of their own, in each place. `host-bridges.test.ts` has those on a bridge. */
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { BareAgent } from "./bare-agent.js";
import { expectOtherHolderIgnored, expectRepliesSeen, FLOATING, holdVip } from "./floating.js";
import {
  CLIENT,
  CONFIG,
  dipIdOf,
  DIPS,
  FAMILIES,
  type Family,
  HostSite,
  items,
  type Place,
  PLACES,
  SERVICE,
} from "./host-site.js";
import { ip, isRoot, needsRoot } from "./namespace.js";

const CASES = PLACES.flatMap((place) => FAMILIES.map((family) => [place.name, family, place] as const));
const [VM, SERVER] = [PLACES[1]!, PLACES[2]!];
const CALLERS = CASES.filter(([, , place]) => place !== SERVER);
const ANY = { ipv4: "0.0.0.0/0", ipv6: "::/0" };
const GIVEN = { ...CONFIG.given, router: CONFIG.router!, routerIpv6: CONFIG.routerIpv6! };

// With another router, the program sends each reply of the server again, and meets it a second time.
describe.skipIf(!isRoot).each([
  { router: "the kernel's router", ofKernel: [] },
  { router: "another router than the kernel's", ofKernel: ["10.9.0.99", "fd00:9::99"] },
])(`floating IP with $router (${needsRoot})`, ({ ofKernel }) => {
  let site: HostSite;
  let agent: BareAgent;

  beforeAll(async () => {
    HostNetwork.shared.close(); // it belongs to the network namespace of the site before
    site = new HostSite();
    for (const router of ofKernel) {
      ip("neigh", "add", router, "lladdr", "02:00:00:00:00:99", "dev", "eth0", "nud", "permanent");
      ip("route", "replace", "default", "via", router);
    }
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
    await site.serve(site.outside, CLIENT);
    agent = await BareAgent.start({ config: { ...CONFIG, given: GIVEN }, dips: DIPS, items: items() });
  });
  afterAll(() => {
    agent.stop();
    site.close();
  });

  it.each(CASES)("counts the replies of the %s: %s", async (_name, family, place) => {
    const [vip, dipId] = [FLOATING[family], dipIdOf(place.dips[family])];
    agent.apply([...items(), holdVip(site.networkOf(place), dipId, vip)]);
    site.lead(vip, place.dips[family]);
    await expectRepliesSeen(agent, await site.call(site.outside, vip, SERVICE), vip, dipId);
  });

  it("serves the last of 4,096 floating VIPs, and warns of one more", async () => {
    const [vip, dipId] = [FLOATING.ipv4, dipIdOf(SERVER.dips.ipv4)];
    const last = holdVip(site.host, dipId, vip);
    const [extra, ...others] = Array.from(
      { length: 4_096 },
      (_, at) => ({ ...last, vipId: 1_000 + at, vip: `198.18.${at >> 8}.${at & 255}` }) as HostItem,
    );
    agent.apply([...items(), ...others, last]);
    expect(agent.io.warnings().join()).not.toContain("floatingIp");
    site.lead(vip, SERVER.dips.ipv4);
    await expectRepliesSeen(agent, await site.call(site.outside, vip, SERVICE), vip, dipId);

    agent.apply([...items(), ...others, last, extra!]);
    expect(agent.io.warnings().join()).toContain("4097 VIPs with floatingIp");
  });

  /** Lets the server hold an internal VIP until the test ends, and returns the VIP. */
  function holdFor(caller: Place, family: Family, view = items()): IpAddress {
    const [vip, dip] = [FLOATING[family], SERVER.dips[family]];
    const internal = [vip, caller.dips[family]].map((one) => ({ kind: "internal", prefix: hostPrefix(one) }) as const);
    // With an address, the caller's interface gets the server's programs, which then meet the agent's frames.
    const gateway = caller.dips[family].replace(/1$/, family === "ipv4" ? "254/24" : "254/64");
    ip("addr", "add", gateway, "dev", caller.nic!, "nodad");
    onTestFinished(() => ip("addr", "del", gateway, "dev", caller.nic!));
    agent.apply([...view, ...internal, holdVip(site.host, dipIdOf(dip), vip)]);
    site.lead(vip, dip);
    return vip;
  }

  it.each(CALLERS)("lets a %s call an internal VIP that its server holds: %s", async (_name, family, caller) => {
    const vip = holdFor(caller, family);
    const call = await site.call(site.networkOf(caller), vip, SERVICE);
    expect(call.peer.address).toBe(caller.dips[family]);
    await expectRepliesSeen(agent, call, vip, dipIdOf(SERVER.dips[family]));
  });

  it.each(FAMILIES)("does not take the replies of another holder to a VM for its server's: %s", async (family) => {
    // With a security group, the VM's calls within the site have flows, which the kernel delivers.
    const rules = (["in", "out"] as const).map(
      (direction) =>
        ({ direction, protocol: "all", ports: [], peer: ANY[family], action: "allow", priority: 100 }) as const,
    );
    const vip = holdFor(VM, family, [...items(["default/open"]), { kind: "group", group: "default/open", rules }]);
    const dipId = dipIdOf(SERVER.dips[family]);
    await expectOtherHolderIgnored(agent, site.networkOf(VM), { vip, dipId }, () => holdVip(site.outside, dipId, vip));
  });
});
