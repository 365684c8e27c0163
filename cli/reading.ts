/** Functions shared by the commands that only read. */
import type { Command } from "commander";
import { noAnswer } from "../lib/client/client.js";
import { clusterView, type ClusterView } from "./status/cluster-view.js";
import type { Context } from "./context.js";
import { formatDuration } from "./terminal/durations.js";
import { UsageError } from "./terminal/exit-codes.js";
import type { Target } from "./objects/resource-types.js";
import type { Format, ReadAt } from "./terminal/output.js";

/** Option of all commands that read. */
export const STALE = ["--stale", "answer from what one replica has, however old: works without a majority"] as const;

/** Options of a command that reads objects of one tenant, or of all. */
export interface ReadOptions {
  readonly output: Format;
  readonly tenant: string;
  readonly allTenants?: boolean;
  readonly stale?: boolean;
}

export interface GetOptions extends ReadOptions {
  readonly watch?: boolean;
  readonly fromIndex?: string;
  readonly selector?: string;
}

/**
 * Warns about options that were given but have no effect. Only for combinations that the first release accepted; others
 * are refused. `reasons` is keyed by option name, such as "allTenants".
 */
export function warnIgnored(context: Context, command: Command, reasons: Readonly<Record<string, string>>): void {
  for (const option of command.options) {
    const reason = reasons[option.attributeName()];
    if (reason === undefined || command.getOptionValueSource(option.attributeName()) !== "cli") continue;
    context.warn(`${option.long ?? ""} has no effect: ${reason}`);
  }
}

/** Warns about options that are meant for objects, if only processes are shown. */
export function warnIfNoObjects(context: Context, command: Command, targets: readonly Target[]): void {
  if (targets.some(({ type }) => type.isObject)) return;
  const names = [...new Set(targets.map(({ type }) => type.aliases[0] ?? type.name))].join(" and ");
  warnIgnored(context, command, {
    tenant: `${names} belong to no tenant`,
    allTenants: `${names} belong to no tenant`,
    stale: `${names} are always shown as the replicas know them`,
  });
}

/** Formats of commands that have only a table. The first release also accepted "wide" and "name". */
export const TABLE_FORMAT = [
  ["table", "json", "yaml"],
  ["wide", "name"],
] as const;

export function warnIfOnlyTable(context: Context, command: Command, output: Format): void {
  if (output === "wide" || output === "name")
    warnIgnored(context, command, { output: `"${output}" is not known here; use table, json or yaml` });
}

/** Tells the user how old the returned state is. */
export function reportAge(context: Context, endpoint: string, { index, ageMs }: ReadAt): void {
  const age = ageMs >= 2 ** 31 - 1 ? "of unknown age" : `${formatDuration(ageMs)} old`;
  context.notify(`stale: as ${endpoint} knows it, at index ${index}, ${age}`);
}

/** Asks all replicas, and combines their answers. Throws UNAVAILABLE when none answers. */
export async function surveyedView(context: Context, command: Command): Promise<ClusterView> {
  const client = context.client(command);
  context.progress.show("asking all replicas");
  const surveys = await client.survey();
  context.progress.clear();
  if (surveys.every(({ answer }) => answer === null)) throw noAnswer(surveys);
  return clusterView(surveys, client.clock.wallMs());
}

/** True for Tenant objects without `--tenant`: each belongs to itself, so the listing must span all tenants. */
export const listsAllTenants = (command: Command, kind: string): boolean =>
  kind === "Tenant" && command.getOptionValueSource("tenant") === "default";

/** Tenant of a listing; "" means all tenants. `names` are the requested names, which belong to one tenant. */
export function tenantAsked(
  { tenant, allTenants = false }: { readonly tenant: string; readonly allTenants?: boolean },
  names: readonly string[],
): string {
  if (allTenants && names.length > 0)
    throw new UsageError("a name belongs to one tenant: give --tenant, not --all-tenants");
  return allTenants ? "" : tenant;
}
