/** `ananta get TYPE [NAME...]`: lists objects and processes, one per line. */
import { Command } from "commander";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { documentFromWire } from "../../lib/documents/wire.js";
import { clusterListings } from "../status/cluster-tables.js";
import type { Context } from "../context.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { parseLabelSelector } from "../objects/label-selector.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { objectHeader, objectRow } from "../objects/object-columns.js";
import { formatOption, isStructured, listDocument, serialize, type Document, type ReadAt } from "../terminal/output.js";
import {
  TYPE_WORDS,
  objectType,
  parseTargets,
  type ObjectType,
  type ResourceType,
  type Target,
} from "../objects/resource-types.js";
import {
  STALE,
  type GetOptions,
  surveyedView,
  listsAllTenants,
  reportAge,
  tenantAsked,
  warnIfNoObjects,
  warnIgnored,
} from "../reading.js";
import { refOf } from "../objects/vip-address.js";
import { watch } from "../objects/watch.js";

export function getCommand(context: Context): Command {
  return new Command("get")
    .description("list objects, or show some by name")
    .argument("<target...>", `TYPE [NAME...], TYPE,TYPE... or TYPE/NAME...; types: ${TYPE_WORDS}`)
    .addOption(formatOption())
    .option("-t, --tenant <tenant>", "tenant of the objects", DEFAULT_TENANT)
    .option("-A, --all-tenants", "objects of all tenants")
    .option("-l, --selector <selector>", 'only objects whose labels match: app=web,tier!=test,"zone in (a,b)",!old')
    .option(...STALE)
    .option("-w, --watch", "after the present state, show changes as they come")
    .option("--from-index <index>", "with --watch: only changes after this log index, as get -o json shows it")
    .action(context.runs(get));
}

async function get(context: Context, words: readonly string[], command: Command) {
  const options = command.opts<GetOptions>();
  const targets = parseTargets(words);
  const kinds = new Set(targets.map(({ type }) => type.kind));
  if (options.fromIndex !== undefined && options.watch !== true) throw new UsageError("--from-index goes with --watch");
  checkSelector(options, targets);
  if (options.watch === true) {
    const [target] = targets;
    if (target === undefined || kinds.size > 1) throw new UsageError("--watch takes one type");
    const names = targets.flatMap(({ name }) => (name === null ? [] : [name]));
    warnIgnored(context, command, { stale: "a watch shows the state of the replica that it asks" });
    return watch(context, command, { type: objectType(target.type, "watched"), names, options });
  }
  warnIfNoObjects(context, command, targets);
  const found: Found[] = [];
  // One request or survey per type, in the order of the command line.
  for (const type of new Set(targets.map((target) => target.type))) {
    const names = targets.flatMap((target) => (target.type === type && target.name !== null ? [target.name] : []));
    found.push(
      type.isObject
        ? await getObjects(context, command, objectType(type, "shown"), names, options)
        : await getProcesses(context, command, type, names, options),
    );
  }
  show(context, found, targets, options);
  return EXIT.ok;
}

/** Result for one type. */
interface Found {
  readonly documents: readonly Document[];
  /** Names such as "vip/web". */
  readonly names: readonly string[];
  readonly table: string;
  /** Message for an empty result. */
  readonly none: string;
  /** Log index and age of the data; null: it was merged from several replicas. */
  readonly read: ReadAt | null;
}

function show(context: Context, found: readonly Found[], targets: readonly Target[], options: GetOptions): void {
  const { output, stale } = options;
  if (isStructured(output)) {
    const documents = found.flatMap((one) => one.documents);
    const [only] = documents;
    const [first, ...more] = found;
    // Each type is read at its own log index, so a list of several types has no index.
    const read = more.length === 0 ? (first?.read ?? null) : null;
    const isOne = only !== undefined && targets.length === 1 && targets[0]?.name !== null;
    context.print(serialize(isOne ? only : listDocument(documents, read, stale === true), output));
  } else if (output === "name") context.print(found.flatMap(({ names }) => names.map((name) => `${name}\n`)).join(""));
  else {
    context.print(found.flatMap(({ names, table }) => (names.length === 0 ? [] : [table])).join("\n"));
    for (const { names, none } of found) if (names.length === 0) context.notify(none);
  }
}

function checkSelector({ selector, watch: isWatch }: GetOptions, targets: readonly Target[]): void {
  if (selector === undefined) return;
  if (targets.some(({ name }) => name !== null))
    throw new UsageError("--selector chooses by labels: give no names with it");
  if (isWatch === true) throw new UsageError("--selector does not go with --watch");
  const other = targets.find(({ type }) => !type.isObject);
  if (other !== undefined)
    throw new UsageError(`--selector: ${other.type.aliases[0] ?? other.type.name} have no labels`);
}

async function getObjects(
  context: Context,
  command: Command,
  type: ObjectType,
  names: readonly string[],
  options: GetOptions,
): Promise<Found> {
  const client = context.client(command);
  const stale = options.stale === true;
  const ofAll = listsAllTenants(command, type.kind);
  const tenant = ofAll && names.length === 0 ? "" : tenantAsked(options, names);
  const selects = options.selector === undefined ? (): boolean => true : parseLabelSelector(options.selector);
  const objects: DecodedObject[] = [];
  let read: ReadAt | null = null;
  if (names.length === 0) {
    const listed = await client.readPages(operator.list, { kind: type.kind, tenant, stale });
    for (const page of listed.pages)
      objects.push(...page.objects.filter(({ metadata }) => selects(metadata?.labels ?? {})));
    read = listed;
    if (stale) reportAge(context, listed.endpoint, read);
  }
  for (const name of names) {
    const { response, endpoint } = await client.read(operator.get, {
      ref: await refOf(client, type.kind, { name, tenant: options.tenant, stale }),
      stale,
    });
    if (response.object) objects.push(response.object);
    read = { index: response.index, ageMs: response.ageMs };
    if (stale) reportAge(context, endpoint, read);
  }
  const where = ofAll ? "" : options.allTenants === true ? " in any tenant" : ` in tenant "${options.tenant}"`;
  const matching = options.selector === undefined ? "" : ` with labels ${options.selector}`;
  const choice = { wide: options.output === "wide", tenant: options.allTenants === true };
  return {
    documents: objects.map(documentFromWire),
    names: objects.map(({ metadata }) => `${type.name}/${metadata?.name ?? ""}`),
    table: context.table(
      objectHeader(type.kind, choice),
      objects.map((object) => objectRow(object, choice)),
    ),
    none: `no ${type.kind}${where}${matching}`,
    read,
  };
}

async function getProcesses(
  context: Context,
  command: Command,
  type: ResourceType,
  names: readonly string[],
  options: GetOptions,
): Promise<Found> {
  const view = await surveyedView(context, command);
  const wide = options.output === "wide";
  const listings = clusterListings(view, type.kind as "Replica" | "Mux" | "Host", !wide);
  const rows = names.length === 0 ? listings.rows : listings.rows.filter(({ name }) => names.includes(name));
  for (const name of names) {
    if (rows.some((row) => row.name === name)) continue;
    throw context.refusal([], `${type.name} "${name}" does not exist (NOT_FOUND)`);
  }
  return {
    documents: rows.map(({ document }) => document),
    names: rows.map(({ name }) => `${type.name}/${name}`),
    table: context.table(
      [...listings.header, ...(wide ? listings.wideHeader : [])],
      rows.map((row) => [...row.cells, ...(wide ? row.wideCells : [])]),
    ),
    none: `no ${type.aliases[0] ?? type.name} yet`,
    read: null,
  };
}
