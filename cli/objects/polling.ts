/** Waiting for a state of the site, for `wait`, `expose` and `pool drain --wait`. */
import { AnantaError } from "../../lib/core/errors.js";
import { isTransient } from "../../lib/core/retry.js";
import { sleep } from "../../lib/runtime/env.js";
import type { Context } from "../context.js";
import { EXIT, ReportedError } from "../terminal/exit-codes.js";
import { isInterrupted } from "../terminal/interruption.js";

export interface Look {
  /** Progress message that says what is still awaited; null: the wait is over. */
  readonly awaited: string | null;
}

/**
 * Calls `look` until the wait is over, the time is up or Ctrl-C is pressed, and returns its last result. Transient
 * errors, such as unreachable Managers, are retried, and thrown only at the end.
 */
export async function poll<Result extends Look>(
  context: Context,
  { withinMs, everyMs }: { readonly withinMs: number; readonly everyMs: number },
  look: () => Promise<Result>,
): Promise<Result> {
  const { clock } = context.shell.env;
  const untilMs = clock.nowMs() + withinMs;
  const isOver = (): boolean => clock.nowMs() >= untilMs || isInterrupted(context.shell.interrupted);
  for (;;) {
    try {
      const result = await look();
      if (result.awaited === null || isOver()) return result;
      context.progress.show(result.awaited);
    } catch (caught) {
      if (isOver() || !isTransient(AnantaError.from(caught).code)) throw caught;
    }
    await sleep(clock, Math.min(everyMs, Math.max(0, untilMs - clock.nowMs())));
  }
}

/** Error handler for a wait after a committed change: the usual exit codes would imply that nothing changed. */
export const afterChange =
  (context: Context) =>
  (caught: unknown): never => {
    if (!(caught instanceof AnantaError)) throw caught;
    context.notify(`the change is in force, but its result is not known: ${caught.message} (${caught.code})`);
    throw new ReportedError(EXIT.unhealthy);
  };
