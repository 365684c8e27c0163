/** Progress line on standard error that says what the program waits for. Only on a terminal. */
import type { Timer } from "../../lib/runtime/env.js";
import type { Shell } from "./shell.js";

/** Delay in ms before the line appears, so that quick commands print none. */
const QUIET_MS = 600;
const REDRAW_MS = 1_000;

export interface Progress {
  /** Shows `text` with the seconds since the program started, after the delay. Replaces the previous text. */
  show(text: string): void;
  clear(): void;
}

const CLEAR_LINE = "\r\x1b[K";

export function createProgress({ env, err }: Pick<Shell, "env" | "err">): Progress {
  if (!err.isTty) return { show: () => undefined, clear: () => undefined };
  const { clock } = env;
  const startMs = clock.nowMs();
  let timer: Timer | null = null;
  let wanted = "";
  let isShown = false;
  const draw = (): void => {
    timer?.cancel();
    timer = clock.setTimer(REDRAW_MS, draw);
    isShown = true;
    const end = ` ... ${Math.floor((clock.nowMs() - startMs) / 1_000)} s`;
    // The text must fit in one line, because `CLEAR_LINE` clears only the last one.
    const room = (err.columns || Infinity) - 1 - end.length;
    err.write(`${CLEAR_LINE}${wanted.slice(0, Math.max(0, room))}${end}`);
  };
  return {
    show: (text) => {
      wanted = text;
      if (isShown) draw();
      else timer ??= clock.setTimer(Math.max(0, startMs + QUIET_MS - clock.nowMs()), draw);
    },
    clear: () => {
      timer?.cancel();
      timer = null;
      if (isShown) err.write(CLEAR_LINE);
      isShown = false;
    },
  };
}
