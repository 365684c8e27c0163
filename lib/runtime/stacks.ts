/**
 * Maps stack traces to the TypeScript sources, but only those that are printed.
 *
 * With --enable-source-maps Node maps every stack whose text is read, and on first use parses the source map of each
 * file in it. grpc-js reads the text of one stack for each failed call and discards it. The first failed calls of a
 * process then block its only thread for 50 ms, just when a leader has died. Mapping is therefore off, and switched on
 * only while a stack is printed: V8 formats a stack when it is first read.
 */

/** Turns mapping off. Call it once, at the start of a process. */
export function mapStacksOnDemand(): void {
  if (mapped) process.setSourceMapsEnabled(false);
}

/** Mapped stack of an error, for a log or a terminal. */
export function stackOf(error: Error): string | undefined {
  if (!mapped) return error.stack;
  process.setSourceMapsEnabled(true);
  try {
    return error.stack;
  } finally {
    process.setSourceMapsEnabled(false);
  }
}

/** True if Node has kept the source maps of the modules. Otherwise mapping cannot be switched on. */
const mapped = process.execArgv.includes("--enable-source-maps");
