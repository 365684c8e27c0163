/** HTTP calls on the port of a gRPC server (`ServeOptions.http`), and the form of their errors. */
import { AnantaError, type ErrorCode } from "../core/errors.js";
import type { Identity } from "../core/identity.js";

export type HttpHeaders = Readonly<Record<string, string | string[]>>;

/** A completely received request, with methods to answer it. After the end of the call, the methods do nothing. */
export interface HttpCall {
  readonly method: string;
  /** Path and query, as sent. */
  readonly target: string;
  readonly body: Uint8Array;
  readonly peer: string;
  /** Identity of the caller, from its certificate; null: the connection is in plain text. */
  readonly identity: Identity | null;
  /** Aborted when the call is over, for whatever reason. */
  readonly signal: AbortSignal;
  /** Returns the value of a request header. `name` must be in lower case. */
  header(name: string): string | undefined;
  /** Sends a whole answer. */
  answer(answer: HttpAnswer): void;
  /** Begins an answer of unknown length with status 200. */
  begin(headers: HttpHeaders, drained: () => void): HttpOutput;
}

export interface HttpAnswer {
  readonly status: number;
  readonly headers: HttpHeaders;
  readonly body: string;
}

export interface HttpOutput {
  /** Returns false when the caller reads too slowly; `drained` follows. */
  write(text: string): boolean;
  end(): void;
}

/** Resolves when the handler has answered or begun to stream. A handler sends its own errors, and never rejects. */
export type HttpHandler = (call: HttpCall) => Promise<void>;

const STATUS_OF: Readonly<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  NOT_FOUND: 404,
  ALREADY_EXISTS: 409,
  GENERATION_CONFLICT: 409,
  FAILED_PRECONDITION: 409,
  WRONG_CLUSTER: 409,
  STALE_INCARNATION: 409,
  SESSION_EXPIRED: 409,
  SNAT_NOT_CONFIGURED: 409,
  STAGE_OVERLOADED: 429,
  SNAT_PORTS_EXHAUSTED: 429,
  SNAT_LIMIT_REACHED: 429,
  INTERNAL: 500,
  STORAGE_FAILED: 500,
  STORAGE_DAMAGED: 500,
  STORAGE_LOCKED: 500,
  UNIMPLEMENTED: 501,
  NOT_LEADER: 503,
  UNAVAILABLE: 503,
  BEHIND: 503,
  NO_LIVE_MUX: 503,
  CANCELLED: 503,
  LEADERSHIP_LOST: 503,
  DEADLINE_EXCEEDED: 504,
  STORAGE_RESERVE_REACHED: 507,
};

/** An error with a more specific HTTP status than the one that its code maps to. */
export class HttpError extends AnantaError {
  readonly status: number;
  readonly headers: HttpHeaders;

  constructor(status: number, code: ErrorCode, message: string, headers: HttpHeaders = {}) {
    super(code, message);
    this.status = status;
    this.headers = headers;
  }
}

/** Headers that forbid caching, because answers depend on the caller, and MIME sniffing by browsers. */
export const contentHeaders = (mediaType: string): HttpHeaders => ({
  "content-type": mediaType,
  "cache-control": "no-store",
  "x-content-type-options": "nosniff",
});

export const jsonAnswer = (status: number, value: unknown, headers: HttpHeaders = {}): HttpAnswer => ({
  status,
  headers: { ...contentHeaders("application/json"), ...headers },
  body: `${JSON.stringify(value)}\n`,
});

export function errorAnswer(error: AnantaError): HttpAnswer {
  if (error instanceof HttpError) return jsonAnswer(error.status, errorJson(error), error.headers);
  const status = STATUS_OF[error.code];
  const { retryAfterMs = status === 503 ? 1_000 : undefined } = error.facts;
  const headers = typeof retryAfterMs === "number" ? { "retry-after": String(Math.ceil(retryAfterMs / 1_000)) } : {};
  return jsonAnswer(status, errorJson(error), headers);
}

export function errorJson({ code, message, outcomeUnknown, facts: { problems, ...facts } }: AnantaError): object {
  const listed: unknown = typeof problems === "string" ? JSON.parse(problems) : [];
  return { code, message, outcomeUnknown, problems: listed, facts };
}
