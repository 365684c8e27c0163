/**
 * Reports objects and their changes in log order: the current state first, then each change. When the replica that
 * sends them fails, the next one continues. One log entry may cause several events, and only a "progress" event
 * confirms that all events of its index were sent. After any other event the watch therefore continues from the index
 * before it: no change is lost, and some may be reported twice.
 */
import { AnantaError } from "../core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import { sleep } from "../runtime/env.js";
import type { Replicas } from "./leader-watch.js";
import { operator } from "./methods.js";

export interface WatchRequest {
  /** Kind of the objects, such as "Vip". */
  readonly kind: string;
  /** Default: all tenants. */
  readonly tenant?: string;
  /**
   * Labels that the objects must have, as in "app=web,!old". An object that begins to match is "added", and one that
   * stops is "deleted". Managers of release 0.2.0 ignore it.
   */
  readonly selector?: string;
  /** Log index after which changes are reported. Default 0: the current state comes first. */
  readonly fromIndex?: number;
  /** Ends the watch. */
  readonly signal: AbortSignal;
}

export interface Listener<Event> {
  event(event: Event): void;
  /** A replica begins to send events. `fromIndex` 0: beginning with the current state. */
  connecting?(endpoint: string, fromIndex: number): void;
  /** The replicas have compacted the changes since the last event. The watch restarts with the current state. */
  startingOver?(reason: AnantaError): void;
}

export interface WatchedReplicas extends Replicas {
  /** Time in ms without any event after which the watch fails. */
  readonly timeoutMs: number;
}

const RETRY_MS = 200;
/** Longest wait in ms for the first event of a stream that begins with the current state. */
const FIRST_EVENT_MS = 2_000;
/** Longest wait in ms for the first event of a resumed stream. An idle replica reports its progress every 5 s. */
const FIRST_PROGRESS_MS = 7_000;

/**
 * Resolves when the signal ends the watch. Throws when no replica continues it, or when the changes since the first
 * index have been deleted.
 */
export async function watchObjects(
  replicas: WatchedReplicas,
  request: WatchRequest,
  listener: Listener<ananta.v1.WatchEvent>,
): Promise<void> {
  const { clock, endpoints, timeoutMs } = replicas;
  const { signal, fromIndex: first = 0 } = request;
  let fromIndex = first;
  let failedSinceMs: number | null = null;
  for (let at = 0; !signal.aborted; at++) {
    const endpoint = endpoints[at % endpoints.length] ?? "";
    listener.connecting?.(endpoint, fromIndex);
    const error = await follow(replicas, endpoint, { ...request, fromIndex }, (event) => {
      failedSinceMs = null;
      if (event.type === "progress") fromIndex = Math.max(fromIndex, event.index);
      else if (fromIndex > 0) fromIndex = Math.max(fromIndex, event.index - 1);
      listener.event(event);
    });
    if (signal.aborted) return;
    if (error?.code === "FAILED_PRECONDITION") {
      // Fail if the caller's own `fromIndex` is too old: that caller expects changes, not the current state.
      if (fromIndex === first && first > 0) throw error;
      listener.startingOver?.(error);
      fromIndex = 0;
    } else if (error !== null && error.code !== "UNAVAILABLE" && error.code !== "CANCELLED") throw error;
    failedSinceMs ??= clock.nowMs();
    if (clock.nowMs() - failedSinceMs > timeoutMs)
      throw error ?? new AnantaError("UNAVAILABLE", "the watch keeps ending");
    await sleep(clock, RETRY_MS);
  }
}

/** Resolves with the reason when the stream of one replica ends. */
function follow(
  replicas: WatchedReplicas,
  endpoint: string,
  { kind, tenant = "", selector = "", fromIndex = 0, signal }: WatchRequest,
  event: (event: ananta.v1.WatchEvent) => void,
): Promise<AnantaError | null> {
  return new Promise((resolve, reject) => {
    const stream = replicas.channel(endpoint).subscribe(operator.watch, { kind, tenant, selector, fromIndex });
    const stop = (): void => {
      stream.end(new AnantaError("CANCELLED", "the watch was ended"));
      resolve(null);
    };
    signal.addEventListener("abort", stop, { once: true });
    // A paused replica accepts the stream and sends nothing.
    const waitMs = fromIndex === 0 ? FIRST_EVENT_MS : FIRST_PROGRESS_MS;
    const silence = replicas.clock.setTimer(waitMs, () => {
      stream.end(new AnantaError("UNAVAILABLE", `no answer from ${endpoint} within ${waitMs / 1_000} s`));
    });
    stream.listen({
      message: (message) => {
        silence.cancel();
        try {
          event(message);
        } catch (caught) {
          stream.end(new AnantaError("CANCELLED", "the watch was ended"));
          reject(AnantaError.from(caught));
        }
      },
      closed: (error) => {
        silence.cancel();
        signal.removeEventListener("abort", stop);
        resolve(error);
      },
    });
  });
}

export { sleep };
