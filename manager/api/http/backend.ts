/**
 * Calls the handlers of gRPC methods for one HTTP call. They enforce rights and record the caller, and get their
 * requests through the codecs of gRPC, so that they cannot tell the two transports apart.
 */
import { assert } from "../../../lib/core/assert.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Env, Handler, MessageStream, Method, StreamListener } from "../../../lib/runtime/env.js";
import { contentHeaders, errorAnswer, errorJson, type HttpCall, type HttpOutput } from "../../../lib/rpc/http.js";
import { answerUnary, decodeMessage, encodeMessage } from "../../../lib/rpc/serving.js";
import { StreamInbox } from "../../../lib/rpc/stream-inbox.js";
import { METHODS, type MethodShape } from "../../../proto/gen/shapes.js";
import { type Json, messageToJson, shapeOf } from "./json-messages.js";
import type { Origins } from "./origins.js";

/** One JSON value on each line. */
export const LINES_TYPE = "application/x-ndjson";

export interface Methods {
  readonly env: Pick<Env, "clock" | "log">;
  /** Handlers by path. */
  readonly handlers: ReadonlyMap<string, Handler>;
  readonly origins: Origins;
}

export function methodShape(path: string): MethodShape {
  const shape = METHODS[path];
  assert(shape !== undefined, `${path} is a method`);
  return shape;
}

export class Backend {
  readonly #methods: Methods;
  readonly #call: HttpCall;
  readonly #untilMs: number;

  /** All unary calls together must end by `untilMs`. */
  constructor(methods: Methods, call: HttpCall, untilMs: number) {
    this.#methods = methods;
    this.#call = call;
    this.#untilMs = untilMs;
  }

  /** Calls a unary method, adding an origin if needed. Rejects with CANCELLED if the client has disconnected. */
  async call<Request, Response>(method: Method<Request, Response>, request: NoInfer<Request>): Promise<Response> {
    const { env, handlers } = this.#methods;
    const { peer, identity, signal } = this.#call;
    const handler = handlers.get(method.path);
    assert(handler?.kind === "unary", `${method.path} has a unary handler`);
    if (signal.aborted) throw new AnantaError("CANCELLED", "the caller has gone");
    const context = { peer, identity, signal, deadlineMs: Math.max(0, this.#untilMs - env.clock.nowMs()) };
    return (await answerUnary(handler, this.#received(handler, request), context, env.log)) as Response;
  }

  /** Answers with the messages of a stream. `refusal` converts an error that comes before the first message. */
  stream<Request>(
    method: Method<Request, unknown>,
    request: NoInfer<Request>,
    refusal = (error: AnantaError): AnantaError => error,
  ): void {
    const handler = this.#methods.handlers.get(method.path);
    assert(handler?.kind === "server-stream", `${method.path} has a handler of streams`);
    const inbox = new StreamInbox<never>((run) => this.#methods.env.clock.nextTurn(run));
    const stream = new LineStream(this.#call, methodShape(method.path).response, inbox, refusal);
    handler.handle(this.#received(handler, request), stream);
  }

  #received({ method: { path, request: codec } }: Handler, request: unknown): unknown {
    const fields = { ...(request as Json) };
    if (shapeOf(methodShape(path).request).fields.some(({ type }) => type === "Origin"))
      fields["origin"] ??= this.#methods.origins.next(this.#call.identity?.tenant ?? null);
    return decodeMessage(codec, path, encodeMessage(codec, path, fields));
  }
}

/** Sends messages as lines of JSON. Status 200 goes with the first; a later error is the last line, {"error": ...}. */
class LineStream implements MessageStream<unknown, never> {
  readonly peer: string;
  readonly identity: HttpCall["identity"];
  readonly #call: HttpCall;
  readonly #type: string;
  readonly #inbox: StreamInbox<never>;
  readonly #refusal: (error: AnantaError) => AnantaError;
  #output: HttpOutput | null = null;
  #isOver = false;

  constructor(call: HttpCall, type: string, inbox: StreamInbox<never>, refusal: (error: AnantaError) => AnantaError) {
    this.peer = call.peer;
    this.identity = call.identity;
    this.#call = call;
    this.#type = type;
    this.#inbox = inbox;
    this.#refusal = refusal;
    call.signal.addEventListener("abort", () => this.#finish(new AnantaError("CANCELLED", "the caller has gone")));
  }

  listen(listener: StreamListener<never>): void {
    this.#inbox.listen(listener);
  }

  send(message: unknown): boolean {
    return this.#isOver || this.#line(messageToJson(this.#type, message));
  }

  end(error?: AnantaError): void {
    if (this.#isOver) return;
    this.#finish(error ?? null);
    if (error !== undefined && this.#output === null) {
      this.#call.answer(errorAnswer(this.#refusal(error)));
      return;
    }
    if (error !== undefined) this.#line({ error: errorJson(error) });
    this.#begun().end();
  }

  #line(json: Json): boolean {
    return this.#begun().write(`${JSON.stringify(json)}\n`);
  }

  #begun(): HttpOutput {
    return (this.#output ??= this.#call.begin(contentHeaders(LINES_TYPE), () => this.#inbox.drained()));
  }

  #finish(error: AnantaError | null): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#inbox.closeLater(error);
  }
}
