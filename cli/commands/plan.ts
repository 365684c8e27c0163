/**
 * `ananta plan -f FILE` and `ananta diff -f FILE`: show what apply would change, without changing anything.
 *
 * Both compare the files with the stored objects through one schema, and then let a replica check the change. `plan` is
 * for people: it also shows which DIPs are added, drained or removed, and the SNAT ports per DIP afterwards. `diff` is
 * for scripts: it shows fields only, and has its own exit code for differences.
 */
import { Command } from "commander";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { pick } from "../../lib/core/present.js";
import { addressOf, withAddress } from "../../lib/objects/chosen-address.js";
import { API_VERSION, type ApplyObject, objectKey, type ObjectKind } from "../../lib/objects/kinds.js";
import { validateDocument } from "../../lib/documents/schema.js";
import { documentFromWire, wireApplyObject } from "../../lib/documents/wire.js";
import type { Client } from "../../lib/client/client.js";
import { collect, shortName, printWarnings } from "../objects/changing.js";
import { defaultMaxPorts, maxPortsOf, NOT_STATED, withMaxPorts } from "../../lib/objects/port-limit.js";
import { readObjects } from "../objects/read-objects.js";
import { surveyedView } from "../reading.js";
import { checkFeatureLevel, readCheckedFiles } from "../objects/checked-files.js";
import type { Context } from "../context.js";
import { EXIT } from "../terminal/exit-codes.js";
import { operator } from "../../lib/client/methods.js";
import { fieldLine } from "../objects/field-lines.js";
import { objectChange, type ObjectChange } from "../objects/object-changes.js";
import { formatOption, isStructured, serialize, type Format } from "../terminal/output.js";
import { snatPlans, type SnatPlan } from "../objects/snat-plan.js";
import { indent, type Cell } from "../terminal/table.js";

interface PlanOptions {
  readonly filename: readonly string[];
  readonly tenant?: string;
  readonly output: Format;
  readonly detailedExitcode?: boolean;
}

export function planCommand(context: Context): Command {
  return fileCommand("plan")
    .description("what apply would change: fields, DIPs that are added, drained or removed, SNAT ports per DIP")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("--detailed-exitcode", `exit ${EXIT.wouldChange} when something would change`)
    .action(context.runs(plan));
}

export function diffCommand(context: Context): Command {
  return fileCommand("diff")
    .description(`fields that apply would change; exits ${EXIT.wouldChange} when there are some`)
    .action(context.runs(diff));
}

const fileCommand = (name: string): Command =>
  new Command(name)
    .requiredOption("-f, --filename <file>", 'file or folder, "-" for standard input; may be repeated', collect, [])
    .option("-t, --tenant <tenant>", "tenant of objects that name none");

async function diff(context: Context, command: Command) {
  const { changes, check } = await changesOf(context, command);
  for (const change of changes.filter(isChange)) context.print(changeText(change, []));
  await check();
  return changes.some(isChange) ? EXIT.wouldChange : EXIT.ok;
}

async function plan(context: Context, command: Command) {
  const { output, detailedExitcode = false } = command.opts<PlanOptions>();
  const { changes, stored, check } = await changesOf(context, command);
  const snat = snatPlans(
    stored,
    changes.map(({ wanted }) => wanted),
  );
  if (isStructured(output)) context.print(serialize(planDocument(changes, snat), output));
  else {
    for (const change of changes) context.print(changeText(change, memberLines(change)));
    if (snat.length > 0) context.print(`SNAT ports per protocol, after it:\n${indent(snatTable(context, snat))}`);
    context.print(`${countText(changes)}\n`);
  }
  await check(); // dry run at the Managers, which validate against all other objects
  return detailedExitcode && changes.some(isChange) ? EXIT.wouldChange : EXIT.ok;
}

const isChange = ({ change }: ObjectChange): boolean => change !== "unchanged";

async function changesOf(context: Context, command: Command) {
  const client = context.client(command);
  const files = await readCheckedFiles(context, command.opts<PlanOptions>(), "it would be refused");
  await checkFeatureLevel(context, command, files);
  const stored = await storedObjects(client, files.objects);
  const byKey = new Map(stored.map((object) => [objectKey(object.ref), object]));
  const objects = await withDefaultLimits(context, command, files.objects);
  const changes = objects.map((wanted) => {
    const before = byKey.get(objectKey(wanted.ref)) ?? null;
    return objectChange(before, withAddress(wanted, before && addressOf(before)));
  });
  const check = async (): Promise<void> => {
    const request = { objects: files.objects.map(wireApplyObject), dryRun: true, featureLevel: FEATURE_LEVEL_MAX };
    const { response } = await client.change(operator.apply, request).catch((caught: unknown) => files.refuse(caught));
    printWarnings(context, response.warnings);
  };
  return { changes, stored, check };
}

/** Fills in `maxPorts` as the Managers will. */
async function withDefaultLimits(context: Context, command: Command, objects: readonly ApplyObject[]) {
  const isOpen = ({ object }: ApplyObject): boolean => maxPortsOf(object) === NOT_STATED;
  if (!objects.some(isOpen)) return objects;
  const { featureLevel } = await surveyedView(context, command);
  const maxPorts = defaultMaxPorts(featureLevel ?? FEATURE_LEVEL_MAX);
  return objects.map((wanted) => (isOpen(wanted) ? withMaxPorts(wanted, maxPorts) : wanted));
}

/**
 * Reads the stored objects of the same kinds and tenants as `wanted`, parsed by the schema for files. If `wanted` has a
 * VIP or a pool, it reads both VIPs and pools.
 */
async function storedObjects(client: Client, wanted: readonly ApplyObject[]): Promise<readonly ApplyObject[]> {
  const lists = new Map<string, { readonly kind: ObjectKind; readonly tenant: string }>();
  for (const { ref } of wanted) {
    const isShared = ref.kind === "Vip" || ref.kind === "BackendPool";
    for (const kind of isShared ? (["Vip", "BackendPool"] as const) : [ref.kind])
      lists.set(`${kind}/${ref.tenant}`, { kind, tenant: ref.tenant });
  }
  const found: ApplyObject[] = [];
  for (const request of lists.values()) {
    for (const object of await readObjects(client, request)) {
      const checked = validateDocument(documentFromWire(object));
      if ("ok" in checked) found.push(checked.ok);
    }
  }
  return found;
}

const CHANGE_TEXT = {
  created: "would be created",
  configured: "would be configured",
  unchanged: "is as it should be",
} as const;

function changeText({ wanted, change, fields }: ObjectChange, more: readonly string[]): string {
  return [
    `${shortName(wanted.ref)} ${CHANGE_TEXT[change]}`,
    ...[...fields.map(fieldLine), ...more].map((line) => `  ${line}`),
    "",
  ].join("\n");
}

function memberLines({ members, wanted }: ObjectChange): readonly string[] {
  if (members === null) return [];
  const timeout = wanted.object.kind === "BackendPool" ? wanted.object.spec.drainTimeoutSeconds : 0;
  const known = timeout === 0 ? "known ones stay" : `known ones are reset after ${timeout} s`;
  const line = (what: string, dips: readonly string[]): readonly string[] =>
    dips.length === 0 ? [] : [`DIPs that ${what}: ${dips.join(", ")}`];
  return [
    ...line("enter", members.enter),
    ...line(`drain (no new flows, ${known})`, members.drain),
    ...line("serve again", members.serveAgain),
    ...line(`leave (no new flows, ${known})`, members.leave),
  ];
}

function snatTable(context: Context, plans: readonly SnatPlan[]): string {
  const rows = plans.map((one): readonly Cell[] => [
    one.vip,
    one.after.stockPorts,
    `${one.after.dips} of ${one.after.dipsMax}`,
    one.portsPerDipBefore === null || one.portsPerDipBefore === one.portsPerDipAfter
      ? one.portsPerDipAfter
      : `${one.portsPerDipBefore} -> ${one.portsPerDipAfter}`,
    one.minPorts,
    one.after.promisedPorts,
    vipsNeeded(one),
  ]);
  return context.table(["VIP", "PORTS", "DIPS", "PORTS-PER-DIP", "MIN-PORTS", "PROMISED", "VIPS-NEEDED"], rows);
}

/**
 * Says whether the guaranteed minimum of all possible pool members fits into 75 % of one VIP, or how many VIPs it
 * needs.
 */
function vipsNeeded({ after }: SnatPlan): Cell {
  if (after.vipsNeeded <= 1) return 1;
  return { text: after.vipsNeeded === Infinity ? "no number is enough" : String(after.vipsNeeded), style: "bad" };
}

function countText(changes: readonly ObjectChange[]): string {
  const count = (wanted: ObjectChange["change"]): number => changes.filter(({ change }) => change === wanted).length;
  return `plan: ${count("created")} to create, ${count("configured")} to configure, ${count("unchanged")} unchanged`;
}

function planDocument(changes: readonly ObjectChange[], snat: readonly SnatPlan[]) {
  return {
    apiVersion: API_VERSION,
    kind: "Plan",
    changes: changes.map(({ wanted: { ref }, change, fields, members }) => ({
      ...pick(ref, "kind", "tenant", "name"),
      change,
      fields: fields.map(({ path, before, after }) => ({ path, before: before ?? null, after: after ?? null })),
      ...(members === null ? {} : { members }),
    })),
    snat: snat.map(({ after, ...one }) => ({
      ...one,
      ports: after.stockPorts,
      ...pick(after, "dips", "dipsMax", "promisedPorts"),
      vipsNeeded: Number.isFinite(after.vipsNeeded) ? Math.max(1, after.vipsNeeded) : null,
    })),
  };
}
