/** `ananta history`: who changed what, and when (docs/reference/security.md). */
import { Command } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { FieldChange } from "../../lib/objects/differences.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { fieldLines } from "../objects/field-lines.js";
import { RESOURCE_TYPES, parseTargets, type Target } from "../objects/resource-types.js";
import { STALE, reportAge } from "../reading.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import {
  formatOption,
  isStructured,
  listDocument,
  serialize,
  type Document,
  type Format,
  type ReadAt,
} from "../terminal/output.js";
import { parsePastTime, timeText } from "../terminal/times.js";

interface HistoryOptions {
  readonly output: Format;
  readonly tenant?: string;
  readonly by?: string;
  readonly since?: string;
  readonly until?: string;
  readonly limit: string;
  readonly stale?: boolean;
}

type Change = ananta.v1.Change;
type Gap = ananta.v1.HistoryGap;

const LIMIT_MAX = 100_000;
/** Largest page that a Manager returns. */
const PAGE_MAX = 500;
const HEADER = ["TIME", "BY", "ACTION", "TENANT", "OBJECT", "GENERATION", "REASON"];

export function historyCommand(context: Context): Command {
  return new Command("history")
    .description("who changed what, and when; the newest changes first")
    .argument("[target...]", 'objects, as "vip/web", "vips" or "vip web api"; default: everything')
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "only what belongs to this tenant")
    .option("--by <identity>", 'only changes by this identity, as "operator/anna", or by this address')
    .option("--since <time>", 'from this time on, as "2026-05-01T12:00:00" (UTC), or how long ago: "90s", "24h"')
    .option("--until <time>", "up to this time")
    .option("--limit <count>", "maximum number of changes", "100")
    .option(...STALE)
    .action(context.runsWithOptions(history));
}

async function history(context: Context, words: readonly string[], options: HistoryOptions, command: Command) {
  const { output, tenant = "", by = "", since, until, stale = false } = options;
  const limit = parseLimit(options.limit);
  const client = context.client(command);
  const nowMs = client.clock.wallMs();
  const filter = {
    tenant,
    actor: by,
    fromMs: since === undefined ? 0 : parsePastTime(since, nowMs, "--since"),
    untilMs: until === undefined ? 0 : parsePastTime(until, nowMs, "--until"),
    stale,
  };
  if (filter.untilMs !== 0 && filter.fromMs > filter.untilMs)
    throw new UsageError(`--until: "${until ?? ""}" is before --since, "${since ?? ""}"`);
  const targets: readonly (Target | null)[] = words.length === 0 ? [null] : parseTargets(words);
  const answers: Found[] = [];
  for (const target of targets) {
    const request = { ...filter, kind: target?.type.kind ?? "", name: target?.name ?? "" };
    answers.push(await newest(client, request, limit));
  }
  const found = answers.flatMap(({ changes }) => changes);
  found.sort((a, b) => b.index - a.index || b.position - a.position);
  const shown = found.slice(0, limit);
  const { read, endpoint, gaps } = answers[0]!; // there is at least one target
  if (stale) reportAge(context, endpoint, read);
  if (isStructured(output)) context.print(serialize(listDocument(shown.map(documentOf), read, stale), output));
  else if (shown.length > 0) context.print(tableOf(context, shown));
  else context.notify("no change is recorded");
  const isCut = found.length > limit || answers.some(({ hasMore }) => hasMore);
  if (isCut) context.notify(`these are the newest ${limit}; --limit shows more`);
  else for (const gap of gaps) if (gap.untilMs >= filter.fromMs) context.notify(gapText(gap));
  return EXIT.ok;
}

interface Found {
  readonly changes: readonly Change[];
  /** True if there are older changes than those read. */
  readonly hasMore: boolean;
  readonly gaps: readonly Gap[];
  readonly read: ReadAt;
  readonly endpoint: string;
}

/** Reads pages until there are `limit` changes, or no more. */
async function newest(client: Client, request: ananta.v1.HistoryRequest.$Properties, limit: number): Promise<Found> {
  const changes: Change[] = [];
  for (let page = ""; ;) {
    const answer = await client.read(operator.history, { ...request, limit: Math.min(limit, PAGE_MAX), page });
    const { response, endpoint } = answer;
    changes.push(...response.changes);
    page = response.nextPage;
    if (page !== "" && changes.length < limit) continue;
    const { index, ageMs, gaps } = response;
    return { changes, hasMore: page !== "", gaps, read: { index, ageMs }, endpoint };
  }
}

function parseLimit(text: string): number {
  const limit = /^[0-9]{1,6}$/.test(text) ? Number(text) : 0;
  if (limit >= 1 && limit <= LIMIT_MAX) return limit;
  throw new UsageError(`--limit: "${text}" is not a number of changes; use 1 to ${LIMIT_MAX}`);
}

const gapText = ({ fromMs, untilMs }: Gap): string =>
  fromMs
    ? `changes from ${timeText(fromMs)} to ${timeText(untilMs)} are not recorded`
    : `changes before ${timeText(untilMs)} are not recorded`;

/** Text such as "vip/web". */
function objectText({ kind, name }: Change): string {
  const type = RESOURCE_TYPES.find((one) => one.kind === kind)?.name ?? kind.toLowerCase();
  return `${type}/${name}`;
}

/** Renders one row per change, with its changed fields below it. */
function tableOf(context: Context, changes: readonly Change[]): string {
  const [header = "", ...rows] = context.table(HEADER, changes.map(rowOf)).split("\n");
  const lines = changes.flatMap((change, at) => [rows[at] ?? "", ...fieldLines(fieldsOf(change), change.moreFields)]);
  return [header, ...lines, ""].join("\n");
}

const valueOf = (json: string): unknown => (json === "" ? undefined : JSON.parse(json));
const fieldsOf = ({ fields }: Change): readonly FieldChange[] =>
  fields.map(({ path, before, after }) => ({ path, before: valueOf(before), after: valueOf(after) }));

const rowOf = (change: Change): readonly (string | number)[] => [
  timeText(change.atMs).replace(/\.\d+/, ""),
  change.actor ? change.actor : "not recorded",
  change.action,
  change.tenant ? change.tenant : "-",
  objectText(change),
  change.generation ? change.generation : "-",
  change.reason ? change.reason : " ",
];

const documentOf = (change: Change): Document => ({
  apiVersion: API_VERSION,
  kind: "Change",
  time: timeText(change.atMs),
  by: change.actor ? change.actor : null,
  action: change.action,
  object: { kind: change.kind, tenant: change.tenant ? change.tenant : null, name: change.name },
  generation: change.generation ? change.generation : null,
  reason: change.reason,
  index: change.index,
  ...(change.fields.length + change.moreFields === 0
    ? {}
    : {
        fields: fieldsOf(change).map(({ path, before, after }) => ({
          path,
          before: before ?? null,
          after: after ?? null,
        })),
        moreFields: change.moreFields,
      }),
});
