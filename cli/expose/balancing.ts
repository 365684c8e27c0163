/** [pure] Load-balancing options of `ananta expose` (docs/concepts/choosing-a-backend.md). */
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { given } from "../../lib/core/present.js";
import {
  AFFINITY_SECONDS,
  type BackendPoolSpec,
  CONNECTIONS_MAX,
  SLOW_START_SECONDS_MAX,
} from "../../lib/objects/backend-pool.js";
import type { VipRule } from "../../lib/objects/vip.js";
import { wholeNumber } from "../scope/arguments.js";
import { parseDuration } from "../terminal/durations.js";
import { UsageError } from "../terminal/exit-codes.js";
import type { ExposedPort } from "./ports.js";

/** Values of the field `balance`, by the argument of `--balance`. */
export const BALANCES = { hash: "hash", "least-connections": "leastConnections" } as const;

export interface BalancingOptions {
  readonly balance?: keyof typeof BALANCES;
  readonly redispatch?: boolean;
  readonly slowStart?: string;
  readonly maxConnections?: string;
}

/** Load-balancing fields given on the command line. */
export interface Balancing extends Pick<BackendPoolSpec, "balance" | "redispatch" | "slowStartSeconds"> {
  /** Connection limit, applied to each member. */
  readonly maxConnections?: number;
}

export const balancingOf = ({ balance, redispatch, slowStart, maxConnections }: BalancingOptions): Balancing =>
  given({
    balance: balance && BALANCES[balance],
    redispatch,
    slowStartSeconds: slowStart === undefined ? null : wholeSeconds(slowStart, "--slow-start", SLOW_START_SECONDS_MAX),
    maxConnections: connectionLimit(maxConnections),
  });

/** Returns the value of `--max-connections`; null: it is not given. */
export const connectionLimit = (text: string | undefined): number | null =>
  text === undefined ? null : wholeNumber(text, CONNECTIONS_MAX, "--max-connections", 0);

/** Returns the value of `--affinity-timeout`; null: it is not given. */
export const affinitySecondsOf = (text: string | undefined): number | null =>
  text === undefined ? null : wholeSeconds(text, "--affinity-timeout", AFFINITY_SECONDS.max);

/** Parses a duration into whole seconds, 0 to `max`. The error prints `max` in hours. */
function wholeSeconds(text: string, option: string, max: number): number {
  const seconds = /^0s?$/.test(text) ? 0 : parseDuration(text, option) / 1_000;
  if (Number.isInteger(seconds) && seconds <= max) return seconds;
  throw new UsageError(`${option}: "${text}" is out of range; use whole seconds up to ${max / 3_600}h, or 0 for none`);
}

/** Returns a warning if the options concern none of the ports, or null. */
export const balancingWarning = (balancing: Balancing, ports: readonly ExposedPort[]): string | null =>
  Object.keys(balancing).length > 0 && ports.length > 0 && ports.every(({ protocol }) => protocol === "udp")
    ? "--balance, --redispatch, --slow-start and --max-connections have no effect on UDP ports"
    : null;

/** True if a pool with these rules can use least connections. */
export const canCountConnections = (rules: readonly VipRule[], featureLevel: number): boolean =>
  featureLevel >= LEVEL_OF.dispatch &&
  rules.some(({ protocol, port, distribution }) => protocol !== "udp" && port !== 0 && distribution === "fiveTuple");
