/**
 * Changes stored objects safely while others change them too (decision 111):
 *
 *   1. A plan reads objects and returns them as they should be.
 *   2. They are written on the condition that each still has the generation that was read, or still does not exist.
 *   3. After a conflict the plan runs again on the new state, unless another writer has set one of its fields to a
 *      different value. Then nothing is written, and the error shows the other writer's change.
 */
import type { Command } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { AnantaError, nullIf } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, LEVEL_OF } from "../../lib/core/feature-level.js";
import { levelError, levelProblems } from "../../lib/documents/request-problems.js";
import { listed } from "../../lib/core/listed.js";
import { BACKOFF, backoffMs } from "../../lib/core/retry.js";
import { objectsFromWire, wireApplyObject } from "../../lib/documents/wire.js";
import { type FieldChange, mergeVersions } from "../../lib/objects/differences.js";
import { type ApplyObject, objectKey, type ObjectRef } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import { sleep } from "../../lib/runtime/env.js";
import type { Context } from "../context.js";
import { statusOf } from "../../lib/client/message-parts.js";
import type { ExitCode } from "../terminal/exit-codes.js";
import { isInterrupted } from "../terminal/interruption.js";
import { ChangeOutput, outputOption } from "./change-output.js";
import { printWarnings, reportNotInForce, shortName, waitInForce } from "./changing.js";
import { fieldLine, fieldLines } from "./field-lines.js";
import { objectChange, type ObjectChange, versionOf } from "./object-changes.js";
import { serverProblems } from "../../lib/objects/server-problems.js";

/** Maximum number of changed fields that are shown for one object. */
const FIELDS_SHOWN_MAX = 20;

/** A stored object. Its `expectedGeneration` is its generation. */
export interface Stored extends ApplyObject {
  readonly status: ananta.v1.ObjectStatus;
}

/** Reads objects for a plan. A plan writes only objects that it has read. */
export interface Reader {
  /** Returns null if the object does not exist. */
  find(ref: ObjectRef): Promise<Stored | null>;
  /** Throws NOT_FOUND. */
  get(ref: ObjectRef): Promise<Stored>;
}

export type Plan = (reader: Reader) => Promise<readonly ApplyObject[]>;

export interface Update {
  readonly changes: readonly ObjectChange[];
  readonly response: ananta.v1.ApplyResponse;
  readonly isDryRun: boolean;
  /** Time in ms at which the timeout of the command ends. */
  readonly untilMs: number;
}

/** Adds the options of all commands that use `update`. */
export const withUpdateOptions = (command: Command): Command =>
  command.option("--dry-run", "check everything, show the change, change nothing").addOption(outputOption());

export async function readStored(client: Client, ref: ObjectRef): Promise<Stored> {
  const { response } = await client.read(operator.get, { ref });
  return storedOf(response.object!); // always set in the response
}

export const storedOf = (object: DecodedObject): Stored => ({
  ...objectsFromWire([object])[0]!, // one result per input, or it throws
  status: statusOf(object),
});

/** For `catch`: returns null for NOT_FOUND, and throws other errors again. */
export const ifMissing = nullIf("NOT_FOUND");

/** Runs the plan and writes its objects, all or none. Throws GENERATION_CONFLICT for a change that clashes. */
export async function update(context: Context, command: Command, plan: Plan): Promise<Update> {
  const client = context.client(command);
  const isDryRun = command.opts<{ readonly dryRun?: boolean }>().dryRun === true;
  const untilMs = client.clock.nowMs() + client.timeoutMs;
  /** Objects of the previous, conflicting attempt: `base` as read, `wanted` as planned. */
  let tried = new Map<string, { readonly base: ApplyObject | null; readonly wanted: ApplyObject }>();
  for (let failures = 1; ; failures++) {
    const bases = new Map<string, Stored>();
    const get = async (ref: ObjectRef): Promise<Stored> => {
      const stored = await readStored(client, ref);
      const { base, wanted } = tried.get(objectKey(ref)) ?? {};
      if (base && wanted) mergedWith(stored, base, wanted);
      bases.set(objectKey(ref), stored);
      return stored;
    };
    const planned = await plan({ get, find: (ref) => get(ref).catch(ifMissing) });
    await checkLevel(client, planned);
    tried = new Map(
      planned.map((wanted) => [objectKey(wanted.ref), { base: bases.get(objectKey(wanted.ref)) ?? null, wanted }]),
    );
    const objects = [...tried.values()].map(({ base, wanted }) =>
      wireApplyObject({ ...wanted, expectedGeneration: base?.expectedGeneration ?? null }),
    );
    if (isInterrupted(context.shell.interrupted)) throw new AnantaError("CANCELLED", "interrupted before the change");
    try {
      const request = { objects, create: true, dryRun: isDryRun, featureLevel: FEATURE_LEVEL_MAX };
      const { response } = await client.change(operator.apply, request);
      const changes = [...tried.values()].map(({ base, wanted }) => objectChange(base, wanted));
      return { changes, response, isDryRun, untilMs };
    } catch (caught) {
      if (!isConflict(AnantaError.from(caught)) || client.clock.nowMs() >= untilMs) throw caught;
      const random = (): number => (context.shell.env.entropy(1)[0] ?? 0) / 256;
      await sleep(client.clock, backoffMs(BACKOFF.conflict, failures, random));
    }
  }
}

/** Throws for fields above the cluster's feature level. Managers of 0.3.0 would drop them instead of refusing them. */
async function checkLevel(client: Client, objects: readonly ApplyObject[]): Promise<void> {
  if (levelProblems(objects, LEVEL_OF.dispatch - 1).length === 0) return;
  const { response } = await client.read(operator.clusterStatus, {});
  const problems = levelProblems(objects, response.featureLevel || FEATURE_LEVEL_FIRST);
  if (problems.length > 0) throw levelError(problems);
}

/** True if any problem is a generation conflict. Other problems may then result from the stale read. */
const isConflict = (error: AnantaError): boolean =>
  error.code === "GENERATION_CONFLICT" || serverProblems(error).some(({ code }) => code === "GENERATION_CONFLICT");

/** Returns `theirs` with the changes from `base` to `mine`. Throws GENERATION_CONFLICT if they clash. */
export function mergedWith(theirs: ApplyObject, base: ApplyObject, mine: ApplyObject): ApplyObject {
  const { version, clashes } = mergeVersions(versionOf(base), versionOf(mine), versionOf(theirs));
  if (clashes.length > 0) throw conflict(theirs.ref, clashes);
  return { ...theirs, labels: version.labels, object: { ...theirs.object, spec: version.spec } } as ApplyObject;
}

export function conflict(ref: ObjectRef, theirs: readonly FieldChange[]): AnantaError {
  const fields = listed(theirs.map(fieldLine));
  return new AnantaError(
    "GENERATION_CONFLICT",
    `somebody else has just changed ${shortName(ref)} (${fields}); nothing was done; repeat the command to overrule that`,
  );
}

/** Prints what the update has changed, and waits until all its objects are in force. */
export async function finish(context: Context, command: Command, done: Update): Promise<ExitCode> {
  const { changes, response, isDryRun, untilMs } = done;
  const output = new ChangeOutput(context, command);
  printWarnings(context, response.warnings);
  for (const { wanted, change, fields } of changes) {
    const what = isDryRun && change !== "unchanged" ? `would be ${change}` : change;
    output.say(`${shortName(wanted.ref)} ${what}${isDryRun ? " (dry run)" : ""}`);
    for (const line of fieldLines(fields.slice(0, FIELDS_SHOWN_MAX), fields.length - FIELDS_SHOWN_MAX))
      output.say(line);
  }
  output.objects(changes.map(({ wanted }) => wanted));
  // An unchanged object may still be propagating to the MUXes, from an earlier run or another operator.
  const awaited = changes.filter(({ change }) => !isDryRun && (!response.inForce || change === "unchanged"));
  const client = context.client(command);
  const left = await waitInForce(
    client,
    awaited.map(({ wanted }) => wanted.ref),
    { untilMs, waiting: (count) => context.progress.show(`waiting for the MUXes to use ${count} objects`) },
  );
  return reportNotInForce(context, left, response.index, client.timeoutMs);
}
