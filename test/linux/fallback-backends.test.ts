/**
 * A MUX has avoided the owner of a slot, and given its connections to a fallback backend. That MUX dies, and the next
 * one sends them to the owner. Both hosts run their eBPF programs; the router's routes stand for the MUXes' choices.
 *
 *     second host 10.9.1.2 --- outside (client, MUX) --- host 10.9.0.2 --+-- container: the owner
 *                                                                        `-- vm
 */
import { type ChildProcess, fork } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { fileURLToPath } from "node:url";
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { addressKey } from "../../agent/kernel/host-programs.js";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { silentLog } from "../kit/silent-log.js";
import { until } from "../kit/until.js";
import { BareAgent, type BareAgentOptions } from "./bare-agent.js";
import {
  Call,
  CLIENT,
  CONFIG,
  dipIdOf,
  DIPS,
  FAMILIES,
  type Family,
  HostSite,
  items,
  PLACES,
  SERVICE,
} from "./host-site.js";
import { ip, isRoot, needsRoot, Network } from "./namespace.js";
import { type Addresses, sysctl } from "./routed-site.js";

const both = (ipv4: string, ipv6: string): Addresses => ({ ipv4: ipv4 as IpAddress, ipv6: ipv6 as IpAddress });
const VIPS = both("203.0.113.50", "2001:db8:113::50");
const SECOND = both("10.9.1.2", "fd00:9:1::2");
const SECOND_ROUTER = both("10.9.1.1", "fd00:9:1::1");
const BACKENDS = { container: PLACES[0]!.dips, vm: PLACES[1]!.dips, "second host": SECOND };
type Backend = keyof typeof BACKENDS;

const BYTES = new Uint8Array(1_000_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");
const beside = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
const idOf = (backend: Backend, family: Family): DipId =>
  backend === "second host" ? ((50 + FAMILIES.indexOf(family)) as DipId) : dipIdOf(BACKENDS[backend][family]);

/** The pool as a host with the `local` backends sees it. The weights put the members in their order for each slot. */
function pool(members: readonly Backend[], local: readonly Backend[], revision: number): readonly HostItem[] {
  return FAMILIES.flatMap((family, at): HostItem[] => {
    const [poolId, rule] = [(at + 1) as PoolId, { vipId: (50 + at) as VipId, vip: VIPS[family], port: 80 }];
    const weighted = members.map((one, rank) => ({ dipId: idOf(one, family), weight: [1_000, 10, 1][rank]! }));
    return [
      { kind: "rule", poolId, ...rule },
      { kind: "table", poolId, revision, maxMembers: 20, members: weighted },
      ...members.map(
        (one) => ({ kind: "owner", poolId, dipId: idOf(one, family), locator: BACKENDS[one][family] }) as const,
      ),
      ...local.map(
        (one) => ({ kind: "endpoint", ...rule, protocol: 6, dipId: idOf(one, family), dipPort: SERVICE }) as const,
      ),
    ];
  });
}

describe.skipIf(!isRoot)(`a connection at a fallback backend (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;
  let secondNetwork: Network;
  let second: ChildProcess;
  let revision = 0;
  /** The client's ports are fixed, and so are the slots of its connections. */
  let clientPort = 30_000;

  async function tellSecond(message: BareAgentOptions | "counts"): Promise<{ found: number; offloaded: number }> {
    second.send(message);
    return ((await once(second, "message")) as [{ found: number; offloaded: number }])[0];
  }

  async function start(members: readonly Backend[]): Promise<void> {
    const first = [...items(), ...pool(members, ["container", "vm"], ++revision)];
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: first, log: silentLog });
    const dips = FAMILIES.map((family) => ({ tenant: "default", address: SECOND[family], locator: SECOND[family] }));
    await tellSecond({
      config: {
        ...CONFIG,
        ownAddress: SECOND.ipv4,
        ownAddressIpv6: SECOND.ipv6,
        router: SECOND_ROUTER.ipv4,
        routerIpv6: SECOND_ROUTER.ipv6,
      },
      dips: dips.map((dip) => ({ ...dip, nic: null })),
      items: [
        ...items().filter((item) => !("dipId" in item)),
        ...dips.map((dip, at) => ({ kind: "dip", dipId: idOf("second host", FAMILIES[at]!), ...dip }) as const),
        ...pool(members, ["second host"], revision),
      ],
    });
  }

  /** Sends all of the client's packets to this backend. */
  function lead(backend: Backend): void {
    for (const family of FAMILIES) {
      site.lead(VIPS[family], BACKENDS[backend][family]);
      const host = (backend === "second host" ? SECOND : PLACES[2]!.dips)[family];
      site.outside.run(() => ip("route", "replace", VIPS[family], "via", host, "src", CLIENT[family], "mtu", "1500"));
    }
  }

  /** Opens a connection in each family at this backend. */
  async function callAt(backend: Backend): Promise<readonly Call[]> {
    lead(backend);
    const calls: Call[] = [];
    for (const family of FAMILIES) {
      const ends = { host: VIPS[family], port: 80, localAddress: CLIENT[family], localPort: ++clientPort };
      const socket = await site.outside.open(() => connect(ends).on("error", () => undefined));
      onTestFinished(() => void socket.destroy());
      const call = new Call(socket);
      await call.greet();
      expect(call.peer).toEqual({ address: CLIENT[family], port: clientPort });
      calls.push(call);
    }
    return calls;
  }

  /** Number of resets that the kernel of this backend has sent. */
  function resetsOf(backend: "container" | "vm"): number {
    const network = site.networkOf(PLACES.find(({ name }) => name === backend)!);
    const lines = network.run(() => readFileSync("/proc/thread-self/net/snmp", "utf8")).split("\n");
    const [names, values] = lines.filter((line) => line.startsWith("Tcp:")).map((line) => line.split(" "));
    return Number(values![names!.indexOf("OutRsts")]);
  }

  beforeAll(async () => {
    site = new HostSite();
    secondNetwork = Network.create();
    const raise = (name: string, addresses: Addresses): void => {
      sysctl(`ipv6/conf/${name}/accept_dad`, 0);
      ip("link", "set", name, "up");
      ip("addr", "add", `${addresses.ipv4}/24`, "dev", name);
      ip("addr", "add", `${addresses.ipv6}/64`, "dev", name, "nodad");
    };
    secondNetwork.run(() => {
      ip("link", "add", "eth0", "mtu", "1600", "type", "veth", "peer", "name", "out1", "mtu", "1600");
      site.outside.take("out1");
      raise("eth0", SECOND);
      for (const family of FAMILIES) ip("route", "add", "default", "via", SECOND_ROUTER[family]);
    });
    site.outside.run(() => {
      raise("out1", SECOND_ROUTER);
      const tunnel = new BpfObject(beside("tunnel.bpf.o"));
      const key = (address: IpAddress) => addressKey(addressWords(address)!);
      for (const family of FAMILIES) tunnel.map("backends").set(key(VIPS[family]), key(SECOND[family]));
      new TcHook(ifNameToIndex("out1"), "egress").attach(tunnel.program("encapsulate"), "encapsulate");
    });
    const execArgv = ["--import", beside("../../scripts/run-ts.mjs")];
    second = secondNetwork.run(() => fork(beside("second-host.ts"), { execArgv, serialization: "advanced" }));
    await site.serve(secondNetwork, SECOND);
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
  });
  afterEach(async () => {
    await site.hangUp();
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => {
    second.kill();
    secondNetwork.close();
    site.close();
  });

  it.each<{ members: Backend[] }>([
    { members: ["container", "second host"] },
    { members: ["container", "vm"] },
    { members: ["container", "vm", "second host"] },
  ])("goes on at the last of $members, after the first has refused it", async ({ members }) => {
    await start(members);
    const fallback = members.at(-1)!;
    const counts = async () =>
      fallback === "vm"
        ? { ...agent.dataplane.secondChance(), offloaded: agent.gauge("known-flows") }
        : tellSecond("counts");
    const calls = await callAt(fallback);
    await until(async () => (await counts()).offloaded >= calls.length);
    const before = resetsOf("container");
    lead("container");
    for (const call of calls) expect(await call.echo("moved")).toBe("moved");
    expect(resetsOf("container") - before).toBeGreaterThanOrEqual(calls.length);
    expect(agent.dataplane.secondChance().passed).toBeGreaterThanOrEqual(calls.length);
    for (const call of calls) expect(await call.hashOfEcho(BYTES)).toBe(HASH);

    // The owner serves new connections meanwhile, and the old ones end in order.
    for (const call of await callAt("container")) expect(await call.echo("new")).toBe("new");
    for (const { socket } of calls) expect(await once(socket.end(), "close")).toEqual([false]);
  });

  it("is reset when the owner and its fallback have both refused it", async () => {
    await start(["container", "vm"]);
    const calls = await callAt("second host");
    const before = [resetsOf("container"), resetsOf("vm")];
    lead("container");
    for (const call of calls) {
      const failure = once(call.socket, "error");
      expect(await call.echo("lost")).toBeUndefined();
      expect(await failure).toMatchObject([{ code: "ECONNRESET" }]);
    }
    expect(resetsOf("container") - before[0]!).toBeGreaterThanOrEqual(calls.length);
    expect(resetsOf("vm") - before[1]!).toBeGreaterThanOrEqual(calls.length);
  });
});
