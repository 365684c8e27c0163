/** `ananta wait TYPE NAME...`: waits until objects are in force, announced, serving or gone. */
import { Command, Option } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { listed } from "../../lib/core/listed.js";
import { documentFromWire } from "../../lib/documents/wire.js";
import { DEFAULT_TENANT, type ObjectKind, type ObjectRef } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { statusOf } from "../../lib/client/message-parts.js";
import { ChangeOutput, outputOption } from "../objects/change-output.js";
import { shortName } from "../objects/changing.js";
import { poll } from "../objects/polling.js";
import { objectType, parseTargets } from "../objects/resource-types.js";
import { select, selectedKinds, SELECTOR_FLAGS } from "../objects/selecting.js";
import { ifMissing } from "../objects/updating.js";
import { parseDuration } from "../terminal/durations.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { refOf } from "../objects/vip-address.js";

/** Conditions that must hold for each value of `--for`. */
const CONDITIONS = { ready: ["Ready"], announced: ["Ready", "Announced"], serving: ["Ready", "Serving"], deleted: [] };
type Goal = keyof typeof CONDITIONS;

const LOOK_MS = 250;

interface WaitOptions {
  readonly for: Goal;
  readonly within: string;
  readonly selector?: string;
  readonly tenant: string;
}

interface Seen {
  readonly ref: ObjectRef;
  /** Null: the object does not exist. */
  readonly object: DecodedObject | null;
}

export function waitCommand(context: Context): Command {
  return new Command("wait")
    .description(`wait until objects are in force, announced, serving or gone; exits ${EXIT.unhealthy} if they are not`)
    .argument("<target...>", "TYPE NAME..., TYPE/NAME..., or TYPE,TYPE... with --selector")
    .addOption(new Option("--for <state>", "state to wait for").choices(Object.keys(CONDITIONS)).default("ready"))
    .option("--within <span>", "longest time to wait", "1m")
    .option(SELECTOR_FLAGS, "all objects of the types whose labels match")
    .option("-t, --tenant <tenant>", "tenant of the objects", DEFAULT_TENANT)
    .addOption(outputOption())
    .action(context.runsWithOptions(wait));
}

async function wait(context: Context, words: readonly string[], options: WaitOptions, command: Command) {
  const withinMs = parseDuration(options.within, "--within");
  const read = await readerOf(context.client(command), words, options);
  const { seen, awaited } = await poll(context, { withinMs, everyMs: LOOK_MS }, async () => {
    const all = await read();
    const lacks = all.flatMap((one) => lackOf(one, options.for) ?? []);
    if (all.length === 0 && options.for !== "deleted") lacks.push(`no object has the labels ${options.selector ?? ""}`);
    return { seen: all, awaited: lacks.length === 0 ? null : listed(lacks) };
  });
  if (awaited !== null) {
    context.notify(`not ${options.for} within ${options.within}: ${awaited}`);
    return EXIT.unhealthy;
  }
  const output = new ChangeOutput(context, command);
  for (const { ref } of seen) output.say(`${shortName(ref)} is ${options.for}`);
  if (options.for === "deleted") output.refs(seen.map(({ ref }) => ref));
  else
    output.documents(
      seen,
      ({ ref }) => ref,
      ({ object }) => documentFromWire(object ?? {}),
    );
  return EXIT.ok;
}

/** Returns a function that reads the objects that the command line names or selects. */
async function readerOf(
  client: Client,
  words: readonly string[],
  { selector, tenant }: WaitOptions,
): Promise<() => Promise<readonly Seen[]>> {
  if (selector !== undefined) {
    const kinds: readonly ObjectKind[] = selectedKinds(words, "waited for");
    return () => select(client, kinds, { tenant, selector });
  }
  const refs: ObjectRef[] = [];
  for (const { type, name } of parseTargets(words)) {
    if (name === null) throw new UsageError(`name what to wait for: ananta wait ${type.name} NAME..., or --selector`);
    refs.push(await refOf(client, objectType(type, "waited for").kind, { name, tenant, stale: false }));
  }
  const see = async (ref: ObjectRef): Promise<Seen> => {
    const answer = await client.read(operator.get, { ref }).catch(ifMissing);
    return { ref, object: answer?.response.object ?? null };
  };
  return () => Promise.all(refs.map(see));
}

/** Says why the object has not reached the goal; null: it has. */
function lackOf({ ref, object }: Seen, goal: Goal): string | null {
  if (goal === "deleted") return object === null ? null : `${shortName(ref)} still exists`;
  if (object === null) return `${shortName(ref)} does not exist`;
  for (const wanted of CONDITIONS[goal]) {
    const condition = statusOf(object).conditions.find(({ type }) => type === wanted);
    if (condition?.status !== true)
      return `${shortName(ref)}: ${condition?.message ?? `it has no condition ${wanted}`}`;
  }
  return null;
}
