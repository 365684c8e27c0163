/** JSON log lines through pino: one event per line, with its fields. */
import { type DestinationStream, type Logger, destination, pino, stdTimeFunctions } from "pino";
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

let standardOutput: LogSink | undefined;

/** Returns the process's only sink for stdout: lines of two logs stay in order. */
function toStandardOutput(): DestinationStream {
  if (standardOutput === undefined) {
    const sink = new LogSink(withoutBlocking(STDOUT));
    process.once("exit", () => sink.flushSync());
    standardOutput = sink;
  }
  return standardOutput;
}

export function createNodeLog({ name, level, to }: NodeLogOptions): Log {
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
