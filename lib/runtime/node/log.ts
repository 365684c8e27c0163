/** JSON log lines through pino: one event per line, with its fields. */
import { createRequire } from "node:module";
import type * as Pino from "pino";
import type { DestinationStream, Logger } from "pino";
import type { Log } from "../env.js";
import { LogSink, withoutBlocking } from "./log-sink.js";

export type LogLevel = "debug" | "info" | "warn" | "error" | "silent";

export interface NodeLogOptions {
  readonly name?: string;
  readonly level: LogLevel;
  /** File to append to, or a stream. Default: stdout. */
  readonly to?: string | DestinationStream;
}

const STDOUT = 1;

const ignore = (): void => undefined;
const SILENT: Log = { debug: ignore, info: ignore, warn: ignore, error: ignore, with: () => SILENT };

let standardOutput: LogSink | undefined;

/** Returns the process's single sink for stdout, so that the lines of several loggers stay in order. */
function toStandardOutput(): DestinationStream {
  if (standardOutput === undefined) {
    const sink = new LogSink(withoutBlocking(STDOUT));
    process.once("exit", () => sink.flushSync());
    standardOutput = sink;
  }
  return standardOutput;
}

export function createNodeLog({ name, level, to }: NodeLogOptions): Log {
  if (level === "silent" && to === undefined) return SILENT; // CLI commands skip loading pino's 30 modules
  const { destination, pino, stdTimeFunctions } = createRequire(import.meta.url)("pino") as typeof Pino;
  const target =
    typeof to === "string" ? destination({ dest: to, mkdir: true, sync: true }) : (to ?? toStandardOutput());
  const options = {
    level: "debug",
    base: name === undefined ? {} : { name },
    messageKey: "event",
    timestamp: stdTimeFunctions.isoTime,
    formatters: { level: (label: string) => ({ level: label }) },
  };
  const root = pino(options, target);
  const levels: readonly LogLevel[] = ["debug", "info", "warn", "error", "silent"];
  const threshold = levels.indexOf(level);
  const wrap = (logger: Logger): Log => {
    const at = (lineLevel: "debug" | "info" | "warn" | "error"): Log["debug"] => {
      const rank = levels.indexOf(lineLevel);
      return (event, fields) => {
        if (rank >= threshold) logger[lineLevel](fields ?? {}, event);
      };
    };
    return {
      debug: at("debug"),
      info: at("info"),
      warn: at("warn"),
      error: at("error"),
      with: (fields) => wrap(logger.child(fields)),
    };
  };
  return wrap(root);
}
