/** `udpMapping: endpointIndependent` (RFC 4787 §4.1) with real sockets, through the host's eBPF programs. */
import type { RemoteInfo, Socket } from "node:dgram";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { silentLog } from "../kit/silent-log.js";
import { until } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { CLIENT, CONFIG, DIPS, FAMILIES, type Family, items, PLACES } from "./host-site.js";
import { isRoot, needsRoot, type Network } from "./namespace.js";
import { EXCEPTED, type Pod, podItems, RoutedSite } from "./routed-site.js";

/** Number of ranges of eight UDP ports for each backend. */
const RANGES = 64;
/** More flows to one destination than make it busy, so that the kernel gets ports for it. */
const BURST = 48;

interface Backend {
  readonly network: Network;
  readonly family: Family;
  readonly vip: IpAddress;
}

interface Peer {
  readonly address: IpAddress;
  readonly port: number;
  readonly socket: Socket;
}

describe.skipIf(!isRoot)(`endpoint-independent mapping of UDP (${needsRoot}, and nft)`, () => {
  let site: RoutedSite;
  let pod: Pod;
  let agent: BareAgent;
  /** Two ports at the client's address, and one at another. Like STUN servers, they say where a datagram came from. */
  const peers = { ipv4: [] as Peer[], ipv6: [] as Peer[] };
  let questions = 0;

  function view(isMapped: boolean, ranges = RANGES): readonly HostItem[] {
    return [...items(), ...podItems(pod, {})].flatMap((item): readonly HostItem[] => {
      if (item.kind === "outbound" && isMapped) return [{ ...item, udpMapping: "endpointIndependent" }];
      if (item.kind !== "range" || item.protocol !== 17) return [item];
      return Array.from({ length: ranges }, (_, at) => ({ ...item, range: item.range + at }));
    });
  }
  async function start(shown: readonly HostItem[]): Promise<void> {
    agent = await BareAgent.start({
      config: CONFIG,
      dips: [...DIPS, ...pod.dips],
      items: shown,
      lendsPorts: true,
      log: silentLog,
    });
  }

  /** Returns the socket's address and port as the peer sees them. */
  async function seenBy({ address, port }: Peer, socket: Socket): Promise<string> {
    const question = `${++questions}?`;
    let answer: string | undefined;
    const take = (message: Buffer): void => {
      if (message.toString().startsWith(question)) answer = message.toString().slice(question.length);
    };
    const ask = (): void => socket.send(question, port, address);
    const timer = setInterval(ask, 200);
    socket.on("message", take);
    ask();
    return until(`an answer of ${address} ${port}`, () => answer).finally(() => {
      clearInterval(timer);
      socket.off("message", take);
    });
  }

  /** Returns the one address and port that all peers see. */
  async function mappingOf(socket: Socket, family: Family): Promise<string> {
    const seen = new Set<string>();
    for (const peer of peers[family]) seen.add(await seenBy(peer, socket));
    expect([...seen]).toHaveLength(1);
    return [...seen][0]!;
  }

  beforeAll(async () => {
    site = new RoutedSite();
    pod = site.plug("bridge", 2);
    // After a restart, only destination ports below 1024 become busy.
    for (const family of FAMILIES)
      for (const [address, port] of [
        [CLIENT[family], 500],
        [CLIENT[family], 501],
        [EXCEPTED[family], 500],
      ] as const) {
        const socket = await site.udp(site.outside, family, port, address);
        socket.on("message", (message, from) =>
          socket.send(`${message.toString()}${from.address} ${from.port}`, from.port, from.address),
        );
        peers[family].push({ address, port, socket });
      }
  });
  afterEach(() => {
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => site.close());

  const backends = (): readonly Backend[] =>
    [...PLACES.map((place) => ({ network: site.networkOf(place), vips: place.vips })), pod].flatMap(
      ({ network, vips }) => FAMILIES.map((family) => ({ network, family, vip: vips[family] })),
    );

  async function open({ network, family }: Backend, count: number): Promise<Socket[]> {
    const sockets: Socket[] = [];
    while (sockets.length < count) sockets.push(await site.udp(network, family));
    return sockets;
  }

  /** Opens this many sockets, and expects that each has a port of the backend's VIP for itself. */
  async function mapNew(backend: Backend, count: number): Promise<readonly string[]> {
    const mappings = await Promise.all((await open(backend, count)).map((socket) => mappingOf(socket, backend.family)));
    expect(new Set(mappings).size, backend.vip).toBe(count);
    expect(new Set(mappings.map((one) => one.split(" ")[0]))).toEqual(new Set([backend.vip]));
    return mappings;
  }

  it("shows each socket with one port of its own to all peers", async () => {
    await start(view(true));
    for (const backend of backends()) await mapNew(backend, BURST);
  });

  it("lets a peer in only after the socket has sent to its address", async () => {
    await start(view(true));
    for (const backend of backends()) {
      const [first, second, other] = peers[backend.family] as [Peer, Peer, Peer];
      const socket = await site.udp(backend.network, backend.family);
      const mapping = await seenBy(first, socket);
      const heard: string[] = [];
      socket.on("message", (message: Buffer, from: RemoteInfo) => heard.push(`${from.address} ${message.toString()}`));
      const send = (text: string) =>
        new Promise((sent) => other.socket.send(text, Number(mapping.split(" ")[1]), backend.vip, sent));
      await send("uninvited");
      await seenBy(second, socket); // its answer passes the agent after that datagram
      expect(await seenBy(other, socket)).toBe(mapping);
      await send("invited");
      await until(() => heard.includes(`${other.address} invited`));
      expect(heard.join(), backend.vip).not.toContain("uninvited");
    }
  });

  it("goes on in the kernel without an agent, and the next agent keeps it for new peers", async () => {
    await start(view(true, 1));
    const mapped: { backend: Backend; socket: Socket; ask: () => Promise<string>; mapping: string }[] = [];
    for (const backend of backends()) {
      const socket = await site.udp(backend.network, backend.family);
      const ask = () => seenBy(peers[backend.family][0]!, socket);
      mapped.push({ backend, socket, ask, mapping: await ask() });
    }
    await until("all flows to be offloaded", async () => {
      for (const { ask } of mapped) await ask();
      return agent.gauge("known-flows") === mapped.length;
    });
    agent.kill();
    for (const { ask, mapping } of mapped) expect(await ask()).toBe(mapping);
    await start(view(true, 1));
    for (const { backend, socket, mapping } of mapped) {
      expect(await mapNew(backend, 7), "the other ports of the range").not.toContain(mapping);
      expect(await mappingOf(socket, backend.family)).toBe(mapping);
    }
  });

  it("holds for new sockets when it is switched on after the kernel has begun flows", async () => {
    await start(view(false));
    for (const backend of backends()) {
      agent.apply(view(false));
      await Promise.all((await open(backend, BURST)).map((socket) => seenBy(peers[backend.family][0]!, socket)));
      const portSets = agent.dataplane.kernelPortSets();
      agent.apply(view(true));
      expect(agent.dataplane.kernelPortSets(), "those of UDP are gone").toBeLessThan(portSets);
      await mapNew(backend, 8);
    }
  });
});
