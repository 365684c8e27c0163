/**
 * Rules for calls that the real and the virtual network share: limits, deadlines, and the conversion of a handler's
 * failure into an answer. However a handler fails, the caller gets a typed error.
 */
import { AnantaError } from "../core/errors.js";
import { stackOf } from "../runtime/stacks.js";
import type { CallContext, Codec, Handler, Log } from "../runtime/env.js";

/**
 * Maximum length of a received message, gRPC's default. Longer contents are split into chunks; the limit is never
 * raised.
 */
export const MESSAGE_BYTES_MAX = 4 * 1024 * 1024;

/**
 * Deadline in ms of a unary call whose caller set none. It is longer than any commit takes, and short enough that calls
 * do not pile up.
 */
export const DEFAULT_DEADLINE_MS = 10_000;

/**
 * Time in ms that the serving side stays open after the caller's half-close. Then it is ended, so that a handler that
 * only listens for `closed` leaves no open stream.
 */
export const HALF_CLOSE_GRACE_MS = 1_000;

/** Time in ms after which a caller may repeat a call for which there was no memory. */
const FULL_RETRY_MS = 500;

export function outOfMemory(): AnantaError {
  const message = `calls in progress hold too much memory; retry after ${FULL_RETRY_MS} ms`;
  return new AnantaError("STAGE_OVERLOADED", message, { retryAfterMs: FULL_RETRY_MS });
}

/** Encodes a message. Throws INVALID_ARGUMENT if the peer would refuse to receive it. */
export function encodeMessage<T>(codec: Codec<T>, path: string, message: T): Uint8Array {
  const bytes = codec.encode(message);
  if (bytes.length > MESSAGE_BYTES_MAX) {
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `a message of ${bytes.length} bytes on ${path} is longer than the ${MESSAGE_BYTES_MAX} allowed`,
      { path, byteCount: bytes.length },
    );
  }
  return bytes;
}

/** Throws INVALID_ARGUMENT for bytes that do not decode. */
export function decodeMessage<T>(codec: Codec<T>, path: string, bytes: Uint8Array): T {
  try {
    return codec.decode(bytes);
  } catch (caught) {
    throw new AnantaError("INVALID_ARGUMENT", `malformed message on ${path}`, { path }, { cause: caught });
  }
}

export function handlersByPath(handlers: readonly Handler[]): ReadonlyMap<string, Handler> {
  const byPath = new Map<string, Handler>();
  for (const handler of handlers) {
    if (byPath.has(handler.method.path)) {
      throw new AnantaError("INVALID_ARGUMENT", `two handlers for ${handler.method.path}`);
    }
    byPath.set(handler.method.path, handler);
  }
  return byPath;
}

/** Converts a handler's failure into the error for its caller. Defects are logged here with their stack. */
export function handlerError(caught: unknown, path: string, log: Log): AnantaError {
  const error = AnantaError.from(caught);
  if (error.code === "INTERNAL") {
    const cause = error.cause ?? error;
    log.error("handler failed", {
      path,
      error: error.message,
      stack: cause instanceof Error ? stackOf(cause) : undefined,
    });
  }
  return error;
}

/** Runs a unary handler. Rejects only with an `AnantaError`. */
export async function answerUnary(
  handler: Extract<Handler, { kind: "unary" }>,
  request: unknown,
  call: CallContext,
  log: Log,
): Promise<unknown> {
  try {
    return await handler.handle(request, call);
  } catch (caught) {
    throw handlerError(caught, handler.method.path, log);
  }
}
