/**
 * Limit of the connections that all listeners of a process accept together, so that files remain for its log and its
 * own connections. A connection is in one of two rooms:
 *
 *     accepted --> strangers --valid certificate, or first call of the API in plain text--> callers
 *
 * (L1) A full room never refuses the newcomer. It closes a connection of the address that has most in that room: the
 *      one that has been unused longest. So whoever leaks connections loses only their own.
 * (L2) Strangers never take the place of callers. Clients of DNS, metrics and health checks always stay strangers.
 */
import { readFileSync } from "node:fs";
import type { Socket } from "node:net";
import { PROCESS_BYTES } from "./memory-limit.js";

/** Maximum numbers of connections, whatever the limit of files. */
const UNAUTHENTICATED_MAX = 4_096;
const CALLERS_MAX = 32_768;
/** Approximate memory of a connection without calls. */
const CONNECTION_BYTES = 50_000;
/** Limit of open files that is assumed where the system does not tell it. */
const FILES_UNKNOWN = 8_192;

/** Ends of a connection, as a socket and the TLS socket or HTTP/2 session above it report them. */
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
  /** Maximum number of connections and name look-ups that clients can make the process begin. */
  readonly outgoingMax: number;
  readonly #unauthenticated: Room;
  readonly #callers: Room;
  readonly #byEnds = new Map<string, Accepted>();

  /** `filesMax` is the process's limit of open files. A quarter of them stays free, and most of `bytesMax`. */
  constructor(filesMax: number, bytesMax = Infinity) {
    const fitting = bytesMax / CONNECTION_BYTES;
    this.outgoingMax = Math.floor(filesMax / 8);
    this.#unauthenticated = new Room(Math.floor(Math.min(UNAUTHENTICATED_MAX, filesMax / 8, fitting / 16)));
    this.#callers = new Room(Math.floor(Math.min(CALLERS_MAX, filesMax / 2, fitting / 4)));
  }

  /** Numbers of connections that were closed to make room. */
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

  /** Moves the connection to the callers. Returns null if it is closed. */
  promote(ends: Ends): Connection | null {
    const connection = this.#byEnds.get(keyOf(ends));
    if (connection === undefined) return null;
    if (this.#unauthenticated.leave(connection)) this.#callers.enter(connection);
    return connection;
  }

  /** Counts a call on a caller's connection until the call closes. Null: the connection is closed. */
  countCall(connection: Connection | null, call: { once(event: "close", listener: () => void): unknown }): void {
    if (connection === null) return;
    connection.callCount++;
    this.used(connection);
    call.once("close", () => connection.callCount--);
  }

  /** Notes that a caller's connection was used just now. */
  used(connection: Connection): void {
    this.#callers.moveToEnd(connection as Accepted); // `promote` has returned it
  }
}

const keyOf = ({ localAddress, localPort, remoteAddress, remotePort }: Ends): string =>
  [localAddress, localPort, remoteAddress, remotePort].join(" ");

class Room {
  closedCount = 0;
  readonly #sizeMax: number;
  /** Connections of each address, the one that has been unused longest first. */
  readonly #byAddress = new Map<string, Set<Accepted>>();
  /** Entries of `#byAddress` by their size less one. The last set is not empty. */
  readonly #bySize: Set<Set<Accepted>>[] = [];
  #size = 0;

  constructor(sizeMax: number) {
    this.#sizeMax = Math.max(1, sizeMax);
  }

  enter(connection: Accepted): void {
    if (this.#size >= this.#sizeMax) this.#closeOne(); // (L1)
    const own = this.#byAddress.get(connection.address) ?? new Set();
    this.#byAddress.set(connection.address, own);
    this.#bySize[own.size - 1]?.delete(own);
    (this.#bySize[own.size] ??= new Set()).add(own);
    own.add(connection);
    this.#size++;
  }

  /** Returns false if the connection is not here. */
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
    // If all have calls, the latest one goes: the older ones are the streams that have served for long.
    for (chosen of largest) if (chosen.callCount === 0) break;
    if (chosen === null) return;
    this.leave(chosen);
    this.closedCount++;
    chosen.socket.destroy();
  }
}

function filesMax(): number {
  try {
    return Number(/^Max open files +(\d+)/m.exec(readFileSync("/proc/self/limits", "latin1"))?.[1] ?? FILES_UNKNOWN);
  } catch {
    return FILES_UNKNOWN; // not Linux
  }
}

/**
 * Limit of this process. Node.js raises the limit of files to the hard one at its start; it is read once after that.
 */
export const connectionLimit = new ConnectionLimit(filesMax(), PROCESS_BYTES);
