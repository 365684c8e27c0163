/**
 * A host with one backend of each kind, its neighbour "outside", which acts as client, MUX and router, and a Host
 * Agent. All of it runs in this process, which is in the host's network namespace.
 *
 *     outside 10.9.0.1 --- eth0, host 10.9.0.2 --+-- veth   container 10.1.1.1
 *     (198.51.100.2)       (itself a backend)    `-- tap    vm        10.1.2.1
 */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createSocket, type Socket as UdpSocket } from "node:dgram";
import { writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { fileURLToPath } from "node:url";
import type { DipConfig, LinuxIoConfig } from "../../agent/config.js";
import type { DipId, IpAddress, MuxId, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { type BpfMap, BpfObject } from "../../lib/linux/bpf/bpf.js";
import { addressKey } from "../../agent/kernel/host-programs.js";
import { TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { DEADLINE_MS } from "../kit/until.js";
import { enterNetwork, ip, Network, showNetworkInSys } from "./namespace.js";
import { TapCable } from "./tap-cable.js";

/** Location of a service. */
export interface Place {
  readonly name: "container" | "vm" | "server";
  /** Interface on the host's side; null: the server itself. */
  readonly nic: string | null;
  readonly dips: Readonly<Record<Family, IpAddress>>;
  readonly vips: Readonly<Record<Family, IpAddress>>;
}
export type Family = "ipv4" | "ipv6";
export const FAMILIES: readonly Family[] = ["ipv4", "ipv6"];

const place = (number: number, name: Place["name"], nic: string | null, ipv4: string, ipv6: string): Place => ({
  name,
  nic,
  dips: { ipv4: ipv4 as IpAddress, ipv6: ipv6 as IpAddress },
  vips: { ipv4: `203.0.113.${number}` as IpAddress, ipv6: `2001:db8:113::${number}` as IpAddress },
});
export const PLACES: readonly Place[] = [
  place(1, "container", "con0", "10.1.1.1", "fd00:1::1"),
  place(2, "vm", "tap0", "10.1.2.1", "fd00:2::1"),
  place(3, "server", null, "10.9.0.2", "fd00:9::2"),
];

export const CLIENT = { ipv4: "198.51.100.2" as IpAddress, ipv6: "2001:db8:51::2" as IpAddress };
export const CONFIG: LinuxIoConfig = {
  kind: "linux",
  interface: "eth0",
  ownAddress: "10.9.0.2" as IpAddress,
  ownAddressIpv6: "fd00:9::2" as IpAddress,
  router: "10.9.0.1" as IpAddress,
  routerIpv6: "fd00:9::1" as IpAddress,
  mtuBytes: 1_500,
  given: { mtu: 1_500 },
  gateways: [],
  fast: true,
};

export const DIPS: readonly DipConfig[] = PLACES.flatMap(({ nic, dips }) =>
  FAMILIES.map((family) => ({ tenant: "default", address: dips[family], locator: dips[family], nic })),
);
export const dipIdOf = (address: IpAddress): DipId => (DIPS.findIndex((dip) => dip.address === address) + 1) as DipId;

/** Port of the services on every backend; on its VIPs it is port 80. */
export const SERVICE = 8_080;
const RANGE = 200;
/** True if `items` grants the port to a DIP. */
export const isLent = (port: number): boolean => port >> 3 === RANGE;
/** Signs FastPath messages to each DIP. */
export const FASTPATH_KEY = Uint8Array.from({ length: 16 }, (_, at) => at);
export const MUX_ID = 1 as MuxId;

/**
 * Every DIP has a VIP with rules for TCP and UDP, and ports for outbound flows. `groups`: security groups of the DIPs.
 */
export function items(groups?: readonly string[]): readonly HostItem[] {
  const found: HostItem[] = [
    { kind: "mux", muxId: MUX_ID, address: CONFIG.router!, addressIpv6: CONFIG.routerIpv6! },
    { kind: "site", hashKey: new Uint8Array(8) },
  ];
  for (const { dips, vips } of PLACES)
    for (const family of FAMILIES) {
      const [address, vip] = [dips[family], vips[family]];
      const dipId = dipIdOf(address);
      const vipId = Number(dipId) as VipId;
      const dip = {
        kind: "dip",
        dipId,
        address,
        locator: address,
        tenant: "default",
        fastpathKey: FASTPATH_KEY,
      } as const;
      found.push(groups === undefined ? dip : { ...dip, groups });
      found.push({ kind: "outbound", dipId, vipId, vip });
      for (const protocol of [6, 17] as const) {
        found.push({ kind: "endpoint", vipId, vip, protocol, port: 80, dipId, dipPort: SERVICE });
        found.push({ kind: "range", vipId, vip, protocol, range: RANGE, dipId });
      }
    }
  return found;
}

const tunnel = fileURLToPath(new URL("tunnel.bpf.o", import.meta.url));

export class HostSite {
  /** The host's network namespace, in which this process runs. */
  readonly host: Network;
  readonly outside: Network;
  readonly #networks = new Map<string, Network>();
  readonly #cable: TapCable;
  readonly #closing: (() => void)[] = [];
  /** Both ends of all TCP connections. */
  readonly #sockets: Socket[] = [];
  /** Locators by VIP. */
  #backends: BpfMap | null = null;

  constructor() {
    enterNetwork();
    showNetworkInSys();
    this.host = new Network();
    this.outside = Network.create();
    forward(); // the worst case: the kernel would forward what the agent does not take
    this.connectUplink();

    for (const { name, nic } of PLACES) if (nic !== null) this.#networks.set(name, Network.create());
    this.#cable = new TapCable("tap0", "far0");
    ip("link", "add", "con0", "type", "veth", "peer", "name", "far1");
    this.connectBackend("vm", "far0");
    this.connectBackend("container", "far1");
  }

  /** Network namespace of the place's service. */
  networkOf({ name }: Place): Network {
    return this.#networks.get(name) ?? this.host;
  }

  /** Creates the cable between the host and its router. */
  connectUplink(): void {
    // Longer than any route says, so that the outer header has room.
    ip("link", "add", "eth0", "mtu", "1600", "type", "veth", "peer", "name", "out0", "mtu", "1600");
    this.outside.take("out0");
    this.outside.run(() => this.#makeOutside());
    this.raise("eth0");
  }

  /** Takes an interface of the host up, with what it loses when it goes down. */
  raise(name: string): void {
    ip("link", "set", name, "up");
    const addresses = name === "eth0" ? ["10.9.0.2/24", "fd00:9::2/64"] : ["169.254.1.1/32", "fe80::1/64"];
    for (const address of addresses) ip("addr", "replace", address, "dev", name, "nodad");
    if (name === "eth0")
      for (const router of ["10.9.0.1", "fd00:9::1"]) ip("route", "replace", "default", "via", router);
  }

  /** `far`: the backend's end of the cable, still in the host's network namespace. */
  connectBackend(name: Place["name"], far: string): void {
    const { nic, dips } = PLACES.find((other) => other.name === name)!;
    const network = this.#networks.get(name)!;
    network.take(far);
    this.raise(nic!);
    network.run(() => {
      ip("link", "set", far, "name", "eth0");
      ip("link", "set", "eth0", "up");
      ip("addr", "add", `${dips.ipv4}/32`, "dev", "eth0");
      ip("addr", "add", `${dips.ipv6}/128`, "dev", "eth0", "nodad");
      ip("route", "add", "169.254.1.1/32", "dev", "eth0");
      ip("route", "add", "default", "via", "169.254.1.1", "dev", "eth0", "src", dips.ipv4);
      ip("route", "add", "default", "via", "fe80::1", "dev", "eth0", "src", dips.ipv6);
    });
    // For a datagram from a link-local address, Node looks up the interface's name in this network.
    const index = network.run(() => ifNameToIndex("eth0"));
    ip("link", "add", `same${index}`, "index", `${index}`, "type", "bridge");
  }

  /**
   * Starts a TCP service that first sends the peer's address and then echoes, and a UDP service on each of the
   * addresses that returns the peer's address. Like a DNS server, the UDP service answers from the address to which the
   * request was sent.
   */
  async serve(where: Network, addresses: Readonly<Record<Family, IpAddress>>): Promise<void> {
    const server = createServer((socket) => {
      this.#sockets.push(socket.on("error", () => undefined));
      try {
        // For a link-local address, Node looks up the interface's name. A test may have deleted it under a health
        // check.
        socket.write(`${plain(where.run(() => socket.remoteAddress))} ${socket.remotePort}\n`);
        socket.pipe(socket);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== "ENXIO") throw error;
      }
    });
    await (
      await where.open(() => ({ ready: once(server.listen(SERVICE), "listening") }))
    ).ready;
    this.#closing.push(() => server.close());
    for (const family of FAMILIES) {
      const udp = createSocket(family === "ipv4" ? "udp4" : "udp6");
      udp.on("message", (_message, from) => udp.send(plain(from.address), from.port, from.address));
      await (
        await where.open(() => ({ ready: once(udp.bind(SERVICE, addresses[family]), "listening") }))
      ).ready;
      this.#closing.push(() => udp.close());
    }
  }

  /**
   * Makes the service of each call send a line, and blocks until TCP has had no answer to it twice, or the connection
   * has ended. An agent in this process does not run meanwhile. `where`: the network of the services.
   */
  sendUnanswered(where: Network, calls: readonly Call[], line: string): void {
    const ports = calls.map(({ peer }) => peer.port);
    for (const socket of this.#sockets) if (ports.includes(socket.remotePort ?? 0)) socket.write(`${line}\n`);
    const sockets = `ss -HOtni state established '( ${ports.map((port) => `dport = :${port}`).join(" or ")} )'`;
    const script = `while ${sockets} | grep -qv 'backoff:[2-9]'; do sleep 0.05; done`;
    where.run(() => execFileSync("sh", ["-c", script], { timeout: DEADLINE_MS }));
  }

  /** Sends the packets of all clients of the VIP to this locator. */
  lead(vip: IpAddress, locator: IpAddress): void {
    this.#backends?.set(addressKey(addressWords(vip)!), addressKey(addressWords(locator)!));
  }

  /** Opens a connection from there. Rejects if it is refused. */
  async call(where: Network, host: string, port: number): Promise<Call> {
    const socket = await this.knock(where, host, port);
    await once(socket, "connect");
    socket.on("error", () => undefined);
    const call = new Call(socket);
    await call.greet();
    return call;
  }

  /** The same, without waiting for the connection. */
  async knock(where: Network, host: string, port: number): Promise<Socket> {
    const make = (): Socket => connect({ host, port });
    const socket = await where.open(make);
    this.#sockets.push(socket);
    return socket;
  }

  /**
   * Ends all TCP connections so that no kernel remembers them. A closed one would repeat its FIN to the next agent,
   * which counts it as a flow, and an open one would refuse the SYN that gets its SNAT port.
   */
  async hangUp(): Promise<void> {
    const open = this.#sockets.splice(0).filter((socket) => !socket.destroyed);
    const closed = open.map((socket) => new Promise((resolve) => socket.once("close", resolve)));
    for (const socket of open)
      if (socket.connecting) socket.destroy();
      else socket.resetAndDestroy();
    await Promise.all(closed);
  }

  /** Sends a datagram until an answer comes, and returns that. */
  async ask(where: Network, host: string, port: number): Promise<string> {
    const make = (): UdpSocket => {
      const socket = createSocket(host.includes(":") ? "udp6" : "udp4");
      socket.bind();
      return socket;
    };
    const socket = await where.open(make);
    const timer = setInterval(() => socket.send("question", port, host), 200);
    socket.send("question", port, host);
    const [answer] = (await once(socket, "message")) as [Buffer];
    clearInterval(timer);
    socket.close();
    return answer.toString();
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
    for (const close of this.#closing.reverse()) close();
    this.#cable.close();
    for (const network of [this.host, this.outside, ...this.#networks.values()]) network.close();
  }

  #makeOutside(): void {
    forward();
    // packets from one host to another leave by the interface on which they arrived
    writeFileSync("/proc/sys/net/ipv4/conf/all/send_redirects", "0");
    ip("link", "set", "out0", "name", "eth0");
    // Neighbour solicitations need the link-local address, and calls fail if it is tentative for too long.
    writeFileSync("/proc/sys/net/ipv6/conf/eth0/accept_dad", "0");
    for (const address of ["10.9.0.1/24", "fd00:9::1/64"]) ip("addr", "add", address, "dev", "eth0", "nodad");
    for (const address of [`${CLIENT.ipv4}/32`, `${CLIENT.ipv6}/128`])
      ip("addr", "replace", address, "dev", "lo", "nodad");
    ip("link", "set", "eth0", "up");
    ip("route", "add", "203.0.113.0/24", "via", "10.9.0.2", "src", CLIENT.ipv4, "mtu", "1500");
    ip("route", "add", "2001:db8:113::/48", "via", "fd00:9::2", "src", CLIENT.ipv6, "mtu", "1500");
    for (const { nic, dips } of PLACES)
      if (nic !== null) {
        ip("route", "add", dips.ipv4, "via", "10.9.0.2");
        ip("route", "add", dips.ipv6, "via", "fd00:9::2");
      }
    const object = new BpfObject(tunnel);
    this.#backends = object.map("backends");
    for (const { dips, vips } of PLACES) for (const family of FAMILIES) this.lead(vips[family], dips[family]);
    new TcHook(ifNameToIndex("eth0"), "egress").attach(object.program("encapsulate"), "encapsulate");
  }
}

function forward(): void {
  writeFileSync("/proc/sys/net/ipv4/ip_forward", "1");
  writeFileSync("/proc/sys/net/ipv6/conf/all/forwarding", "1");
}

const plain = (address = ""): string => address.replace("::ffff:", "");

/** A connection to a service. */
export class Call {
  readonly socket: Socket;
  /** The client's address and port as the service sees them. */
  peer = { address: "", port: 0 };
  #text = "";
  #arrived: () => void = () => undefined;

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on("data", this.#take).on("close", () => {
      this.#arrived();
    });
  }

  async greet(): Promise<void> {
    const [address = "", port] = (await this.#line())?.split(" ") ?? [];
    this.peer = { address, port: Number(port) };
  }

  /** Returns the echo, or undefined when the connection has ended. */
  async echo(text: string): Promise<string | undefined> {
    this.socket.write(`${text}\n`);
    return this.#line();
  }

  /** Sends these bytes, and returns the hash of the same number of bytes that come back. */
  async hashOfEcho(bytes: Uint8Array): Promise<string> {
    const sum = createHash("sha256");
    let left = bytes.length;
    this.socket.off("data", this.#take).write(bytes);
    await new Promise<void>((resolve, reject) => {
      this.socket.once("close", () => reject(new Error(`the connection ended ${left} bytes before its echo`)));
      const take = (chunk: Uint8Array): void => {
        sum.update(chunk);
        left -= chunk.length;
        if (left > 0) return;
        this.socket.off("data", take).on("data", this.#take);
        resolve();
      };
      this.socket.on("data", take);
    });
    return sum.digest("hex");
  }

  readonly #take = (chunk: Buffer): void => {
    this.#text += chunk.toString("latin1");
    this.#arrived();
  };

  async #line(): Promise<string | undefined> {
    while (!this.#text.includes("\n")) {
      if (this.socket.destroyed) return undefined;
      await new Promise<void>((resolve) => (this.#arrived = resolve));
    }
    const [line = "", ...rest] = this.#text.split("\n");
    this.#text = rest.join("\n");
    return line;
  }
}
