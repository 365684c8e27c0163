/** A MUX follows the kernel's view of the network: routes, neighbours, and its own interface. */
import { execFileSync } from "node:child_process";
import { setTimeout } from "node:timers/promises";
import { afterEach, beforeAll, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import type { XdpIoConfig } from "../../mux/config.js";
import { enterOwnNetwork, ip, isRoot } from "../kit/own-network.js";
import { eventually, until } from "../kit/until.js";
import { dipItem, SITE, VIP } from "../mux/dataplane/mux-kit.js";
import { read, tcp } from "../packet/packet-kit.js";
import {
  addNeighbour,
  addRouter,
  makeCable,
  MUX_MAC,
  MuxOnCable,
  removeCable,
  ROUTER_MAC,
  Wire,
} from "./mux-on-cable.js";

const ETHERNET_BYTES = 14;
/** Number of flows in a sample. All take one of two equal next hops once in 2^31 samples. */
const FLOWS = 32;
const CLIENT_MAC = Uint8Array.of(2, 0, 0, 0, 0, 0x50);

/** A site whose DIPs are all at one host. */
const siteAt = (locator: string): readonly MuxItem[] => [
  ...SITE.filter(({ kind }) => kind !== "dip"),
  ...[1, 2, 3, 4].map((dipId) => ({ ...dipItem(dipId, locator), hostId: 1 }) as MuxItem),
];

describe.skipIf(!isRoot).each(["xdp", "tc"] as const)("a MUX at the %s hook (needs root)", (hook) => {
  let mux: MuxOnCable;
  let wire: Wire;
  let port = 1_024;
  let ownMac = MUX_MAC;

  beforeAll(() => enterOwnNetwork());
  afterEach(() => {
    mux.stop();
    wire.close();
    removeCable();
  });

  function start(locator: string, config: Partial<XdpIoConfig> = {}, hooks?: HookKind): void {
    ownMac = MUX_MAC;
    mux = new MuxOnCable(siteAt(locator), { hook, ...config }, hooks);
    wire = new Wire();
  }

  /** Sends new flows from a neighbour. Returns the last bytes of the addresses of their frames, as in "02>01". */
  async function sample(packet: (client: string) => Uint8Array, at: Wire): Promise<string> {
    at.receive();
    for (let count = 0; count < FLOWS; count++) wire.send(packet(`198.51.100.7:${port++}`), CLIENT_MAC, [], ownMac);
    const frames: Uint8Array[] = [];
    for (let waits = 0; waits < 20 && frames.length < FLOWS; waits++) {
      await setTimeout(5);
      frames.push(...at.receive());
    }
    const hex = (byte = 0): string => byte.toString(16).padStart(2, "0");
    const hops = new Set(frames.map((frame) => `${hex(frame[11])}>${hex(frame[5])}`));
    return frames.length === FLOWS ? [...hops].sort().join(" ") : `${frames.length} frames`;
  }

  /** Waits until the process and the kernel's program both forward all new flows to exactly these hops. */
  async function forwardsTo(hops: string, at = wire): Promise<void> {
    const fromVip = (client: string): Uint8Array => tcp(client.replace(/^[^:]*/, VIP), `${VIP}:80`, "S");
    await eventually(async () => expect(await sample(fromVip, at)).toBe(hops)); // these are for the process
    const byKernel = async (): Promise<readonly unknown[]> => {
      const before = mux.dataplane.forwardedByKernel().packets;
      const seen = await sample((client) => tcp(client, `${VIP}:80`, "S"), at);
      return [seen, mux.dataplane.forwardedByKernel().packets - before];
    };
    await eventually(async () => expect(await byKernel()).toEqual([hops, FLOWS]));
  }

  it("follows several routers, the loss of one, a new gateway and an IPv6 next hop", async () => {
    makeCable();
    for (const last of [1, 3, 4]) addNeighbour(`10.9.0.${last}`, last);
    addNeighbour("fe80::5", 5);
    ip("route add default nexthop via 10.9.0.1 nexthop via 10.9.0.3");
    start("10.0.0.1");
    await forwardsTo("02>01 02>03");
    ip("neigh del 10.9.0.1 dev eth0"); // it stays in the route, and answers no question
    await forwardsTo("02>03");
    ip("route replace default via 10.9.0.4");
    await forwardsTo("02>04");
    ip("route replace 0.0.0.0/0 via inet6 fe80::5 dev eth0");
    await forwardsTo("02>05");
    ip("route add 10.0.0.0/24 via 10.9.0.3");
    await forwardsTo("02>03");
    ip("route add default via 10.9.0.4 table 7");
    ip("rule add from 10.9.0.2 table 7");
    await forwardsTo("02>04");
    ip("rule del from 10.9.0.2 table 7");
  });

  it.each(["10.9.0.13", "fd00:9::13"])("reaches the host %s of its subnet without any router", async (host) => {
    makeCable();
    addNeighbour(host, 0x13);
    start(host, { router: null, routerIpv6: null });
    await forwardsTo("02>13");
    addNeighbour(host, 0x14);
    await forwardsTo("02>14");
    expect(mux.io.problem).toBeNull();
  });

  it("uses io.router in the place of the routing table's gateways", async () => {
    makeCable();
    addRouter();
    addNeighbour("10.9.0.3", 3);
    start("10.0.0.1", { fixed: { router: "10.9.0.3" as IpAddress } });
    await forwardsTo("02>03");
  });

  it("reaches a host behind another NIC, but prefers its own default route to that NIC's", async () => {
    makeCable();
    addNeighbour("10.9.0.1", 1);
    ip("route add default via 10.9.0.1 metric 200");
    ip("link add eth1 address 02:00:00:00:00:22 up type veth peer name far1");
    ip("link set far1 up");
    ip("address add 10.8.0.2/24 dev eth1");
    addNeighbour("10.8.0.1", 0x21, "eth1");
    ip("route add default via 10.8.0.1 metric 100");
    start("10.0.0.1");
    const back = new Wire("far1");
    try {
      await forwardsTo("02>01");
      ip("route add 10.0.0.0/24 via 10.8.0.1");
      await forwardsTo("22>21", back);
      ip("link set far1 down");
      await until(() => /no host can be reached/.test(mux.io.problem ?? ""));
    } finally {
      back.close();
      ip("link del eth1");
    }
  });

  it("says why it cannot forward, counts what it loses meanwhile, and recovers", async () => {
    makeCable();
    addRouter();
    start("10.0.0.1");
    await forwardsTo("02>01");
    const says = (problem: string | null): Promise<void> => eventually(() => expect(mux.io.problem).toBe(problem));
    ip("route del default");
    await says("no host can be reached: there is no route to 10.0.0.1");
    wire.send(tcp("198.51.100.7:80", `${VIP}:80`, "S"));
    await until(() => mux.io.counters.ringLosses!["router-unresolved"]! > 0);
    ip("address del 10.9.0.2/24 dev eth0");
    await says("eth0 has lost its address 10.9.0.2");
    ip("address add 10.9.0.22/24 dev eth0");
    addRouter();
    await forwardsTo("02>01"); // routers that have not noticed yet
    ip("link set far down");
    await says("eth0 has no carrier");
    ip("link set far up");
    ip("address add 10.9.0.2/24 dev eth0");
    addRouter();
    await says(null);
    wire.close();
    wire = new Wire();
    await forwardsTo("02>01");
  });

  it("follows the hardware address, the name, the queues and the MTU of its interface", async () => {
    makeCable({ queues: 4 });
    execFileSync("ethtool", ["-L", "eth0", "rx", "1", "tx", "4"]);
    execFileSync("ethtool", ["-L", "far", "rx", "4", "tx", "1"]);
    addRouter();
    start("10.0.0.1");
    await forwardsTo("02>01");
    ip("link set eth0 address 02:00:00:00:00:99");
    ownMac = Uint8Array.of(2, 0, 0, 0, 0, 0x99);
    addRouter();
    await forwardsTo("99>01");

    execFileSync("ethtool", ["-L", "eth0", "rx", "4"]);
    execFileSync("ethtool", ["-L", "far", "tx", "4"]);
    await forwardsTo("99>01");

    /** Returns the protocol of what the MUX sends for a segment of this size: 1 if it answers "too big". */
    const protocolFor = async (bytes: number): Promise<number> => {
      const segment = tcp("198.51.100.7:80", `${VIP}:80`, "A", { payload: new Uint8Array(bytes - 40) });
      wire.send(segment, ROUTER_MAC, [], ownMac);
      await setTimeout(20);
      const frame = wire.receive().at(-1);
      return frame === undefined ? 0 : read(frame.subarray(ETHERNET_BYTES)).protocol;
    };
    ip("link set eth0 mtu 1400");
    await eventually(async () => expect(await protocolFor(1_390)).toBe(1));
    for (const name of ["far", "eth0"]) ip(`link set ${name} mtu 2000`);
    await eventually(async () => expect(await protocolFor(1_900)).toBe(4));

    for (const words of ["eth0 down", "eth0 name card", "card up"]) ip(`link set ${words}`);
    addRouter("card");
    try {
      await forwardsTo("99>01");
    } finally {
      for (const words of ["card down", "card name eth0"]) ip(`link set ${words}`);
    }
  });

  it.each(["tcx", "classic"] as const)("opens an interface that is made again, with %s hooks", async (hooks) => {
    makeCable();
    addRouter();
    start("10.0.0.1", {}, hooks === "classic" ? hooks : undefined);
    await forwardsTo("02>01");
    wire.close();
    ip("link del eth0");
    await until(() => mux.io.problem === "there is no interface eth0");
    makeCable({ queues: 2 });
    addRouter();
    wire = new Wire();
    await forwardsTo("02>01");
    expect(mux.io.problem).toBeNull();
    if (hooks !== "classic") return;
    execFileSync("tc", ["qdisc", "del", "dev", "eth0", "clsact"]);
    await until(() => /ananta_mux_in/.test(String(execFileSync("tc", ["filter", "show", "dev", "eth0", "ingress"]))));
    await forwardsTo("02>01");
  });

  it.each([
    { description: "more queues than sockets", cable: { queues: 96 } },
    { description: "frames longer than a page", cable: { mtuBytes: 9_000 } },
  ])("loses no packet with $description", async ({ cable }) => {
    makeCable(cable);
    addRouter();
    ownMac = MUX_MAC;
    mux = new MuxOnCable(siteAt("10.0.0.1"), { hook });
    wire = new Wire("far", cable.mtuBytes === undefined);
    await forwardsTo("02>01");
  });
});
