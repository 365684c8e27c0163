/**
 * Workload of three pools with the same members: one that is fenced, one that is available, and one whose members share
 * the flows. Each member runs a stand-in for a database, and clients write to them all the time. `pool-faults.ts` stops
 * the stand-ins and moves their roles; `pool-watch.ts` has the invariants.
 */
import type { IpAddress, Port } from "../../lib/core/brands.js";
import { operator } from "../../manager/api/methods.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import type { Endpoint, TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { DEMO_VIP } from "../../sandbox/site.js";
import { poolObject, ruleObject, vipObject } from "../site/site-objects.js";
import { CALL_MS, Client, type ClientCounters } from "./clients.js";
import type { SimSite } from "./site.js";

export const POOL_NAMES = ["fenced", "available", "shared"] as const;
export type PoolName = (typeof POOL_NAMES)[number];

const EVERY_SECOND = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
/** Interval in ms of new connections, and of writes on a lasting one. A fenced pool is judged by its packets. */
const WRITE_MS: Readonly<Record<PoolName, number>> = { fenced: 200, available: 1_000, shared: 1_000 };
/** Time in ms after which a client gives up a connection without an answer. */
const ANSWER_MS = 700;
const encode = (text: string): Uint8Array => new TextEncoder().encode(text);
const WRITE = encode("write");

/** Stand-in for a database. One port answers each write with the backend's address, and the next tells the role. */
export class Service {
  readonly host: string;
  readonly endpoint: Endpoint;
  readonly #pool: Pool;
  #isRunning = false;

  constructor(pool: Pool, host: string, endpoint: Endpoint) {
    this.#pool = pool;
    this.host = host;
    this.endpoint = endpoint;
  }

  get isRunning(): boolean {
    return this.#isRunning;
  }

  /** True if a health check would succeed now. */
  get works(): boolean {
    return this.#isRunning && (this.#pool.primary ?? this) === this;
  }

  start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    const { port, rolePort } = this.#pool;
    const role = (): string => `HTTP/1.1 ${this.works ? 200 : 503} Role\r\nContent-Length: 0\r\n\r\n`;
    this.endpoint.listen(rolePort, answering(role));
    this.endpoint.listen(
      port,
      answering(() => this.endpoint.address),
    );
  }

  stop(): void {
    this.#isRunning = false;
    for (const port of [this.#pool.port, this.#pool.rolePort]) this.endpoint.unlisten(port);
  }
}

const answering = (answer: () => string): TcpApplication => ({
  received: (connection) => connection.send(encode(answer())),
  peerClosed: (connection) => connection.close(),
  ended: () => undefined,
});

export class Pool {
  readonly name: PoolName;
  /** Port of the VIP and of the members. */
  readonly port: Port;
  readonly rolePort: Port;
  readonly services: readonly Service[];
  /** Null: the pool has no roles. */
  primary: Service | null;
  /** The member that has answered a new connection last, and the time in ms at which that was opened. */
  reached: { readonly dip: string; readonly openedMs: number } | null = null;

  constructor(name: PoolName, { fabric, layout, plan }: SimSite) {
    this.name = name;
    this.port = (500 + 10 * POOL_NAMES.indexOf(name)) as Port;
    this.rolePort = (this.port + 1) as Port;
    // The first host has two members.
    this.services = layout.hosts.flatMap((host, at) =>
      host.backends.slice(0, at === 0 ? 2 : 1).map(({ dip }) => {
        const endpoint = fabric!.backends.find(({ address }) => address === dip)!; // the network has started
        return new Service(this, host.name, endpoint);
      }),
    );
    this.primary = plan.pools?.byRole.includes(name) === true ? this.services[0]! : null; // a site has a host
    for (const service of this.services) service.start();
  }

  get object(): ApiObject {
    const byRole = { protocol: "http", port: this.rolePort, path: "/primary", ...EVERY_SECOND };
    const dips = this.services.map(({ endpoint }) => endpoint.address);
    return poolObject(this.name, dips, {
      maxMembers: dips.length,
      ...(this.name === "shared" ? {} : { singleActive: this.name }),
      ...(this.primary === null
        ? { probe: { protocol: "tcp", ...EVERY_SECOND } }
        : { probe: byRole, allDown: "reject", tcpOnDown: "reset" }),
    });
  }
}

/** A client's connection. One that does not last is closed after its first answer. */
class Writer implements TcpApplication {
  hasEnded = false;
  readonly #pool: Pool;
  readonly #lasts: boolean;
  readonly #openedMs: number;
  readonly #connection: TcpHandle;
  /** Time in ms of the oldest write without an answer. */
  #waitsSinceMs: number;

  constructor(pool: Pool, client: Endpoint, lasts: boolean, nowMs: number) {
    this.#pool = pool;
    this.#lasts = lasts;
    this.#openedMs = this.#waitsSinceMs = nowMs;
    this.#connection = client.connect(DEMO_VIP, pool.port, this, nowMs);
  }

  tick(nowMs: number): void {
    if (nowMs - this.#waitsSinceMs >= ANSWER_MS) this.#connection.abort();
    else if (this.#lasts && this.#waitsSinceMs === Infinity && this.#connection.send(WRITE)) this.#waitsSinceMs = nowMs;
  }

  connected(connection: TcpHandle): void {
    connection.send(WRITE);
  }

  received(connection: TcpHandle, payload: Uint8Array): void {
    this.#waitsSinceMs = Infinity;
    if (this.#lasts) return;
    this.#pool.reached = { dip: new TextDecoder().decode(payload), openedMs: this.#openedMs };
    connection.abort(); // fewer packets than a close
  }

  ended(): void {
    this.hasEnded = true;
  }
}

export class Pools extends Client {
  readonly all: readonly Pool[];

  /** The site's network must have started. */
  constructor(site: SimSite, counters: ClientCounters) {
    super(site, "pools", counters);
    this.all = POOL_NAMES.map((name) => new Pool(name, site));
  }

  get objects(): readonly ApiObject[] {
    const rules = this.all.map(({ name, port }) => ruleObject(`tcp/${port} -> ${name}:${port}`));
    return [...this.all.map(({ object }) => object), vipObject("pools", DEMO_VIP, { rules })];
  }

  named(name: PoolName): Pool {
    return this.all[POOL_NAMES.indexOf(name)]!; // in the same order
  }

  /** Starts the writes, which go on until the end of the world. */
  start(): void {
    for (const pool of this.all) this.#write(pool);
  }

  /** Calls `SwitchPool` until it is answered, or the faults end. `dip` "": the next member. */
  switchPool(name: PoolName, dip: IpAddress | ""): void {
    const request = { origin: { session: this.api.newSession().id, sequence: 1 }, tenant: "default", name, dip };
    this.loop(async () => {
      await this.untilAnswered(async (channel) =>
        this.stopping ? null : channel.call(operator.switchPool, request, { deadlineMs: CALL_MS }),
      );
    });
  }

  #write(pool: Pool): void {
    const fabric = this.site.fabric!; // see the constructor
    const open = (lasts: boolean, nowMs: number): Writer =>
      new Writer(pool, fabric.clients[this.random.below(fabric.clients.length)]!, lasts, nowMs); // below length
    let lasting: readonly (Writer | null)[] = [null, null];
    let brief: readonly Writer[] = [];
    let nextMs = 0;
    fabric.add({
      tick: (nowMs) => {
        if (nowMs < nextMs) return;
        nextMs = nowMs + WRITE_MS[pool.name];
        for (const writer of [...lasting, ...brief]) if (writer?.hasEnded === false) writer.tick(nowMs);
        lasting = lasting.map((writer) => (writer?.hasEnded === false ? writer : open(true, nowMs)));
        brief = [...brief.filter(({ hasEnded }) => !hasEnded), open(false, nowMs)];
      },
    });
  }
}
