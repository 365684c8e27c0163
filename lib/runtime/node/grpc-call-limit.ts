/**
 * Limits the memory that the calls of one client hold in a gRPC server: the calls themselves, requests that have not
 * arrived completely or are being handled, and answers that the client has not read. A client is a tenant, another
 * identity, or an address that speaks plain text, with all its connections. The call that exceeds the limit is
 * cancelled.
 *
 * grpc-js has no such limit and does not show its HTTP/2 streams to handlers. So the streams are watched beside it, and
 * a number in the metadata leads from a call to its account.
 */
import type { Metadata } from "@grpc/grpc-js";
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from "node:http2";
import { type Identity, identityPath } from "../../core/identity.js";
import type { Log } from "../env.js";
import { MESSAGE_BYTES_MAX } from "../serving.js";

const MEGABYTE = 1_048_576;
const CLIENT_BYTES_MAX = 64 * MEGABYTE;
/** A Manager speaks for all its clients, and one address in plain text may be that of a whole site. */
const LARGE_CLIENT_BYTES_MAX = 256 * MEGABYTE;
/** Approximate memory of an open call. */
const CALL_BYTES = 16_384;
/** Each message follows one byte "is compressed" and four bytes of length. */
const PREFIX_BYTES = 5;
const ENTRY = "ananta-call";

export interface Client {
  readonly name: string;
  readonly bytesMax: number;
}

export function clientOf(identity: Identity | null, address: string): Client {
  if (identity === null) return { name: address, bytesMax: LARGE_CLIENT_BYTES_MAX };
  return {
    name: identity.tenant === null ? identityPath(identity) : `tenant/${identity.tenant}`,
    bytesMax: identity.role === "manager" ? LARGE_CLIENT_BYTES_MAX : CLIENT_BYTES_MAX,
  };
}

/** Adds to the bytes that a call holds, or takes away from them. Returns false if the call is over. */
export type Hold = (byteCount: number) => boolean;

interface Account {
  bytes: number;
  isLogged: boolean;
}

export class CallLimit {
  readonly #log: Log;
  readonly #bidiPaths: ReadonlySet<string>;
  /** Clients with open calls, by name. */
  readonly #accounts = new Map<string, Account>();
  readonly #calls = new Map<string, Hold>();
  #callNumber = 0;

  /** `bidiPaths` are the methods that take any number of requests, one after the other. */
  constructor(log: Log, bidiPaths: ReadonlySet<string>) {
    this.#log = log;
    this.#bidiPaths = bidiPaths;
  }

  /** Must be called before grpc-js sees the stream. */
  watch(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, client: Client): void {
    const number = String(++this.#callNumber);
    const account = this.#accounts.get(client.name) ?? { bytes: 0, isLogged: false };
    this.#accounts.set(client.name, account);
    let held = 0;
    const release = (): void => {
      if (!this.#calls.delete(number)) return;
      account.bytes -= held;
      if (account.bytes === 0) this.#accounts.delete(client.name);
    };
    const hold: Hold = (byteCount) => {
      if (!this.#calls.has(number)) return false;
      held += byteCount;
      account.bytes += byteCount;
      if (account.bytes <= client.bytesMax) return true;
      if (!account.isLogged)
        this.#log.warn("calls of a client are cancelled: they hold too much memory", { ...client });
      account.isLogged = true;
      release();
      // CANCEL does not promise that nothing was done. Only `destroy` drops what waits to be sent.
      stream.close(constants.NGHTTP2_CANCEL);
      stream.destroy();
      return false;
    };
    this.#calls.set(number, hold);
    headers[ENTRY] = number;
    stream.once("close", release);
    const requests = new RequestBytes(this.#bidiPaths.has(headers[":path"] ?? ""));
    stream.on("data", (chunk: Buffer) => hold(requests.add(chunk)));
    let headerBytes = 0;
    for (const name in headers) headerBytes += name.length + String(headers[name]).length;
    hold(CALL_BYTES + headerBytes);
  }

  /** Account of the call with this metadata. */
  of(metadata: Metadata): Hold {
    return this.#calls.get(String(metadata.get(ENTRY)[0])) ?? (() => false);
  }
}

/** Follows the prefixes of a call's requests, to know how many bytes they need. */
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

  /** Returns the change of the bytes that are needed. A single request counts until its call ends. */
  add(chunk: Buffer): number {
    let change = -this.#inflating; // grpc-js reads the next chunk when it has passed them on
    this.#inflating = 0;
    for (let at = 0; at < chunk.length;) {
      if (this.#prefixCount < PREFIX_BYTES) {
        const byte = chunk[at++]!; // below the length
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
