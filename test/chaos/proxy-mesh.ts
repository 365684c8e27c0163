/**
 * TCP proxies between every process and the Managers that it calls, so that links can be cut. A cut has a direction:
 * bytes from one process to another wait, as retransmitted packets would, and arrive when the cut is repaired. A
 * connection opened over a cut link, in either direction, hangs. If the target does not listen, the proxy does not
 * either, because a dead process must refuse connections as without a proxy.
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
}

const HOST = "127.0.0.1";

export class ProxyMesh {
  readonly #servers = new Map<Link, Server>();
  readonly #connections = new Set<Connection>();
  /** Links that are cut, as "from>to". */
  readonly #cuts = new Set<string>();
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

  /** Repairs all cuts. With `reset`, the affected connections are broken instead of continued. */
  heal(reset: boolean): void {
    for (const connection of this.#connections) {
      const { from, to } = connection.link;
      if (reset && (this.#cuts.has(`${from}>${to}`) || this.#cuts.has(`${to}>${from}`))) destroy(connection);
    }
    this.#cuts.clear();
    this.#adjust();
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
    const connection: Connection = { link, near, far: null, nearFlows: false, farFlows: false };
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
    const out = !this.#cuts.has(`${link.from}>${link.to}`);
    const back = !this.#cuts.has(`${link.to}>${link.from}`);
    if (connection.far === null) {
      if (!out || !back) return; // its handshake does not complete
      connection.far = this.#open(connection);
    }
    const { far } = connection;
    const delayMs = this.#isDistant(link) ? this.#distant.delayMs : 0;
    if (out !== connection.nearFlows) {
      connection.nearFlows = out;
      if (out) near.pipe(delayed(far, delayMs));
      else near.unpipe().pause();
    }
    if (back !== connection.farFlows) {
      connection.farFlows = back;
      if (back) far.pipe(delayed(near, delayMs));
      else far.unpipe().pause();
    }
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
