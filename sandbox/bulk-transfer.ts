/**
 * Transfer of many random bytes through a VIP: a client sends them, a backend behind the VIP hashes what arrives, and
 * both hashes must be equal.
 *
 *     client -- bytes, FIN --> VIP -> DIP
 *            <-- "<SHA-256, hex> <bytes>\n", FIN --
 *
 * Flows of small requests fill neither a window nor a segment. They would not reveal bytes that were lost, duplicated,
 * or corrupted at a point where the checksum is recomputed.
 */
import { createHash, type Hash } from "node:crypto";
import type { IpAddress, Port } from "../lib/core/brands.js";
import type { Random } from "../lib/core/random.js";
import type { Endpoint, TcpApplication, TcpHandle } from "./endpoints/endpoint.js";
import { line, LineReader } from "./endpoints/identity-server.js";

/** Server that hashes the bytes of a connection and answers when the client has closed its side. */
export class HashServer implements TcpApplication {
  readonly #connections = new Map<TcpHandle, { readonly hash: Hash; bytes: number }>();

  received(connection: TcpHandle, payload: Uint8Array): void {
    const state = this.#stateOf(connection);
    state.hash.update(payload);
    state.bytes += payload.length;
  }

  peerClosed(connection: TcpHandle): void {
    const { hash, bytes } = this.#stateOf(connection);
    connection.send(line(`${hash.digest("hex")} ${bytes}`));
    connection.close();
  }

  ended(connection: TcpHandle): void {
    this.#connections.delete(connection);
  }

  #stateOf(connection: TcpHandle): { readonly hash: Hash; bytes: number } {
    return this.#connections.getOrInsertComputed(connection, () => ({ hash: createHash("sha256"), bytes: 0 }));
  }
}

export interface BulkResult {
  /** Number of bytes that the backend has hashed. */
  readonly bytes: number;
  /** SHA-256 in hex of the bytes sent; `receivedHash` is that of the bytes received. */
  readonly sentHash: string;
  readonly receivedHash: string;
  /** True when all bytes arrived and nothing else. */
  readonly isWhole: boolean;
  readonly elapsedMs: number;
}

export interface BulkPlan {
  readonly source: Endpoint;
  readonly destination: { readonly address: IpAddress; readonly port: Port };
  readonly bytes: number;
}

/** One transfer. `result` is set when the server's answer arrives, `failure` when the transfer fails. */
export class BulkTransfer {
  result: BulkResult | null = null;
  failure: string | null = null;
  readonly #sentHash: string;
  readonly #sentBytes: number;
  readonly #connection: TcpHandle;
  #isConnected = false;

  constructor(plan: BulkPlan, random: Random, nowMs: () => number) {
    const bytes = randomBytes(plan.bytes, random);
    this.#sentBytes = bytes.length;
    this.#sentHash = createHash("sha256").update(bytes).digest("hex");
    const startedMs = nowMs();
    const reader = new LineReader();
    const { address, port } = plan.destination;
    this.#connection = plan.source.connect(
      address,
      port,
      {
        connected: (connection) => {
          this.#isConnected = true;
          connection.send(bytes);
          connection.close(); // closes this side only: the answer follows our last byte
        },
        received: (_, payload) => {
          for (const text of reader.push(payload) ?? []) this.#answered(text, nowMs() - startedMs);
        },
        ended: (_, how) => {
          if (this.result === null) this.failure ??= how === "closed" ? "closed without an answer" : how;
        },
      },
      startedMs,
    );
  }

  /** Number of bytes that have not arrived yet. */
  get bytesLeft(): number {
    return this.#isConnected ? this.#connection.unacknowledgedBytes() : this.#sentBytes;
  }

  #answered(text: string, elapsedMs: number): void {
    const match = /^([0-9a-f]{64}) (\d+)$/.exec(text);
    if (match === null) {
      this.failure ??= `answered "${text}"`;
      return;
    }
    const [, receivedHash = ""] = match;
    const sentHash = this.#sentHash;
    const bytes = Number(match[2]);
    const isWhole = bytes === this.#sentBytes && receivedHash === sentHash;
    this.result = { bytes, sentHash, receivedHash, isWhole, elapsedMs };
  }
}

function randomBytes(count: number, random: Random): Uint8Array {
  const words = new Uint32Array(Math.ceil(count / 4));
  for (let at = 0; at < words.length; at++) words[at] = random.nextUint32();
  return new Uint8Array(words.buffer, 0, count);
}
