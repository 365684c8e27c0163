/**
 * Limits the connections that all listeners of a process accept together, so that file descriptors remain for its
 * log and its outgoing connections. A connection is in one of two groups (`Room`), each with its own limit:
 *
 *     accepted --> unauthenticated --valid certificate, or first API call in plain text--> callers
 *
 * (L1) A full group never refuses a new connection. It closes the least recently used connection of the address that
 *      has the most in the group. A client that leaks connections therefore loses only its own.
 * (L2) Unauthenticated connections never evict callers. Clients of DNS, metrics and health pages stay unauthenticated.
 */
import { readFileSync } from "node:fs";
import type { Socket } from "node:net";
import { orNull } from "../../core/errors.js";
import { PROCESS_BYTES } from "../../rpc/memory-limit.js";

/** Maximum numbers of connections, however high the limit of open files is. */
const UNAUTHENTICATED_MAX = 4_096;
const CALLERS_MAX = 32_768;
/** Approximate memory of a connection without calls. */
const CONNECTION_BYTES = 50_000;
/** Limit of open files to assume if /proc/self/limits cannot be read. */
const FILES_UNKNOWN = 8_192;

/** Addresses and ports of a connection, as a socket and the TLS socket or HTTP/2 session above it report them. */
type Ends = {
  readonly [Name in "localAddress" | "localPort" | "remoteAddress" | "remotePort"]?: Socket[Name] | undefined;
};

export interface Connection {
  /** Number of calls in progress. */
  callCount: number;
}

interface Accepted extends Connection {
  readonly address: string;
  readonly socket: Pick<Socket, "destroy">;
}

export class ConnectionLimit {
  /** Maximum number of concurrent outgoing connections and DNS look-ups that clients can cause. */
  readonly outgoingMax: number;
  readonly #unauthenticated: Room;
  readonly #callers: Room;
  readonly #byEnds = new Map<string, Accepted>();

  /** `filesMax` is the process's limit of open files. A quarter of the files and most of `bytesMax` stay unused. */
  constructor(filesMax: number, bytesMax = Infinity) {
    const fitting = bytesMax / CONNECTION_BYTES;
    this.outgoingMax = Math.floor(filesMax / 8);
    this.#unauthenticated = new Room(Math.floor(Math.min(UNAUTHENTICATED_MAX, filesMax / 8, fitting / 16)));
    this.#callers = new Room(Math.floor(Math.min(CALLERS_MAX, filesMax / 2, fitting / 4)));
  }

  /** Numbers of connections that were evicted from each group. */
  get closed(): { readonly unauthenticated: number; readonly callers: number } {
    return { unauthenticated: this.#unauthenticated.closedCount, callers: this.#callers.closedCount };
  }

  /** Counts a connection that a listener has accepted, until it closes. */
  admit(socket: Ends & Pick<Socket, "destroy"> & { once(event: "close", listener: () => void): unknown }): void {
    const key = keyOf(socket);
    const connection = { address: socket.remoteAddress ?? "", socket, callCount: 0 };
    this.#byEnds.set(key, connection);
    this.#unauthenticated.enter(connection);
    socket.once("close", () => {
      if (this.#byEnds.get(key) === connection) this.#byEnds.delete(key);
      this.#unauthenticated.leave(connection);
      this.#callers.leave(connection);
    });
  }

  /** Moves a connection to the group of callers. Returns null if the connection is closed. */
  promote(ends: Ends): Connection | null {
    const connection = this.#byEnds.get(keyOf(ends));
    if (connection === undefined) return null;
    if (this.#unauthenticated.leave(connection)) this.#callers.enter(connection);
    return connection;
  }

  /** Counts a call on a caller's connection until the call closes. A null `connection` (closed) is ignored. */
  countCall(connection: Connection | null, call: { once(event: "close", listener: () => void): unknown }): void {
    if (connection === null) return;
    connection.callCount++;
    this.used(connection);
    call.once("close", () => connection.callCount--);
  }

  /** Marks a caller's connection as the most recently used. */
  used(connection: Connection): void {
    this.#callers.moveToEnd(connection as Accepted); // every `Connection` comes from `promote`
  }
}

const keyOf = ({ localAddress, localPort, remoteAddress, remotePort }: Ends): string =>
  [localAddress, localPort, remoteAddress, remotePort].join(" ");

class Room {
  closedCount = 0;
  readonly #sizeMax: number;
  /** Connections of each address, least recently used first. */
  readonly #byAddress = new Map<string, Set<Accepted>>();
  /** Values of `#byAddress`, indexed by their size minus one. The last set is not empty. */
  readonly #bySize: Set<Set<Accepted>>[] = [];
  #size = 0;

  constructor(sizeMax: number) {
    this.#sizeMax = Math.max(1, sizeMax);
  }

  enter(connection: Accepted): void {
    if (this.#size >= this.#sizeMax) this.#closeOne(); // (L1)
    const own = this.#byAddress.getOrInsertComputed(connection.address, () => new Set());
    this.#bySize[own.size - 1]?.delete(own);
    (this.#bySize[own.size] ??= new Set()).add(own);
    own.add(connection);
    this.#size++;
  }

  /** Removes a connection. Returns false if it is not in this group. */
  leave(connection: Accepted): boolean {
    const own = this.#byAddress.get(connection.address);
    if (own?.delete(connection) !== true) return false;
    this.#bySize[own.size]?.delete(own);
    this.#bySize[own.size - 1]?.add(own);
    if (this.#bySize.at(-1)?.size === 0) this.#bySize.pop();
    if (own.size === 0) this.#byAddress.delete(connection.address);
    this.#size--;
    return true;
  }

  moveToEnd(connection: Accepted): void {
    const own = this.#byAddress.get(connection.address);
    if (own?.delete(connection) === true) own.add(connection);
  }

  #closeOne(): void {
    const [largest = []] = this.#bySize.at(-1) ?? [];
    let chosen: Accepted | null = null;
    // Evict the least recently used connection without calls, or else the most recent: older ones carry long streams.
    for (chosen of largest) if (chosen.callCount === 0) break;
    if (chosen === null) return;
    this.leave(chosen);
    this.closedCount++;
    chosen.socket.destroy();
  }
}

function filesMax(): number {
  const limits = orNull(() => readFileSync("/proc/self/limits", "latin1")) ?? "";
  return Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? FILES_UNKNOWN);
}

/** This process's connection limit. Node.js raises RLIMIT_NOFILE to the hard limit at start, so it is read once. */
export const connectionLimit = new ConnectionLimit(filesMax(), PROCESS_BYTES);
