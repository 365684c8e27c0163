/**
 * Functions shared by the commands that change something: options, outcomes, and waiting until MUXes use the change.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { listed } from "../../lib/core/listed.js";
import { isKind, type ObjectRef } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Client } from "../../lib/client/client.js";
import { sleep } from "../../lib/runtime/env.js";
import type { Context } from "../context.js";
import { formatDuration } from "../terminal/durations.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { operator } from "../../lib/client/methods.js";

const LOOK_MS = 100;
/** Maximum number of objects polled per round. All must come into force, so the rest can wait. */
const LOOKED_AT_MAX = 16;

/** Waits until the objects are in force. Returns those that are not when time is up. */
export async function waitInForce(
  client: Client,
  refs: readonly ObjectRef[],
  options: { readonly untilMs: number; readonly waiting: (left: number) => void },
): Promise<readonly ObjectRef[]> {
  let left = refs;
  for (;;) {
    const timeoutMs = Math.max(LOOK_MS, options.untilMs - client.clock.nowMs());
    const settled = await Promise.all(left.slice(0, LOOKED_AT_MAX).map((ref) => isSettled(client, ref, timeoutMs)));
    left = left.filter((_, position) => settled[position] !== true);
    if (left.length === 0 || client.clock.nowMs() >= options.untilMs) return left;
    if (settled.includes(true)) continue;
    options.waiting(left.length);
    await sleep(client.clock, LOOK_MS);
  }
}

/**
 * True when the object is in force or gone. A deleted object stays visible until the MUXes have dropped it. The change
 * is committed already, so any other error only means "not known yet".
 */
async function isSettled(client: Client, ref: ObjectRef, timeoutMs: number): Promise<boolean> {
  try {
    const { response } = await client.read(operator.get, { ref }, { timeoutMs });
    return response.object?.status?.phase === "Ready";
  } catch (caught) {
    return AnantaError.from(caught).code === "NOT_FOUND";
  }
}

/** Prints "vip/web created" for each object. Returns all, as an unchanged one may not be in force yet either. */
export function printOutcomes(
  output: { say(line: string): void },
  outcomes: readonly ananta.v1.Outcome[],
): readonly ObjectRef[] {
  return outcomes.flatMap(({ kind, tenant, name, change }) => {
    output.say(`${kind.toLowerCase()}/${name} ${change}`);
    return isKind(kind) ? { kind, tenant, name } : [];
  });
}

/** Reports that the change is committed but not yet in force. Scripts get an exit code other than 0. */
export function reportNotInForce(
  context: Context,
  left: readonly ObjectRef[],
  index: number,
  timeoutMs: number,
): ExitCode {
  if (left.length === 0) return EXIT.ok;
  const names = listed(left.map(shortName));
  context.notify(
    `committed at index ${index}, but not in force on all MUXes within ${formatDuration(timeoutMs)}: ${names}. See \`ananta get muxes\`.`,
  );
  return EXIT.unhealthy;
}

/** Prints warnings of an accepted change. */
export function printWarnings(context: Context, warnings: readonly string[]): void {
  for (const warning of warnings) context.notify(`warning: ${warning}`);
}

export const shortName = ({ kind, name }: Pick<ObjectRef, "kind" | "name">): string => `${kind.toLowerCase()}/${name}`;

/** Collects the values of a repeatable option. */
export function collect(value: string, before: readonly string[]): readonly string[] {
  return [...before, value];
}
