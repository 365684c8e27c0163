/**
 * Conversion between `AnantaError` and gRPC status, in one table. Any gRPC client gets a fitting status and a readable
 * message. Our clients also get the code and the facts from two trailers. A trailer is ASCII, so the facts are
 * percent-encoded JSON.
 */
import { Metadata, status as Status, type StatusObject } from "@grpc/grpc-js";
import { AnantaError, type ErrorCode, type ErrorFacts, orNull } from "../core/errors.js";
import { trustEvents } from "../tls/trust-events.js";

const STATUS_OF: Readonly<Record<ErrorCode, Status>> = {
  INVALID_ARGUMENT: Status.INVALID_ARGUMENT,
  NOT_FOUND: Status.NOT_FOUND,
  ALREADY_EXISTS: Status.ALREADY_EXISTS,
  GENERATION_CONFLICT: Status.ABORTED,
  FAILED_PRECONDITION: Status.FAILED_PRECONDITION,
  PERMISSION_DENIED: Status.PERMISSION_DENIED,
  UNAUTHENTICATED: Status.UNAUTHENTICATED,
  UNIMPLEMENTED: Status.UNIMPLEMENTED,
  NOT_LEADER: Status.UNAVAILABLE,
  UNAVAILABLE: Status.UNAVAILABLE,
  STAGE_OVERLOADED: Status.RESOURCE_EXHAUSTED,
  BEHIND: Status.UNAVAILABLE,
  WRONG_CLUSTER: Status.FAILED_PRECONDITION,
  STALE_INCARNATION: Status.FAILED_PRECONDITION,
  SNAT_PORTS_EXHAUSTED: Status.RESOURCE_EXHAUSTED,
  SNAT_LIMIT_REACHED: Status.RESOURCE_EXHAUSTED,
  SNAT_NOT_CONFIGURED: Status.FAILED_PRECONDITION,
  NO_LIVE_MUX: Status.UNAVAILABLE,
  STORAGE_RESERVE_REACHED: Status.RESOURCE_EXHAUSTED,
  STORAGE_FAILED: Status.INTERNAL,
  STORAGE_DAMAGED: Status.DATA_LOSS,
  STORAGE_LOCKED: Status.FAILED_PRECONDITION,
  CANCELLED: Status.CANCELLED,
  DEADLINE_EXCEEDED: Status.DEADLINE_EXCEEDED,
  LEADERSHIP_LOST: Status.ABORTED,
  SESSION_EXPIRED: Status.ABORTED,
  INTERNAL: Status.INTERNAL,
};

/** Codes for statuses without our trailers: from grpc-js itself, or from another kind of server. */
const CODE_OF: Readonly<Partial<Record<Status, ErrorCode>>> = {
  [Status.CANCELLED]: "CANCELLED",
  [Status.INVALID_ARGUMENT]: "INVALID_ARGUMENT",
  [Status.DEADLINE_EXCEEDED]: "DEADLINE_EXCEEDED",
  [Status.NOT_FOUND]: "NOT_FOUND",
  [Status.ALREADY_EXISTS]: "ALREADY_EXISTS",
  [Status.PERMISSION_DENIED]: "PERMISSION_DENIED",
  [Status.RESOURCE_EXHAUSTED]: "STAGE_OVERLOADED",
  [Status.FAILED_PRECONDITION]: "FAILED_PRECONDITION",
  [Status.ABORTED]: "LEADERSHIP_LOST", // the safe choice: the request may have taken effect
  [Status.OUT_OF_RANGE]: "INVALID_ARGUMENT",
  [Status.UNIMPLEMENTED]: "UNIMPLEMENTED",
  [Status.UNAVAILABLE]: "UNAVAILABLE",
  [Status.DATA_LOSS]: "STORAGE_DAMAGED",
  [Status.UNAUTHENTICATED]: "UNAUTHENTICATED",
};

const CODE_TRAILER = "ananta-code";
const FACTS_TRAILER = "ananta-facts";
/** Trailer for the message of an error that ends a stream with status OK, see `orderedEnd`. */
const MESSAGE_TRAILER = "ananta-message";

/**
 * Maximum lengths of the message and the facts after percent-encoding. gRPC for Java, Python and C++ accepts 8 kB of
 * trailers; the rest is for the names and the other fields.
 */
const MESSAGE_BYTES_MAX = 2_400;
const FACTS_BYTES_MAX = 5_200;

export interface WireStatus {
  readonly code: Status;
  readonly details: string;
  readonly metadata: Metadata;
}

/** Status for grpc-js that ends a call with `error`. */
export function statusOf(error: AnantaError): WireStatus {
  return { code: STATUS_OF[error.code], details: sendable(error.message), metadata: trailersOf(error) };
}

/** Headers that begin the answer to a call. */
export const ANSWER_HEADERS = { ":status": 200, "content-type": "application/grpc+proto" };

/** Headers that answer a call with `error` and no message, for servers without grpc-js. */
export function errorHeaders(error: AnantaError) {
  const { code, details, metadata } = statusOf(error);
  const status = { "grpc-status": String(code), "grpc-message": encodeURI(details) };
  return { ...ANSWER_HEADERS, ...status, ...metadata.toHttp2Headers() };
}

/**
 * Trailers that end a stream with an error but with status OK. grpc-js delivers any other status at once and drops
 * messages received before it. Our own clients announce that they read the error from the trailers (`ANNOUNCEMENT`);
 * with status OK they first get all messages.
 */
export function orderedEnd(error: AnantaError): Metadata {
  const trailers = trailersOf(error);
  trailers.set(MESSAGE_TRAILER, encodeURIComponent(sendable(error.message)));
  return trailers;
}

const ANNOUNCEMENT = "ananta-ordered-end";

/** Returns the metadata with which our own clients request `orderedEnd` for a stream. Do not modify the result. */
export function announceOrderedEnd(): Metadata {
  const metadata = new Metadata();
  metadata.set(ANNOUNCEMENT, "1");
  return metadata;
}

export const wantsOrderedEnd = (metadata: Metadata): boolean => metadata.get(ANNOUNCEMENT).length > 0;

function trailersOf(error: AnantaError): Metadata {
  const trailers = new Metadata();
  trailers.set(CODE_TRAILER, error.code);
  const facts = encodeFacts(error.facts);
  if (facts !== null) trailers.set(FACTS_TRAILER, facts);
  return trailers;
}

/**
 * Encodes the facts. Returns null when there are none or they are too long. A long list of problems is cut at its end;
 * `problemCount` still counts all.
 */
function encodeFacts(facts: ErrorFacts): string | null {
  // Encode only characters that a header or a URL decoder would alter. JSON.stringify has escaped lone surrogates.
  const encoded = JSON.stringify(facts).replaceAll(/[^ -~]|[%+,]/gu, encodeURIComponent);
  if (encoded === "{}") return null;
  if (encoded.length <= FACTS_BYTES_MAX) return encoded;
  const { problems } = facts;
  const listed: unknown = typeof problems === "string" ? JSON.parse(problems) : null;
  if (!Array.isArray(listed) || listed.length < 2) return null;
  const fitting = Math.floor((listed.length * FACTS_BYTES_MAX) / encoded.length);
  const count = Math.min(listed.length - 1, Math.max(1, fitting));
  return encodeFacts({ ...facts, problems: JSON.stringify(listed.slice(0, count)) });
}

/** Shortens the message, and replaces lone surrogates, on which percent-encoding (here and in grpc-js) throws. */
function sendable(message: string): string {
  let text = "";
  let bytes = 0;
  for (const character of message.slice(0, MESSAGE_BYTES_MAX + 1).replaceAll(/\p{Surrogate}/gu, "\ufffd")) {
    bytes += encodeURIComponent(character).length;
    if (bytes > MESSAGE_BYTES_MAX) return `${text}...`;
    text += character;
  }
  return text;
}

/** Converts the status of an ended call; null: it ended without an error. */
export function errorOf(status: StatusObject, address: string): AnantaError | null {
  const code = first(status.metadata, CODE_TRAILER);
  if (status.code === Status.OK && code === undefined) return null;
  if (code !== undefined && Object.hasOwn(STATUS_OF, code)) {
    const message = first(status.metadata, MESSAGE_TRAILER);
    if (status.code === Status.UNAUTHENTICATED) trustEvents.emit("refused");
    return new AnantaError(
      code as ErrorCode,
      message === undefined ? status.details : decoded(message),
      factsOf(status.metadata),
    );
  }
  return transportError(status, address);
}

/** Delimiter that marks our own message inside the error details that grpc-js reports for a failed connection. */
const PROBLEM = "::ananta::";

/** Error for grpc-js when a connection is not accepted. Calls that wait for the connection fail with its message. */
export const connectionProblem = (message: string): Error => new Error(`${PROBLEM}${message}${PROBLEM}`);

/** Causes of a failed connection, by their names in the details. */
const CAUSES = Object.entries({
  EHOSTUNREACH: "no route to host",
  ENETUNREACH: "the network is unreachable",
  ETIMEDOUT: "it does not answer",
});

function transportError({ code, details: whole }: StatusObject, address: string): AnantaError {
  const details = whole.replace(/\.?\s*Resolution note:.*$/s, "");
  const problem = details.split(PROBLEM)[1];
  if (problem !== undefined) return new AnantaError("UNAUTHENTICATED", problem, { address, tls: true });
  if (code === Status.UNAVAILABLE && details.includes("ECONNREFUSED")) {
    return new AnantaError("UNAVAILABLE", `nothing listens at ${address}`, { address, refused: true });
  }
  if (code === Status.UNAVAILABLE && details.startsWith("Name resolution failed")) {
    return new AnantaError("UNAVAILABLE", `${address}: no such host name`, { address, foreign: true });
  }
  if (code === Status.UNAVAILABLE && details.includes("Protocol error")) {
    const message = `what listens at ${address} does not speak gRPC; it may be the port for metrics and health`;
    return new AnantaError("UNAVAILABLE", message, { address, foreign: true });
  }
  if (code === Status.UNAVAILABLE && details.startsWith("No connection established")) {
    const cause = CAUSES.find(([name]) => details.includes(name))?.[1] ?? details.replace(". Last error: null", "");
    return new AnantaError("UNAVAILABLE", `cannot reach ${address}: ${cause}`, { address });
  }
  // Details that grpc-js gives for a closed connection (subchannel-call.js).
  if (code === Status.UNAVAILABLE || /^(Received RST_STREAM with code [0-28]|Call cancelled$)/.test(details)) {
    return new AnantaError("UNAVAILABLE", `connection to ${address} lost: ${details}`, { address, lost: true });
  }
  if (code === Status.UNIMPLEMENTED) {
    const method = /method (\S+)$/.exec(details)?.[1] ?? "this";
    const message = `${address} does not serve ${method}; it may be another port of the process, or an older version`;
    return new AnantaError("UNIMPLEMENTED", message, { address });
  }
  const waited = /^Deadline exceeded after ([0-9.]+)s/.exec(details)?.[1];
  const message =
    waited === undefined ? `${address}: ${details}` : `no answer from ${address} within ${Number(waited).toFixed(1)} s`;
  // grpc-js adds the remote address when the request was sent on a connection.
  const wasSent = waited === undefined || details.includes("remote_addr=");
  return new AnantaError(CODE_OF[code] ?? "INTERNAL", message, { address, ...(wasSent ? {} : { nothingDone: true }) });
}

function first(metadata: Metadata, key: string): string | undefined {
  const value = metadata.get(key)[0];
  return value === undefined ? undefined : value.toString();
}

const decoded = (text: string): string => orNull(() => decodeURIComponent(text)) ?? text;

function factsOf(metadata: Metadata): ErrorFacts {
  const text = first(metadata, FACTS_TRAILER);
  if (text === undefined) return {};
  try {
    const parsed: unknown = JSON.parse(decodeURIComponent(text));
    if (typeof parsed !== "object" || parsed === null) return {};
    return Object.fromEntries(
      Object.entries(parsed).filter(([, value]) => ["string", "number", "boolean"].includes(typeof value)),
    );
  } catch {
    return {}; // the peer is another kind of server
  }
}
