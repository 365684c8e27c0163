/**
 * Enforces the rights of callers, before any handler sees their requests. Callers without an identity (connections in
 * plain text) may do everything, as in release 0.1.0; with the setting `tls: required` there are none.
 */
import { assert } from "../../../lib/core/assert.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Identity } from "../../../lib/core/identity.js";
import { bidi, type Handler, type Log, type Network, type ServedStream, unary } from "../../../lib/runtime/env.js";
import type { RemovedServers } from "./removed-servers.js";
import { type AnyAccess, type Caller, methodName, refused, rightTo } from "./rights.js";

/** Maximum size of `#logged`: more distinct refusals than misconfigured processes cause. */
const REFUSALS_MAX = 256;

/** Limits the messages of one call to what its caller may ask and read. */
interface Limit {
  /** Returns the request, perhaps narrowed to what the caller may ask. Throws PERMISSION_DENIED. */
  request(request: unknown): unknown;
  answer(answer: unknown): unknown;
}

export class Guard {
  readonly #state: Caller["state"];
  readonly #log: Log;
  /** Undefined: the site has no joined servers. */
  readonly removed: RemovedServers | undefined;
  /** Messages of refusals already logged. Each is logged once, because refused processes retry every few seconds. */
  readonly #logged = new Set<string>();

  constructor(state: Caller["state"], log: Log, removed?: RemovedServers) {
    this.#state = state;
    this.#log = log;
    this.removed = removed;
  }

  /** Returns null if the identity has no limit. Throws PERMISSION_DENIED if it may not call the method. */
  limit(access: AnyAccess, identity: Identity | null): Limit | null {
    if (identity === null) return null;
    this.removed?.check(identity);
    const right = this.#logging(() => rightTo(access, identity));
    if (right === "all") return null;
    const caller = { identity, method: access.name, state: this.#state };
    if (right === "dry run")
      return { request: (request) => this.#logging(() => dryRunOnly(request, caller)), answer: (answer) => answer };
    assert(access.own !== undefined, "a method with the right own has a check for it");
    return {
      request: (request) => this.#logging(() => access.own?.(request, caller) ?? request),
      answer: (answer) => access.ownAnswer?.(answer, caller) ?? answer,
    };
  }

  /** Returns the stream with a check of each request. Throws PERMISSION_DENIED if its caller may not open it. */
  stream<Out, In>(access: AnyAccess, stream: ServedStream<Out, In>): ServedStream<Out, In> {
    const limit = this.limit(access, stream.identity);
    const { identity } = stream;
    if (limit === null || identity === null) return stream;
    return checked(stream, (message) => {
      this.removed?.check(identity);
      limit.request(message);
    });
  }

  /** Wraps a network so that it enforces `accesses`, for services that check no rights. It serves no other methods. */
  network(network: Network, accesses: readonly AnyAccess[]): Network {
    const guarded = (handler: Handler): Handler => {
      const access = accesses.find(({ name }) => name === methodName(handler.method.path));
      assert(access !== undefined && handler.kind !== "server-stream", `${handler.method.path} has rights`);
      if (handler.kind === "bidi") return bidi(handler.method, (stream) => handler.handle(this.stream(access, stream)));
      return unary(handler.method, async (request, call) =>
        handler.handle(this.limit(access, call.identity)?.request(request) ?? request, call),
      );
    };
    return {
      serve: (address, handlers, options) =>
        network.serve(address, handlers.map(guarded), { ...options, filter: this.removed }),
      connect: (address, options) => network.connect(address, options),
      probe: (address, timeoutMs) => network.probe(address, timeoutMs),
    };
  }

  #logging<Result>(check: () => Result): Result {
    try {
      return check();
    } catch (caught) {
      if (caught instanceof AnantaError && !this.#logged.has(caught.message)) {
        if (this.#logged.size >= REFUSALS_MAX) this.#logged.clear();
        this.#logged.add(caught.message);
        const facts = { reason: caught.message, method: String(caught.facts["method"]) };
        this.#log.warn("refused a client without the right", facts);
      }
      throw caught;
    }
  }
}

function dryRunOnly(request: unknown, { identity, method }: Caller): unknown {
  if ((request as { readonly dryRun?: boolean | null }).dryRun === true) return request;
  throw refused(identity, method, "change objects, only check changes", "operator/<name> or tenant/<tenant>/<name>");
}

/** The stream, with a check of each message that arrives. The first refused message ends it. */
function checked<Out, In>(stream: ServedStream<Out, In>, check: (message: In) => void): ServedStream<Out, In> {
  let isRefused = false;
  return {
    peer: stream.peer,
    identity: stream.identity,
    send: (message) => stream.send(message),
    end: (error) => stream.end(error),
    setPaused: (isPaused) => stream.setPaused(isPaused),
    listen: (listener) => {
      stream.listen({
        message: (message) => {
          if (isRefused) return;
          try {
            check(message);
          } catch (caught) {
            isRefused = true;
            stream.end(AnantaError.from(caught));
            return;
          }
          listener.message(message);
        },
        closed: (error) => listener.closed(error),
        drained: () => listener.drained?.(),
      });
    },
  };
}
