/** Aborts the writing of a file at Ctrl-C, so that no partial file is left behind. */
import { AnantaError } from "../../lib/core/errors.js";
import { OUTPUT_LOST } from "./shell.js";

/** True after Ctrl-C, but not if only the output was lost: a file can be written without it. */
export const isInterrupted = (signal: AbortSignal): boolean => signal.aborted && signal.reason !== OUTPUT_LOST;

/** Passes on `parts`. Throws CANCELLED at Ctrl-C, also while it waits for the next part. */
export async function* untilInterrupted<Part>(parts: AsyncIterable<Part>, signal: AbortSignal): AsyncIterable<Part> {
  const source = parts[Symbol.asyncIterator]();
  const interruption = new Promise<never>((_resolve, reject) => {
    const end = (): void => {
      if (isInterrupted(signal)) reject(new AnantaError("CANCELLED", "interrupted; no file was written"));
    };
    signal.addEventListener("abort", end, { once: true });
    end();
  });
  interruption.catch(() => undefined); // avoids an unhandled rejection while nothing awaits it
  for (;;) {
    const next = await Promise.race([interruption, source.next()]);
    if (next.done === true) return;
    yield next.value;
  }
}
