/**
 * The network of the embedded site, in one process: the router, the external clients and servers behind it, and the
 * backends with their NICs. MUXes and Host Agents are other processes, linked to this one by UDP on loopback.
 *
 *     client -> router -> MUX -> router -> host -> backend             inbound: to a VIP
 *     client <- router <------------------ host <- backend             reply: bypasses the MUX (Ananta §3.2.2)
 *
 * One timer drives all endpoints and generators. The fabric makes no decisions about flows: it only carries packets.
 */
import type { IpAddress } from "../lib/core/brands.js";
import type { Random } from "../lib/core/random.js";
import { decodeFrame, PacketFramer } from "../lib/dataplane/fabric-frame.js";
import type { DatagramSocket, Env, Timer } from "../lib/runtime/env.js";
import { HashServer } from "./bulk-transfer.js";
import { Endpoint } from "./endpoints/endpoint.js";
import { identityEcho, IdentityServer } from "./endpoints/identity-server.js";
import type { FlowGenerator } from "./flow-generator.js";
import { RouterModel, type EcmpMode, type RouterEvent, type RouterPort } from "./router-model.js";
import { BACKEND_PORT, BACKEND_UDP_PORT, BULK_PORT, SERVER_PORT, type SitePlan } from "./site.js";

/** Interval in ms of all timers: fine enough for retransmission at 200 ms. */
const TICK_MS = 20;
/** Time in ms after its last announcement at which a dead MUX loses its routes (the router's hold timer). */
const HOLD_TIME_MS = 1_000;

export interface FabricOptions {
  readonly ecmp: EcmpMode;
  /** Lower bound of the backends' retransmission time-out in ms; see `TCP_SETTINGS` for the default. */
  readonly rtoMinMs?: number;
}

export interface FabricCounters {
  /** Packets that an endpoint found damaged, by reason. They mean that a rewrite forgot a checksum. */
  readonly badPackets: ReadonlyMap<string, number>;
  readonly misdelivered: number;
  readonly retransmissions: number;
}

interface Ticking {
  tick(nowMs: number): void;
}

export class Fabric {
  readonly router: RouterModel;
  readonly clients: readonly Endpoint[];
  readonly servers: readonly Endpoint[];
  readonly clientsIpv6: readonly Endpoint[];
  readonly serversIpv6: readonly Endpoint[];
  readonly backends: readonly Endpoint[];
  onRouterEvent: (event: RouterEvent) => void = () => undefined;
  readonly #env: Env;
  readonly #rtoMinMs: number | undefined;
  readonly #framer = new PacketFramer();
  readonly #routerSocket: DatagramSocket;
  readonly #nics: readonly DatagramSocket[];
  readonly #locals = new Map<string, Endpoint>();
  readonly #generators = new Set<Ticking>();
  /** Packets waiting for the router, in order. The queue avoids recursion: endpoints reply from within `receive`. */
  readonly #queue: Uint8Array[] = [];
  #draining = false;
  #timer: Timer | null = null;
  #stopped = false;

  private constructor(
    env: Env,
    plan: SitePlan,
    sockets: { router: DatagramSocket; nics: readonly DatagramSocket[] },
    { ecmp, rtoMinMs }: FabricOptions,
  ) {
    const random = env.random.fork();
    this.#env = env;
    this.#rtoMinMs = rtoMinMs;
    this.#routerSocket = sockets.router;
    this.#nics = sockets.nics;
    const routes = new Map<IpAddress, RouterPort>();
    for (const host of plan.hosts) {
      const port: RouterPort = { kind: "host", name: host.name, address: host.wire };
      for (const { dip, locator } of host.backends) routes.set(locator ?? dip, port);
    }
    // MUXes relay packets to each other by their own addresses.
    for (const { name, address, addressIpv6, wire } of plan.muxes) {
      routes.set(address, { kind: "mux", name, address: wire });
      if (addressIpv6 !== undefined) routes.set(addressIpv6, { kind: "mux", name, address: wire });
    }
    for (const { addresses, wire } of plan.visitors)
      for (const address of addresses) routes.set(address, { kind: "host", name: "visitor", address: wire });
    for (const local of [...plan.clients, ...plan.servers, ...plan.clientsIpv6, ...plan.serversIpv6])
      routes.set(local, { kind: "local", name: local });
    this.router = new RouterModel({ ecmp, hashSeed: random.nextUint32(), holdTimeMs: HOLD_TIME_MS, routes });
    this.clients = plan.clients.map((address) => this.#local(address, random));
    this.servers = plan.servers.map((address) => this.#local(address, random));
    const backendPlans = plan.hosts.flatMap((host) =>
      host.backends.map((backend) => ({ ...backend, gateway: host.vmListen })),
    );
    // one socket per backend
    this.backends = backendPlans.map((backend, index) =>
      this.#backend(backend.dip, random, this.#nics[index]!, backend.gateway),
    );
    this.clientsIpv6 = plan.clientsIpv6.map((address) => this.#local(address, random));
    this.serversIpv6 = plan.serversIpv6.map((address) => this.#local(address, random));
    for (const server of [...this.servers, ...this.serversIpv6]) server.listen(SERVER_PORT, new IdentityServer());
    this.#routerSocket.listen((bytes, from) => this.#fromWire(bytes, from));
  }

  /** Binds the router's and the backends' sockets. Rejects with FAILED_PRECONDITION when a port is taken. */
  static async start(env: Env, plan: SitePlan, options: FabricOptions): Promise<Fabric> {
    const bound: DatagramSocket[] = [];
    const bind = async (address: string): Promise<DatagramSocket> => {
      const socket = await env.datagrams.bind(address);
      bound.push(socket);
      return socket;
    };
    try {
      const router = await bind(plan.router);
      const nics: DatagramSocket[] = [];
      for (const host of plan.hosts) for (const backend of host.backends) nics.push(await bind(backend.nic));
      const fabric = new Fabric(env, plan, { router, nics }, options);
      fabric.#schedule();
      return fabric;
    } catch (caught) {
      for (const socket of bound) socket.close();
      throw caught;
    }
  }

  /** Adds a generator, which is ticked until `remove`. */
  add(generator: FlowGenerator | Ticking): void {
    this.#generators.add(generator);
  }

  remove(generator: FlowGenerator | Ticking): void {
    this.#generators.delete(generator);
  }

  counters(): FabricCounters {
    const badPackets = new Map<string, number>();
    let misdelivered = 0;
    let retransmissions = 0;
    for (const { counters } of this.#endpoints) {
      for (const [reason, count] of counters.bad) badPackets.set(reason, (badPackets.get(reason) ?? 0) + count);
      misdelivered += counters.misdelivered;
      retransmissions += counters.retransmissions;
    }
    return { badPackets, misdelivered, retransmissions };
  }

  stop(): void {
    this.#stopped = true;
    this.#timer?.cancel();
    this.#routerSocket.close();
    for (const nic of this.#nics) nic.close();
  }

  #schedule(): void {
    this.#timer = this.#env.clock.setTimer(TICK_MS, () => {
      const nowMs = this.#env.clock.nowMs();
      for (const event of this.router.tick(nowMs)) this.onRouterEvent(event);
      for (const endpoint of this.#endpoints) endpoint.tick(nowMs);
      for (const generator of this.#generators) generator.tick(nowMs);
      if (!this.#stopped) this.#schedule();
    });
  }

  get #endpoints(): readonly Endpoint[] {
    return [...this.#locals.values(), ...this.backends];
  }

  #local(address: IpAddress, random: Random): Endpoint {
    const endpoint = new Endpoint(address, random.fork(), (packet) => this.#route(packet), this.#rtoMinMs);
    this.#locals.set(address, endpoint);
    return endpoint;
  }

  #backend(dip: IpAddress, random: Random, nic: DatagramSocket, gateway: string): Endpoint {
    const transmit = (packet: Uint8Array): void => nic.send(this.#framer.frame(packet), gateway);
    const backend = new Endpoint(dip, random.fork(), transmit, this.#rtoMinMs);
    backend.listen(BACKEND_PORT, new IdentityServer());
    backend.listen(BULK_PORT, new HashServer());
    backend.listenUdp(BACKEND_UDP_PORT, identityEcho);
    nic.listen((bytes) => {
      const frame = decodeFrame(bytes);
      if (frame?.kind === "packet") backend.receive(frame.packet, this.#env.clock.nowMs());
    });
    return backend;
  }

  #fromWire(bytes: Uint8Array, from: string): void {
    const frame = decodeFrame(bytes);
    if (frame === null) return;
    if (frame.kind === "packet") this.#route(frame.packet);
    else
      for (const event of this.router.announce(frame.announcement, from, this.#env.clock.nowMs()))
        this.onRouterEvent(event);
  }

  #route(packet: Uint8Array): void {
    this.#queue.push(packet);
    if (this.#draining) return;
    this.#draining = true;
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
      const port = this.router.forward(next);
      if (port === null) continue;
      if (port.kind !== "local") this.#routerSocket.send(this.#framer.frame(next), port.address);
      else this.#locals.get(port.name)?.receive(next, this.#env.clock.nowMs());
    }
    this.#draining = false;
  }
}
