/** Next hops to a destination, on a server with two cables to two routers, while its network changes. */
import { execFileSync } from "node:child_process";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { ELSEWHERE } from "../../lib/linux/network/network-view.js";
import type { Path, PathQuery } from "../../lib/linux/network/path.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { eventually } from "../kit/until.js";
import { enterNetwork, isRoot, Network } from "./namespace.js";

const ip = (...lines: readonly string[]): void => void execFileSync("ip", ["-batch", "-"], { input: lines.join("\n") });
const text = ({ kind, hops, problem }: Path): string =>
  problem ?? [kind, ...hops.map(({ link, address, mac }) => `${link.name} ${address} ${mac.slice(-2)}`)].join(", ");
const FIRST = "eth1 10.0.1.1 01";
const SECOND = "eth2 10.0.2.1 02";
const BOTH = "route add default nexthop via 10.0.1.1 nexthop via 10.0.2.1 weight 3";

describe.skipIf(!isRoot)("the path to a destination (needs root)", () => {
  let network: HostNetwork;
  let routers: Network;
  const atRouters = (...lines: readonly string[]): void => routers.run(() => ip(...lines));

  beforeEach(() => {
    enterNetwork();
    routers = Network.create();
    for (const n of [1, 2]) {
      ip(`link add eth${n} type veth peer name far${n} address 02:00:00:00:00:0${n}`);
      routers.take(`far${n}`);
      const addresses = (name: string, last: number): string[] => [
        `address add 10.0.${n}.${last}/24 dev ${name}`,
        `address add fd0${n}::${last}/64 dev ${name} nodad`,
        `address add fe80::${last}/64 dev ${name} nodad`,
        `link set ${name} up`,
      ];
      atRouters(...addresses(`far${n}`, 1));
      ip(...addresses(`eth${n}`, 5));
    }
    network = new HostNetwork(nodeClock);
  });
  afterEach(() => {
    network.close();
    routers.close();
  });

  /** Returns a function that waits until the subscriber has been told a path. */
  function follow(query: Partial<Record<keyof PathQuery, string>> = {}): (expected: string) => Promise<void> {
    let told: Path;
    told = network.follow({ destination: ELSEWHERE.ipv4, ...query } as PathQuery, (path) => (told = path)).current;
    return (expected) => eventually(() => expect(text(told)).toBe(expected));
  }

  it("needs no default route, and tells local, direct and routed destinations apart", async () => {
    ip("route add 10.9.0.0/16 via 10.0.2.1 mtu 1400", "route add blackhole 10.8.0.0/16");
    await follow()("there is no default route");
    await follow({ destination: "10.0.1.5", interface: "eth2" })("local");
    await follow({ destination: "fd01::5" })("local");
    await follow({ destination: "10.0.1.1" })(`direct, ${FIRST}`);
    await follow({ destination: "10.9.0.9" })(`routed, ${SECOND}`);
    await follow({ destination: "10.8.0.9" })("there is no route to 10.8.0.9");
    await follow({ interface: "eth1" })("there is no default route through eth1");
    await follow({ interface: "eth1", router: "10.0.1.1" })(`routed, ${FIRST}`);
    expect(network.path({ destination: "10.9.0.9" as IpAddress }).hops[0]?.mtuBytes).toBe(1400);
  });

  it("has the hops of a multipath route whose interfaces work", async () => {
    const becomes = follow();
    ip(BOTH);
    await becomes(`routed, ${FIRST}, ${SECOND}`);
    expect(network.path({ destination: ELSEWHERE.ipv4 }).hops.map(({ weight }) => weight)).toEqual([1, 3]);
    atRouters("link set far1 down");
    await becomes(`routed, ${SECOND}`);
    ip("link set eth2 down");
    await becomes("eth1 has no carrier");
    atRouters("link set far1 up");
    await becomes(`routed, ${FIRST}`);
  });

  it("follows metrics and rules, and routes that vanish with an address", async () => {
    ip("route add default via 10.0.1.1 metric 1", "route add default via 10.0.2.1 metric 2");
    const [becomes, bySource] = [follow(), follow({ source: "10.0.2.5" })];
    await becomes(`routed, ${FIRST}`);
    await follow({ interface: "eth2" })(`routed, ${SECOND}`);
    ip("route add default via 10.0.2.1 table 7", "rule add from 10.0.2.5 table 7");
    await bySource(`routed, ${SECOND}`);
    ip("address del 10.0.1.5/24 dev eth1");
    await becomes(`routed, ${SECOND}`);
  });

  it("may have an IPv6 router for IPv4, and several routers for IPv6", async () => {
    ip("route add 0.0.0.0/0 via inet6 fe80::1 dev eth2");
    execFileSync("ip", "-6 route add default nexthop via fd01::1 nexthop via fd02::1".split(" "));
    await follow()("routed, eth2 fe80::1 02");
    await follow({ destination: ELSEWHERE.ipv6 })("routed, eth1 fd01::1 01, eth2 fd02::1 02");
    expect(network.view.facts(network.view.linkNamed("eth2")!.index)).toMatchObject({
      router: "fe80::1",
      routerIpv6: "fd02::1",
    });
  });

  it.each([1, 0])("follows nexthop objects with nexthop_compat_mode=%i", async (mode) => {
    execFileSync("sh", ["-c", `echo ${mode} >/proc/sys/net/ipv4/nexthop_compat_mode`]);
    await follow({ destination: "10.0.1.1" })(`direct, ${FIRST}`); // an object needs a carrier
    await follow({ destination: "10.0.2.1" })(`direct, ${SECOND}`);
    ip("nexthop add id 1 via 10.0.1.1 dev eth1", "nexthop add id 2 via 10.0.2.1 dev eth2");
    ip("nexthop add id 3 group 1/2", "route add default nhid 3");
    const becomes = follow();
    await becomes(`routed, ${FIRST}, ${SECOND}`);
    ip("nexthop del id 1");
    await becomes(`routed, ${SECOND}`);
  });

  it("notices routers that fall silent or change their hardware address without a word", async () => {
    ip(BOTH);
    const [becomes, onSecond] = [follow(), follow({ interface: "eth2" })];
    await becomes(`routed, ${FIRST}, ${SECOND}`);
    atRouters("link set far1 address 02:00:00:00:00:77", "address del 10.0.2.1/24 dev far2");
    await becomes("routed, eth1 10.0.1.1 77");
    await onSecond("router 10.0.2.1 does not answer on eth2");
    atRouters("address add 10.0.2.1/24 dev far2");
    await onSecond(`routed, ${SECOND}`);
  });

  it.each([
    { flood: "routes", line: (n: number) => `route add 10.200.${n >> 8}.${n & 255}/32 dev lo` },
    { flood: "addresses", line: (n: number) => `address add 10.200.${n >> 8}.${n & 255}/32 dev lo` },
    { flood: "changes of a link", line: (n: number) => `link set lo mtu ${2000 + n}` },
  ])("is right after more $flood than the socket holds", async ({ line }) => {
    const becomes = follow({ interface: "eth1" });
    const flood = Array.from({ length: 1500 }, (_, n) => line(n));
    ip("link set eth1 down", ...flood, "link set eth1 up", "route add default via 10.0.1.1");
    await becomes(`routed, ${FIRST}`);
  });
});
