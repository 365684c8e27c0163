/** A site whose backends run a stand-in for a replicated database: a port for writes, and one that tells the role. */
import type { Port } from "../../lib/core/brands.js";
import type { Endpoint, TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { line } from "../../sandbox/endpoints/identity-server.js";
import { Call } from "./call.js";
import { type Desk, type Run, startAnanta } from "./desk.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

export const VIP = "203.0.113.10";
export const DIPS = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
export const DATA_PORT = 5432 as Port;
export const ROLE_PORT = 8008 as Port;
const EVERY_SECOND = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
export const ROLE_CHECK = { protocol: "http", port: ROLE_PORT, path: "/primary", ...EVERY_SECOND };
export const PORT_CHECK = { protocol: "tcp", ...EVERY_SECOND };
/** Fields of a pool that leads to the primary alone. */
export const PRIMARY_ONLY = { probe: ROLE_CHECK, allDown: "reject", tcpOnDown: "reset" };

export class Database {
  isPrimary = false;
  /** False: it takes the connection of a health check, and gives no answer. */
  tellsRole = true;
  writes = 0;
  /** Connections that have had a write, and have not ended. */
  readonly connections = new Set<TcpHandle>();
  readonly #backend: Endpoint;
  readonly #name: string;

  constructor(backend: Endpoint, name: string) {
    this.#backend = backend;
    this.#name = name;
    this.start();
  }

  start(): void {
    this.#backend.listen(DATA_PORT, {
      received: (connection) => {
        this.writes++;
        this.connections.add(connection);
        connection.send(line(this.#name));
      },
      peerClosed: (connection) => connection.close(),
      ended: (connection) => this.connections.delete(connection),
    });
    this.#backend.listen(ROLE_PORT, {
      received: (connection) => {
        const answer = `HTTP/1.1 ${this.isPrimary ? 200 : 503} Role\r\nContent-Length: 0\r\n\r\n`;
        if (this.tellsRole) connection.send(new TextEncoder().encode(answer));
      },
      peerClosed: (connection) => connection.close(),
      ended: () => undefined,
    });
  }

  stop(): void {
    for (const port of [DATA_PORT, ROLE_PORT]) this.#backend.unlisten(port);
  }
}

/** A connection that writes once, and then stays idle. */
export class Session implements TcpApplication {
  answer = "";
  end: string | null = null;
  readonly #connection: TcpHandle;

  constructor(site: WholeSite, from: Endpoint = site.clients[0]!) {
    const { address, port } = destination(VIP, DATA_PORT);
    this.#connection = from.connect(address, port, this, site.nowMs);
  }

  get tuple(): TcpHandle["tuple"] {
    return this.#connection.tuple;
  }

  connected(connection: TcpHandle): void {
    connection.send(line("write"));
  }

  write(): void {
    this.#connection.send(line("write"));
  }

  received(_: TcpHandle, payload: Uint8Array): void {
    this.answer = new TextDecoder().decode(payload).trim();
  }

  ended(_: TcpHandle, how: string): void {
    this.end = how;
  }
}

export class DatabaseSite {
  readonly site: WholeSite;
  /** The database of each host, which answers with "db1", "db2" or "db3". */
  readonly databases: readonly Database[];

  private constructor(site: WholeSite) {
    this.site = site;
    this.databases = DIPS.map((_, at) => new Database(site.backend(at + 1), `db${at + 1}`));
  }

  /** Starts a site without a pool, whose first database is the primary. */
  static async start(name: string, options: Partial<WholeSiteOptions> = {}): Promise<DatabaseSite> {
    const shape = { hosts: DIPS.map((dip) => [dip]), muxes: 3, managers: 3 };
    const started = new DatabaseSite(await WholeSite.start({ name, ...shape, ...options }));
    started.promote(1);
    return started;
  }

  db(n: number): Database {
    return this.databases[n - 1]!;
  }

  /** Makes database n the only primary; 0: none. */
  promote(n: number): void {
    for (const [at, database] of this.databases.entries()) database.isPrimary = at + 1 === n;
  }

  /** Applies the pool "db" with these fields, and the VIP that leads to it. */
  async expose(pool: Record<string, unknown>, dips: readonly string[] = DIPS): Promise<void> {
    const rules = [ruleObject(`tcp/${DATA_PORT} -> db:${DATA_PORT}`)];
    await this.site.apply(poolObject("db", dips, pool), vipObject("db", VIP, { rules }));
    await this.site.world.runUntil(() => this.site.nextHops(VIP) > 0, 5_000, "a route");
  }

  /** Opens 24 connections, and returns their different results in order: a database's name, "refused" or "nothing". */
  async reached(): Promise<readonly string[]> {
    const { site } = this;
    const calls = Array.from({ length: 24 }, () => new Call(site, site.clients[0]!, destination(VIP, DATA_PORT)));
    await site.advance(100);
    return [...new Set(calls.map(({ text, end }) => text.trim() || (end === null ? "nothing" : "refused")))].sort();
  }

  /** Opens connections that the serving database has answered. */
  async sessions(count = 6): Promise<readonly Session[]> {
    const sessions = Array.from({ length: count }, () => new Session(this.site));
    await this.site.world.runUntil(() => sessions.every(({ answer }) => answer !== ""), 5_000, "answers");
    return sessions;
  }

  ananta(words: string, desk?: Desk): Promise<Run> {
    return this.site.world.run(startAnanta(this.site, this.site.clients[0]!, words, desk));
  }

  killManagers(): void {
    for (const { nodeId } of this.site.managers.replicas) this.site.managers.kill(nodeId);
  }

  async restartManagers(): Promise<void> {
    await Promise.all(this.site.managers.replicas.map(({ nodeId }) => this.site.managers.restart(nodeId)));
  }

  /** Cuts the links of a process to all Managers. */
  cutFromManagers(name: string): void {
    for (const { nodeId } of this.site.managers.replicas) this.site.world.cut(name, `manager-${nodeId}`);
  }

  async stop(): Promise<void> {
    this.site.world.heal();
    await this.site.stop();
  }
}
