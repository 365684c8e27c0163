/** Receives the state of the Managers from one of the replicas, for `ananta cluster snapshot save` and `backup`. */
import type { Command } from "commander";
import { cluster } from "../../lib/client/methods.js";
import { AnantaError, type ErrorCode } from "../../lib/core/errors.js";
import { writeSnapshotFile, type SnapshotFileFacts } from "../../manager/raft/index.js";
import type { Clock, SubscribedStream } from "../../lib/runtime/env.js";
import type { Context } from "../context.js";
import { isInterrupted, untilInterrupted } from "../terminal/interruption.js";

/** Errors after which the next endpoint may succeed. */
const ANOTHER_MAY_ANSWER: ReadonlySet<ErrorCode> = new Set(["UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED"]);

type Parts = SubscribedStream<{ readonly data: Uint8Array; readonly doubts?: readonly string[] }>;

/** Saves the state to a new file. Asks one replica after the other until one answers. */
export async function downloadSnapshot(
  context: Context,
  command: Command,
  path: string,
  request: { readonly stale: boolean; readonly withHistory: boolean },
): Promise<SnapshotFileFacts> {
  const client = context.client(command);
  const { env, interrupted } = context.shell;
  let last: AnantaError | null = null;
  const untilMs = client.clock.nowMs() + client.timeoutMs;
  const endpoints = [...client.endpoints];
  for (const [at, endpoint] of endpoints.entries()) {
    const isRetry = at >= client.endpoints.length;
    const unasked = (isRetry ? endpoints : client.endpoints).length - at;
    if (isRetry && client.clock.nowMs() >= untilMs) break;
    // A paused replica accepts the request and stays silent. The time is therefore divided among the endpoints.
    const firstPartMs = Math.max(1, (untilMs - client.clock.nowMs()) / unasked);
    context.progress.show(`asking ${endpoint}`);
    const patience = { clock: client.clock, endpoint, firstPartMs, nextPartMs: client.timeoutMs };
    const stream: Parts = client.channel(endpoint).subscribe(cluster.saveSnapshot, request);
    try {
      const received = partsOf(stream, patience, (doubt) => context.notify(doubt));
      const parts = untilInterrupted(withProgress(context, received), interrupted);
      return await writeSnapshotFile(env.disk, path, parts);
    } catch (caught) {
      const error = AnantaError.from(caught);
      stream.end(new AnantaError("CANCELLED", "the file was not written"));
      if (!ANOTHER_MAY_ANSWER.has(error.code) || isInterrupted(interrupted)) throw error;
      if (isRetry) continue; // the first round's error says more
      last = error;
      // A starved replica answers only when it has noticed a lost majority, so it gets the time that the others leave.
      if (error.code === "DEADLINE_EXCEEDED") endpoints.push(endpoint);
    }
  }
  throw last ?? new AnantaError("UNAVAILABLE", "no replica was asked");
}

async function* withProgress(context: Context, parts: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
  let bytes = 0;
  for await (const part of parts) {
    bytes += part.length;
    context.progress.show(`${Math.ceil(bytes / 1024)} KiB`);
    yield part;
  }
}

interface Patience {
  readonly clock: Clock;
  readonly endpoint: string;
  readonly firstPartMs: number;
  readonly nextPartMs: number;
}

/** Yields the data of each message. Throws DEADLINE_EXCEEDED when the next message does not arrive in time. */
export async function* partsOf(
  stream: Pick<Parts, "listen" | "setPaused">,
  { clock, endpoint, firstPartMs, nextPartMs }: Patience,
  warn: (doubt: string) => void,
): AsyncIterable<Uint8Array> {
  let waitMs = firstPartMs;
  const waiting: Uint8Array[] = [];
  let end: { readonly error: AnantaError | null } | null = null;
  let wake: () => void = () => undefined;
  stream.listen({
    message: ({ data, doubts = [] }) => {
      for (const doubt of doubts) warn(doubt);
      waiting.push(new Uint8Array(data)); // decoded bytes are a view of a buffer that is reused
      stream.setPaused(true); // otherwise a slow disk would leave the whole snapshot in memory
      wake();
    },
    closed: (error) => {
      end = { error };
      wake();
    },
  });
  for (;;) {
    const part = waiting.shift();
    if (part !== undefined) {
      waitMs = nextPartMs;
      yield part;
      continue;
    }
    const over = end as { readonly error: AnantaError | null } | null;
    if (over?.error) throw over.error;
    if (over !== null) return;
    stream.setPaused(false);
    await new Promise<void>((resolve, reject) => {
      const timer = clock.setTimer(waitMs, () => {
        const seconds = Math.round(waitMs / 100) / 10;
        reject(new AnantaError("DEADLINE_EXCEEDED", `${endpoint} sent nothing of the snapshot for ${seconds} s`));
      });
      wake = () => {
        timer.cancel();
        resolve();
      };
    });
  }
}
