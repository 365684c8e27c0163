/** A log that drops all lines. */
import type { Log } from "../../lib/runtime/env.js";

const nothing = (): void => undefined;

export const silentLog: Log = { debug: nothing, info: nothing, warn: nothing, error: nothing, with: () => silentLog };
