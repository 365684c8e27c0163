/**
 * Limits the memory that calls hold in a gRPC server: the calls themselves, requests that have not arrived completely
 * or are being handled, and answers that the client has not read. A client is a tenant, another identity, or the
 * address of a plain-text peer, with all its connections. `memory-limit.ts` chooses which calls to cancel.
 *
 * grpc-js has no such limit and hides its HTTP/2 streams from handlers. This file therefore watches the streams itself,
 * and puts a call number into the metadata, by which a handler's call is mapped to its `Holding`.
 */
import type { Metadata } from "@grpc/grpc-js";
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from "node:http2";
import { type Identity, identityPath } from "../core/identity.js";
import type { Log } from "../runtime/env.js";
import { MESSAGE_BYTES_MAX } from "./serving.js";
import { type Client, type Holding, MEGABYTE, MemoryLimit, PROCESS_BYTES } from "./memory-limit.js";

/** Limit for all clients of one gRPC server. A Manager runs two, so that API calls never cancel Raft calls. */
const SERVER_BYTES_MAX = Math.max(64 * MEGABYTE, Math.floor(PROCESS_BYTES / 8));
const CLIENT_BYTES_MAX = 64 * MEGABYTE;
/** Higher limit for a Manager, which forwards its clients' calls, and a plain-text address, which many may share. */
const LARGE_CLIENT_BYTES_MAX = 256 * MEGABYTE;
/** Approximate memory of an open call. */
const CALL_BYTES = 16_384;
/** gRPC message prefix: a one-byte "compressed" flag and a four-byte length. */
const PREFIX_BYTES = 5;
const ENTRY = "ananta-call";

export function clientOf(identity: Identity | null, address: string): Client {
  if (identity === null) return { name: address, bytesMax: LARGE_CLIENT_BYTES_MAX };
  return {
    name: identity.tenant === null ? identityPath(identity) : `tenant/${identity.tenant}`,
    bytesMax: identity.role === "manager" ? LARGE_CLIENT_BYTES_MAX : CLIENT_BYTES_MAX,
  };
}

/** Memory in bytes of a call with these headers, without its messages. */
export function overheadOf(headers: IncomingHttpHeaders): number {
  let bytes = CALL_BYTES;
  for (const name in headers) bytes += name.length + String(headers[name]).length;
  return bytes;
}

/** Adds `byteCount`, which may be negative, to the bytes that a call holds. Returns false if the call is over. */
export type Hold = (byteCount: number) => boolean;

export class CallLimit {
  /** Memory limit of the server, shared by its gRPC and HTTP calls. */
  readonly memory: MemoryLimit;
  readonly #bidiPaths: ReadonlySet<string>;
  /** Open calls, by their number. */
  readonly #calls = new Map<string, Holding>();
  #callNumber = 0;

  /** `bidiPaths` are the bidirectional streaming methods, whose requests are counted only until they are delivered. */
  constructor(log: Log, bidiPaths: ReadonlySet<string>, bytesMax = SERVER_BYTES_MAX) {
    this.memory = new MemoryLimit(bytesMax, (client) => {
      log.warn("calls of a client are cancelled: they hold too much memory", { ...client, serverBytesMax: bytesMax });
    });
    this.#bidiPaths = bidiPaths;
  }

  /** Must be called before grpc-js sees the stream. */
  watch(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, client: Client): void {
    const number = String(++this.#callNumber);
    const holding = this.memory.open(client, () => {
      // CANCEL, because the call may have had an effect. Only `destroy` frees the data that waits to be sent.
      stream.close(constants.NGHTTP2_CANCEL);
      stream.destroy();
    });
    this.#calls.set(number, holding);
    headers[ENTRY] = number;
    stream.once("close", () => {
      this.#calls.delete(number);
      this.memory.close(holding);
    });
    const requests = new RequestBytes(this.#bidiPaths.has(headers[":path"] ?? ""));
    stream.on("data", (chunk: Buffer) => this.memory.add(holding, requests.add(chunk)));
    this.memory.add(holding, overheadOf(headers));
  }

  /** Returns the function that counts bytes against the call with this metadata. */
  of(metadata: Metadata): Hold {
    const holding = this.#holdingOf(metadata);
    return (byteCount) => holding !== undefined && this.memory.add(holding, byteCount);
  }

  /**
   * Counts the call as busy until the returned function is called, because a handler keeps its request even after the
   * caller has gone. Returns null if the call is over, or if the memory limit does not allow the work.
   */
  handling(metadata: Metadata): (() => void) | null {
    const holding = this.#holdingOf(metadata);
    if (holding === undefined || !this.memory.beginWork(holding)) return null;
    return () => this.memory.endWork(holding);
  }

  #holdingOf(metadata: Metadata): Holding | undefined {
    return this.#calls.get(String(metadata.get(ENTRY)[0]));
  }
}

/** Parses the length prefixes of a call's requests, to compute how much memory the requests need. */
class RequestBytes {
  readonly #isBidi: boolean;
  #prefixCount = 0;
  #isCompressed = false;
  /** Bytes of the current message that are still to come. */
  #left = 0;
  /** Bytes that are counted for the current message. */
  #current = 0;
  /** Bytes that are counted for the compressed messages that the last chunk completed. */
  #inflating = 0;

  constructor(isBidi: boolean) {
    this.#isBidi = isBidi;
  }

  /** Returns the change in bytes needed. The request of a call that is not bidirectional counts until the call ends. */
  add(chunk: Buffer): number {
    let change = -this.#inflating; // grpc-js has delivered those messages before it reads the next chunk
    this.#inflating = 0;
    for (let at = 0; at < chunk.length;) {
      if (this.#prefixCount < PREFIX_BYTES) {
        const byte = chunk[at++]!; // at < chunk.length
        if (this.#prefixCount++ === 0) this.#isCompressed = byte !== 0;
        else this.#left = this.#left * 256 + byte;
        if (this.#prefixCount < PREFIX_BYTES) continue;
        // grpc-js refuses longer messages itself, with a better error.
        this.#current = this.#isCompressed ? MESSAGE_BYTES_MAX : Math.min(MESSAGE_BYTES_MAX, this.#left);
        change += this.#current;
      }
      const taken = Math.min(this.#left, chunk.length - at);
      at += taken;
      this.#left -= taken;
      if (this.#left > 0) continue;
      this.#prefixCount = 0;
      if (this.#isBidi && this.#isCompressed) this.#inflating += this.#current;
      else if (this.#isBidi) change -= this.#current;
    }
    return change;
  }
}
