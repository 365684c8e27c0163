/**
 * TCP proxies between every process and the Managers that it calls, so that links can be cut. A cut has a direction:
 * bytes from one process to another wait, as retransmitted packets would, and arrive when the cut is repaired. A
 * connection opened over a cut link, in either direction, hangs. If the target does not listen, the proxy does not
 * either, because a dead process must refuse connections as without a proxy.
 *
 * Filters lose only some packets: those to one port, or large ones. TCP delivers in order, so the small packets of a
 * connection wait behind a large one.
 */
import { connect, createServer, type Server, type Socket } from "node:net";
import { Writable } from "node:stream";

export interface Link {
  readonly from: string;
  /** Name of the process that listens. */
  readonly to: string;
  readonly listenPort: number;
  readonly targetPort: number;
}

interface Connection {
  readonly link: Link;
  readonly near: Socket;
  /** Connection to the target; null: not opened yet. */
  far: Socket | null;
  nearFlows: boolean;
  farFlows: boolean;
  /** Streams that write to each end; null: not opened yet. */
  outlets: { readonly near: Writable; readonly far: Writable } | null;
  /** Functions that deliver the large packets at which it waits. */
  readonly stuck: (() => void)[];
}

export type Filter =
  /** Loses all packets to and from this port of a Manager. */
  | { readonly kind: "port"; readonly port: number }
  /** Loses packets above this size: those to the process, and with `isBothWays` also those from it. */
  | { readonly kind: "size"; readonly name: string; readonly bytesMax: number; readonly isBothWays: boolean };

const HOST = "127.0.0.1";

export class ProxyMesh {
  readonly #servers = new Map<Link, Server>();
  readonly #connections = new Set<Connection>();
  /** Links that are cut, as "from>to". */
  readonly #cuts = new Set<string>();
  #filter: Filter | null = null;
  readonly #down = new Set<string>();
  #distant: { readonly names: readonly string[]; readonly delayMs: number } = { names: [], delayMs: 0 };

  static async start(links: readonly Link[]): Promise<ProxyMesh> {
    const mesh = new ProxyMesh();
    await Promise.all(links.map((link) => mesh.#listen(link)));
    return mesh;
  }

  /** Delays bytes from each of `from` to each of `to` from now on. */
  cut(from: readonly string[], to: readonly string[]): void {
    for (const a of from) for (const b of to) if (a !== b) this.#cuts.add(`${a}>${b}`);
    this.#adjust();
  }

  /** Loses some packets from now on. There is one filter at a time. */
  filter(filter: Filter): void {
    this.#filter = filter;
    this.#adjust();
  }

  /** Returns the link of each connection whose packets the filter has lost. */
  filtered(): readonly Link[] {
    const hasLost = ({ link, near, far, stuck }: Connection): boolean =>
      stuck.length > 0 || (this.#isClosed(link) && (far === null || near.readableLength + far.readableLength > 0));
    return [...this.#connections].filter(hasLost).map(({ link }) => link);
  }

  /** Repairs all cuts, and ends the filter. With `reset`, the affected connections are broken instead of continued. */
  heal(reset: boolean): void {
    for (const connection of this.#connections) {
      const { link, stuck } = connection;
      const isCut = this.#cuts.has(`${link.from}>${link.to}`) || this.#cuts.has(`${link.to}>${link.from}`);
      if (reset && (isCut || this.#isClosed(link) || stuck.length > 0)) destroy(connection);
    }
    this.#cuts.clear();
    this.#filter = null;
    for (const { stuck } of this.#connections) for (const deliver of stuck.splice(0)) deliver();
    this.#adjust();
  }

  #isClosed({ targetPort }: Link): boolean {
    return this.#filter?.kind === "port" && this.#filter.port === targetPort;
  }

  #isTooLarge(from: string, to: string, bytes: number): boolean {
    const filter = this.#filter;
    if (filter?.kind !== "size" || bytes <= filter.bytesMax) return false;
    return to === filter.name || (filter.isBothWays && from === filter.name);
  }

  /** Delays all bytes between these processes, in each direction; 0 ends it. Their connections are opened again. */
  delay(names: readonly string[], delayMs: number): void {
    this.#distant = { names, delayMs };
    for (const connection of this.#connections) if (this.#isDistant(connection.link)) destroy(connection);
  }

  #isDistant({ from, to }: Link): boolean {
    return this.#distant.names.includes(from) && this.#distant.names.includes(to);
  }

  /** Closes the ports of a process that has ended. */
  processEnded(name: string): void {
    this.#down.add(name);
    for (const [link, server] of this.#servers) if (link.to === name && server.listening) server.close();
  }

  processStarted(name: string): void {
    if (!this.#down.delete(name)) return;
    for (const [link, server] of this.#servers) {
      if (link.to === name && !server.listening) server.listen(link.listenPort, HOST);
    }
  }

  stop(): void {
    for (const server of this.#servers.values()) server.close();
    for (const connection of this.#connections) destroy(connection);
  }

  #listen(link: Link): Promise<void> {
    const server = createServer({ pauseOnConnect: true, allowHalfOpen: true }, (near) => this.#accept(link, near));
    this.#servers.set(link, server);
    return new Promise((resolve, reject) => {
      server.once("error", reject);
      server.listen(link.listenPort, HOST, () => {
        server.off("error", reject);
        // a later `listen` fails only if another process took the port; calls are refused then
        server.on("error", () => undefined);
        resolve();
      });
    });
  }

  #accept(link: Link, near: Socket): void {
    const connection: Connection = {
      link,
      near,
      far: null,
      nearFlows: false,
      farFlows: false,
      outlets: null,
      stuck: [],
    };
    this.#connections.add(connection);
    near.setNoDelay(true);
    near.on("error", () => undefined);
    near.once("close", () => {
      destroy(connection);
      this.#connections.delete(connection);
    });
    this.#flow(connection);
  }

  #adjust(): void {
    for (const connection of this.#connections) this.#flow(connection);
  }

  #flow(connection: Connection): void {
    const { link, near } = connection;
    const out = !this.#isClosed(link) && !this.#cuts.has(`${link.from}>${link.to}`);
    const back = !this.#isClosed(link) && !this.#cuts.has(`${link.to}>${link.from}`);
    if (connection.far === null) {
      if (!out || !back) return; // its handshake does not complete
      connection.far = this.#open(connection);
    }
    const { far } = connection;
    connection.outlets ??= {
      far: this.#outlet(connection, far, [link.from, link.to]),
      near: this.#outlet(connection, near, [link.to, link.from]),
    };
    if (out !== connection.nearFlows) {
      connection.nearFlows = out;
      if (out) near.pipe(connection.outlets.far);
      else near.unpipe().pause();
    }
    if (back !== connection.farFlows) {
      connection.farFlows = back;
      if (back) far.pipe(connection.outlets.near);
      else far.unpipe().pause();
    }
  }

  /** Returns a stream to the socket that stops at a packet which is too large. */
  #outlet({ link, stuck }: Connection, socket: Socket, [from, to]: readonly [string, string]): Writable {
    const target = delayed(socket, this.#isDistant(link) ? this.#distant.delayMs : 0);
    return new Writable({
      write: (bytes: Buffer, _encoding, done) => {
        const deliver = (): void => (target.write(bytes) ? done() : void target.once("drain", done));
        if (this.#isTooLarge(from, to, bytes.length)) stuck.push(deliver);
        else deliver();
      },
      final: (done) => {
        target.end();
        done();
      },
    });
  }

  #open(connection: Connection): Socket {
    const far = connect({ host: HOST, port: connection.link.targetPort, allowHalfOpen: true, noDelay: true });
    far.on("error", () => undefined);
    far.once("close", () => destroy(connection));
    return far;
  }
}

/** Returns a stream whose bytes reach the socket `delayMs` later. */
function delayed(socket: Socket, delayMs: number): Writable {
  if (delayMs === 0) return socket;
  const later = (work: () => void, done: () => void): void => {
    setTimeout(work, delayMs).unref();
    done();
  };
  return new Writable({
    write: (bytes: Buffer, _encoding, done) => later(() => socket.write(bytes), done),
    final: (done) => later(() => socket.end(), done),
  });
}

function destroy({ near, far }: Connection): void {
  if (!near.destroyed) near.resetAndDestroy();
  if (far !== null && !far.destroyed) far.resetAndDestroy();
}
