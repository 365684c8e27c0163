/**
 * Enforces `RIGHTS` on all calls to this replica, before any service sees them. Callers without an identity
 * (connections in plain text) may do everything, as in release 0.1.0; with the setting `tls: required` there are none.
 */
import { assert } from "../../../lib/core/assert.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Identity } from "../../../lib/core/identity.js";
import {
  bidi,
  serverStream,
  unary,
  type Env,
  type Handler,
  type MessageStream,
  type Network,
} from "../../../lib/runtime/env.js";
import type { StateMachine } from "../../state/state-machine.js";
import { OWN_ANSWERS } from "./own-answers.js";
import { OWN_REQUESTS, type Caller } from "./own-requests.js";
import { RIGHTS, methodName, refused, rightTo } from "./rights.js";

/** Limits of one method, without the types of its messages. */
type AnyLimits = Readonly<Record<string, ((message: unknown, caller: Caller) => unknown) | undefined>>;
const REQUESTS = OWN_REQUESTS as unknown as AnyLimits;
const ANSWERS = OWN_ANSWERS as unknown as AnyLimits;

/** Maximum number of refusals that are remembered, more than misconfigured processes cause. */
const REFUSALS_MAX = 256;

interface GuardOptions {
  readonly state: Pick<StateMachine, "objects">;
  /** Called with each refusal. */
  readonly refused: (error: unknown) => void;
}

/** The network of a Manager, whose servers enforce the rights of callers. Each refusal is logged once. */
export function guardedNetwork({ network, log }: Pick<Env, "network" | "log">, state: GuardOptions["state"]): Network {
  const known = new Set<string>();
  const options: GuardOptions = {
    state,
    refused: (error) => {
      // A process repeats a refused attempt every few seconds.
      if (!(error instanceof AnantaError) || known.has(error.message)) return;
      if (known.size >= REFUSALS_MAX) known.clear();
      known.add(error.message);
      log.warn("refused a caller without the right", { reason: error.message, method: String(error.facts["method"]) });
    },
  };
  return {
    serve: (address, handlers, serveOptions) =>
      network.serve(
        address,
        handlers.map((handler) => guarded(handler, options)),
        serveOptions,
      ),
    connect: (address, connectOptions) => network.connect(address, connectOptions),
    probe: (address, timeoutMs) => network.probe(address, timeoutMs),
  };
}

function guarded(handler: Handler, { state, refused: noteRefusal }: GuardOptions): Handler {
  const method = methodName(handler.method.path);
  const row = RIGHTS[method];
  assert(row !== undefined, `RIGHTS has a row for ${method}`);
  const noted = <Result>(check: () => Result): Result => {
    try {
      return check();
    } catch (caught) {
      noteRefusal(caught);
      throw caught;
    }
  };
  /** Returns the limit for requests of the identity. Throws PERMISSION_DENIED if it may not call the method. */
  const limitFor = (identity: Identity | null): Limit | null => {
    if (identity === null) return null;
    const right = noted(() => rightTo(method, row, identity));
    if (right === "all") return null;
    const caller = { identity, method, state };
    if (right === "dry run")
      return { request: (request) => noted(() => dryRunOnly(request, caller)), answer: (answer) => answer };
    const limit = REQUESTS[method];
    assert(limit !== undefined, `OWN_REQUESTS has a limit for ${method}`);
    return {
      request: (request) => noted(() => limit(request, caller)),
      answer: (answer) => (ANSWERS[method] === undefined ? answer : ANSWERS[method](answer, caller)),
    };
  };
  switch (handler.kind) {
    case "unary":
      return unary(handler.method, async (request, call) => {
        const limit = limitFor(call.identity);
        if (limit === null) return handler.handle(request, call);
        return limit.answer(await handler.handle(limit.request(request), call));
      });
    case "server-stream":
      return serverStream(handler.method, (request, stream) => {
        const limit = limitFor(stream.identity);
        handler.handle(limit === null ? request : limit.request(request), stream);
      });
    case "bidi":
      return bidi(handler.method, (stream) => {
        const limit = limitFor(stream.identity);
        handler.handle(limit === null ? stream : limited(stream, limit));
      });
  }
}

interface Limit {
  request(request: unknown): unknown;
  answer(answer: unknown): unknown;
}

function dryRunOnly(request: unknown, { identity, method }: Caller): unknown {
  if ((request as { readonly dryRun?: boolean | null }).dryRun === true) return request;
  throw refused(identity, method, "change objects, only check changes", "operator/<name> or tenant/<tenant>/<name>");
}

/** The stream, with a check of each message that arrives. The first refused message ends it. */
function limited<Out, In>(stream: MessageStream<Out, In>, limit: Limit): MessageStream<Out, In> {
  let isRefused = false;
  return {
    peer: stream.peer,
    identity: stream.identity,
    send: (message) => stream.send(message),
    end: (error) => stream.end(error),
    listen: (listener) => {
      stream.listen({
        message: (message) => {
          if (isRefused) return;
          try {
            limit.request(message);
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
