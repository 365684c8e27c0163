/**
 * TCP connections of a `QueryListener`. A client may send many queries at once, and many clients may do so together.
 * Connections are therefore served round-robin, and the event loop does other work after a batch of queries:
 *
 *     bytes --> complete message? --> queue of connections --> one response each --> end of the queue
 *
 * (Q1) No more is read from a connection while it waits in the queue or while its client reads too slowly.
 * (Q2) A connection is in the queue exactly while it has a complete message and its client reads.
 */
import type { Socket } from "node:net";

/** Returns the response to a message from the IP address `client`, or null. `message` is valid only in the call. */
export type Respond = (message: Buffer, client: string, transport: "udp" | "tcp") => Uint8Array | null;

/** Maximum number of connections. Beyond it, the one that has been silent longest is closed. */
const CONNECTIONS_MAX = 1_000;
/** Time in ms after which a silent connection is closed. */
const IDLE_MS = 10_000;
const LENGTH_BYTES = 2;
/** Queries answered in one turn of the event loop: less than 1 ms. A UDP socket of Node.js has the same limit. */
const QUERIES_PER_TURN = 32;

export class QueryConnections {
  readonly #respond: Respond;
  /** Open connections, ordered by the time of their last message, oldest first. */
  readonly #open = new Set<Connection>();
  /** Connections with a complete message, in the order in which they are served. */
  readonly #queue = new Set<Connection>();
  /** Queries that may still be answered in this turn of the event loop. */
  #left = QUERIES_PER_TURN;

  constructor(respond: Respond) {
    this.#respond = respond;
  }

  accept(socket: Socket): void {
    const client = socket.remoteAddress;
    if (client === undefined) {
      socket.destroy();
      return;
    }
    const [oldest] = this.#open;
    if (oldest !== undefined && this.#open.size >= CONNECTIONS_MAX) {
      this.#open.delete(oldest);
      oldest.socket.destroy();
    }
    const connection = new Connection(socket, client);
    this.#open.add(connection);
    socket.setNoDelay(true);
    socket.setTimeout(IDLE_MS, () => socket.destroy());
    socket.on("data", (bytes: Buffer) => {
      connection.add(bytes);
      this.#consider(connection);
    });
    socket.on("drain", () => {
      socket.resume();
      this.#consider(connection);
    });
    socket.on("error", () => undefined); // "close" follows
    socket.on("close", () => {
      this.#open.delete(connection);
      this.#queue.delete(connection);
    });
  }

  closeAll(): void {
    for (const { socket } of this.#open) socket.destroy();
  }

  /** Queues the connection if it is ready, and answers queries as far as this turn's budget allows. */
  #consider(connection: Connection): void {
    if (connection.isReady) {
      this.#queue.add(connection);
      this.#answer();
    }
    if (this.#queue.has(connection) || connection.socket.writableNeedDrain) connection.socket.pause(); // (Q1)
  }

  /** Answers one query per queued connection in rotation, until the queue is empty or this turn's budget is spent. */
  #answer(): void {
    if (this.#left === QUERIES_PER_TURN) {
      setImmediate(() => {
        this.#left = QUERIES_PER_TURN;
        if (this.#queue.size > 0) this.#answer();
      });
    }
    for (const connection of this.#queue) {
      if (this.#left === 0) return;
      this.#queue.delete(connection);
      if (!connection.isReady) continue; // the connection was closed
      this.#left--;
      this.#answerOne(connection);
      if (connection.isReady) this.#queue.add(connection); // (Q2); this loop visits the connection again
      else if (!connection.socket.writableNeedDrain) connection.socket.resume();
    }
  }

  #answerOne(connection: Connection): void {
    this.#open.delete(connection);
    this.#open.add(connection);
    const response = this.#respond(connection.next(), connection.client, "tcp");
    if (response === null) {
      connection.socket.destroy();
      return;
    }
    const length = Buffer.alloc(LENGTH_BYTES);
    length.writeUInt16BE(response.length);
    connection.socket.write(Buffer.concat([length, response]));
  }
}

class Connection {
  readonly socket: Socket;
  readonly client: string;
  /** Received bytes that are not answered yet. */
  #waiting: Buffer = Buffer.alloc(0);

  constructor(socket: Socket, client: string) {
    this.socket = socket;
    this.client = client;
  }

  /** True if there is a complete message, and the client has read enough of the earlier responses. */
  get isReady(): boolean {
    const { destroyed, writableNeedDrain } = this.socket;
    return (
      !destroyed && !writableNeedDrain && this.#waiting.length >= LENGTH_BYTES && this.#waiting.length >= this.#end
    );
  }

  /** Offset of the end of the first message. */
  get #end(): number {
    return LENGTH_BYTES + this.#waiting.readUInt16BE(0);
  }

  add(bytes: Buffer): void {
    this.#waiting = this.#waiting.length === 0 ? bytes : Buffer.concat([this.#waiting, bytes]);
  }

  /** Removes the first message, which must be complete, and returns it. */
  next(): Buffer {
    const end = this.#end;
    const message = this.#waiting.subarray(LENGTH_BYTES, end);
    this.#waiting = this.#waiting.subarray(end);
    return message;
  }
}
