/** A member of the pools of `backends.ts`, whose service can stop, hang or answer late. */
import type { Port } from "../../lib/core/brands.js";
import type { Endpoint, TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { reverse, type Tuple } from "../../sandbox/endpoints/packets.js";
import { synIn } from "./segments.js";
import type { SimSite } from "./site.js";

export const POOLS = [
  { name: "hash", port: 600 as Port, balance: "hash" },
  { name: "least", port: 610 as Port, balance: "leastConnections" },
] as const;

/** A backend with a service for both pools, which echoes. */
export class Backend implements TcpApplication {
  /** Its own host, or its carriers. */
  readonly hosts: readonly string[];
  readonly isAgentless: boolean;
  readonly endpoint: Endpoint;
  /** "full": its accept queue is, so it drops SYNs. */
  state: "listening" | "closed" | "full" = "closed";
  /** Time in ms of the last change of `state`, and at which its connections were last ended. */
  changedMs = 0;
  killedMs = -Infinity;
  /** Time in ms by which the backend gets its packets late. */
  delayMs = 0;
  onPacket: (packet: Uint8Array) => void = () => undefined;
  /** Called for each connection that the service accepts, with the client or a carrier as the source. */
  onConnection: (tuple: Tuple) => void = () => undefined;
  readonly #site: SimSite;
  readonly #connections = new Set<TcpHandle>();
  #busyUntilMs = 0;

  constructor(site: SimSite, endpoint: Endpoint, place: { host: string } | { carriers: readonly string[] }) {
    this.#site = site;
    this.isAgentless = "carriers" in place;
    this.hosts = "carriers" in place ? place.carriers : [place.host];
    this.endpoint = endpoint;
    const receive = endpoint.receive.bind(endpoint);
    const { world } = site;
    const take = (packet: Uint8Array): void => {
      this.onPacket(packet);
      if (this.state !== "full" || synIn(packet) === null) receive(packet, world.nowMs);
    };
    endpoint.receive = (packet, nowMs) => {
      if (this.delayMs === 0 && nowMs > this.#busyUntilMs) {
        take(packet);
        return;
      }
      this.#busyUntilMs = Math.max(this.#busyUntilMs, nowMs + this.delayMs);
      const copy = packet.slice();
      world.clock.schedule(this.#busyUntilMs - nowMs, () => take(copy));
    };
    endpoint.listenUdp(POOLS[0].port, (payload, _, reply) => reply(payload));
    this.become("listening");
  }

  become(state: Backend["state"]): void {
    for (const { port } of POOLS) {
      this.endpoint.unlisten(port);
      if (state !== "closed") this.endpoint.listen(port, this);
    }
    this.state = state;
    this.changedMs = this.#site.world.nowMs;
  }

  /** Closes the ports, and resets all connections. */
  kill(): void {
    this.become("closed");
    this.killedMs = this.changedMs;
    for (const connection of this.#connections) connection.abort();
  }

  connected(connection: TcpHandle): void {
    this.#connections.add(connection);
    this.onConnection(reverse(connection.tuple));
  }

  received(connection: TcpHandle, payload: Uint8Array): void {
    connection.send(payload);
  }

  peerClosed(connection: TcpHandle): void {
    connection.close();
  }

  ended(connection: TcpHandle): void {
    this.#connections.delete(connection);
  }
}
