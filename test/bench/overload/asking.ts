/** Functions shared by the flooding tenant and the bystanders: sending requests, and handling refusals. */
import { AnantaError } from "../../../lib/core/errors.js";
import type { Channel, Env } from "../../../lib/runtime/env.js";

export const TCP = 6;
export const UDP = 17;
export const VICTIM_DIPS: readonly string[] = Array.from({ length: 20 }, (_, dip) => `10.200.0.${dip + 1}`);

/** Pause in ms before a retry when a refusal has no retry time. */
const RETRY_MIN_MS = 20;

/**
 * Random fraction added to retry times, as in Host Agents, so that requests refused together do not return together.
 */
const JITTER = 0.25;

/**
 * Counts the reason of a refusal. Returns the time in ms to wait before the retry: the returned retry time and a little
 * more.
 */
export function refused(caught: unknown, refusals: Map<string, number>): number {
  const { facts, message } = AnantaError.from(caught);
  const reason = String(facts["refusal"] ?? message);
  refusals.set(reason, (refusals.get(reason) ?? 0) + 1);
  return Math.max(RETRY_MIN_MS, Number(facts["retryAfterMs"] ?? 0)) * (1 + JITTER * Math.random());
}

/** Returns a function that opens one channel per address on first use. */
export function channelsTo(env: Env): (address: string) => Channel {
  const channels = new Map<string, Channel>();
  return (address) => {
    let channel = channels.get(address);
    if (channel === undefined) {
      channel = env.network.connect(address, { reconnectMaxMs: 100 });
      channels.set(address, channel);
    }
    return channel;
  };
}
