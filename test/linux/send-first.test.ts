/** Backends of each kind send first from the ports of a rule, with real sockets and through the host's programs. */
import type { RemoteInfo, Socket } from "node:dgram";
import { once } from "node:events";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { silentLog } from "../kit/silent-log.js";
import { BareAgent } from "./bare-agent.js";
import { CLIENT, CONFIG, DIPS, FAMILIES, items, PLACES } from "./host-site.js";
import { isRoot, needsRoot } from "./namespace.js";
import { NODE, type Pod, podItems, RoutedSite, SERVER } from "./routed-site.js";

/** Both ends are odd, so that the kernel's trie has several blocks. The range reaches into the ephemeral ports. */
const [FIRST, LAST] = [32_701, 32_803];
const PHONE = 5_004;
const NEIGHBOUR = "10.9.0.1";

describe.skipIf(!isRoot)(`a rule with sendFirst (${needsRoot}, and nft)`, () => {
  let site: RoutedSite;
  let pod: Pod;
  let agent: BareAgent;

  async function start(hasOutbound: boolean): Promise<void> {
    const view = [...items(), ...podItems(pod, {})].flatMap((item): readonly HostItem[] => {
      if (item.kind === "outbound") return hasOutbound ? [item] : [];
      if (item.kind !== "endpoint" || item.protocol !== 17 || item.port !== 80) return [item];
      return [item, { ...item, port: FIRST, dipPort: FIRST, endPort: LAST, sendFirst: true }];
    });
    const dips = [...DIPS, ...pod.dips];
    agent = await BareAgent.start({ config: CONFIG, dips, items: view, lendsPorts: true, log: silentLog });
    await new Promise((resolve) => setTimeout(resolve, 100)); // the rules of nftables
  }

  /** Sends one datagram, and returns its source as the phone's answer names it. */
  async function seenBy(phone: string, socket: Socket): Promise<string> {
    socket.send("first", PHONE, phone);
    return String((await once(socket, "message"))[0]);
  }

  beforeAll(async () => {
    site = new RoutedSite();
    pod = site.plug("bridge", 2);
    for (const phone of [CLIENT.ipv4, CLIENT.ipv6, NEIGHBOUR as typeof CLIENT.ipv4]) {
      const socket = await site.udp(site.outside, phone.includes(":") ? "ipv6" : "ipv4", PHONE, phone);
      socket.on("message", (_, { address, port }) => socket.send(`${address} ${port}`, port, address));
    }
  });
  afterEach(() => {
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => site.close());

  it.each([
    ["with", true, [FIRST, LAST]],
    ["without", false, [FIRST + 1, LAST - 1]],
  ])("lets each kind of backend send as the VIP and get the answer, %s outbound NAT", async (_, hasOutbound, ports) => {
    await start(hasOutbound);
    for (const { network, vips } of [...PLACES.map((place) => ({ ...place, network: site.networkOf(place) })), pod])
      for (const family of FAMILIES)
        for (const port of ports) {
          const socket = await site.udp(network, family, port);
          // The later datagrams are those of an offloaded flow.
          for (let count = 0; count < 12; count++)
            expect(await seenBy(CLIENT[family], socket)).toBe(`${vips[family]} ${port}`);
        }
  });

  it("leaves the server's other datagrams alone", async () => {
    await start(false);
    const from = async (port: number, phone: string) => seenBy(phone, await site.udp(site.host, "ipv4", port));
    for (const port of [FIRST - 1, LAST + 1]) expect(await from(port, CLIENT.ipv4)).toBe(`${NODE.ipv4} ${port}`);
    expect(await from(32_767, NEIGHBOUR), "a phone on the LAN").toBe(`${SERVER.vips.ipv4} 32767`);
    expect(await from(32_768, NEIGHBOUR), "a query from an ephemeral port").toBe(`${NODE.ipv4} 32768`);

    const [service, caller] = [await site.udp(site.host, "ipv4", 32_710), await site.udp(site.outside, "ipv4")];
    service.on("message", (_, { address, port }) => service.send("answer", port, address));
    caller.send("direct", 32_710, NODE.ipv4);
    expect(((await once(caller, "message"))[1] as RemoteInfo).address, "an answer to a direct call").toBe(NODE.ipv4);
  });
});
