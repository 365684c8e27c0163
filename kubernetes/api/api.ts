/** The API server of Kubernetes, as far as the controller needs it. Bodies are plain JSON. */

export interface KubernetesApi {
  /** Rejects with `ApiError` if the server refuses. */
  request(
    method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE",
    path: string,
    body?: object,
    patch?: PatchType,
  ): Promise<unknown>;
  /** Passes on the events of a watch. Resolves when the server ends it, and rejects when the signal does. */
  watch(path: string, signal: AbortSignal, listener: (event: WatchEvent) => void): Promise<void>;
}

/** "merge", the default, replaces whole lists (RFC 7386). "strategic-merge" replaces conditions of the same type. */
export type PatchType = "merge" | "strategic-merge";

export interface WatchEvent {
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK" | "ERROR";
  readonly object: unknown;
}

/** Duration of one watch in s. The server may send nothing that long; a longer silence means a dead connection. */
export const WATCH_SECONDS = 60;

export const UNAUTHORIZED = 401;
export const FORBIDDEN = 403;
export const NOT_FOUND = 404;
export const CONFLICT = 409;
/** The server has forgotten the resource version of a watch or of a list's next page. */
export const GONE = 410;
export const TOO_MANY_REQUESTS = 429;

/** Cap on `Retry-After`, so that a proxy's maintenance page cannot stop the controller for hours. */
const RETRY_AFTER_SECONDS_MAX = 300;

export class ApiError extends Error {
  override readonly name = "ApiError";
  /** HTTP status. */
  readonly status: number;
  /** Time in ms to wait before the next request, from `Retry-After`; 0: the server gave none. */
  readonly retryAfterMs: number;

  constructor(status: number, message: string, retryAfterSeconds = 0) {
    super(message);
    this.retryAfterMs = 1_000 * (retryAfterSeconds > 0 ? Math.min(retryAfterSeconds, RETRY_AFTER_SECONDS_MAX) : 0);
    this.status = status;
  }
}

export const hasStatus = (caught: unknown, ...statuses: readonly number[]): boolean =>
  caught instanceof ApiError && statuses.includes(caught.status);

export const messageOf = (caught: unknown): string => (caught instanceof Error ? caught.message : String(caught));

export const retryAfterMsOf = (caught: unknown): number => (caught instanceof ApiError ? caught.retryAfterMs : 0);
