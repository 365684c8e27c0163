/**
 * `ananta status`: shows the health of the cluster. It asks every replica separately, so it also works without a
 * majority.
 */
import { Command } from "commander";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import { backendsOf } from "../status/backends.js";
import { clusterListings, type Listings } from "../status/cluster-tables.js";
import { buildText, type ClusterView, commonLevel } from "../status/cluster-view.js";
import type { Context } from "../context.js";
import { withInstallationProblems } from "../status/installation-problems.js";
import { withServerProblems } from "../status/server-problems.js";
import { type Survival, survivalOf, survivalText } from "../status/survival.js";
import { formatDuration } from "../terminal/durations.js";
import { EXIT } from "../terminal/exit-codes.js";
import { formatOption, isStructured, serialize, type Document, type Format } from "../terminal/output.js";
import { stateCell } from "../terminal/style.js";
import { createTable, type Cell } from "../terminal/table.js";
import { surveyedView } from "../reading.js";
import { ananta } from "../../proto/gen/wire.js";
import { holderLines, holdersOf, withSoleMuxes } from "../status/address-holders.js";

export function statusCommand(context: Context): Command {
  return new Command("status")
    .description("health of replicas, MUXes and hosts; exits 3 when something is not as it should be")
    .addOption(formatOption(["table", "wide", "json", "yaml"]))
    .addHelpText("after", COLUMNS_HELP)
    .action(context.runs(status));
}

const COLUMNS_HELP = `
Columns of replicas:
  COMMIT    last log entry that a majority holds, as this replica knows
  APPLIED   last log entry that is in its state
  IN-STEP   when it last had proof that a majority works: what it answers with
            --stale is at most so old
Columns of MUXes:
  INDEX     last log entry that the MUX has in force; "-": no replica that
            answers knows
  RENEWED   when its lease was last renewed; known to the leader alone
`;

async function status(context: Context, command: Command) {
  const { output } = command.opts<{ readonly output: Format }>();
  const client = context.client(command);
  const surveyed = await surveyedView(context, command);
  const [view, backends] = await Promise.all([
    withServerProblems(client, surveyed).then((own) => withInstallationProblems(context.shell, own)),
    backendsOf(client, surveyed.best?.endpoint),
  ]);
  const survival = withSoleMuxes(survivalOf(view, backends), view);
  if (isStructured(output)) context.print(serialize(statusDocument(view, survival), output));
  else context.print(statusText(context, view, survival, output === "wide"));
  return view.health === "healthy" ? EXIT.ok : EXIT.unhealthy;
}

/** Placeholder for when no replica answers: all its numbers are 0. */
const NO_ANSWER = new ananta.v1.ClusterStatusResponse();

function statusText(context: Context, view: ClusterView, survival: Survival, wide: boolean): string {
  const { best, leader, replicas, muxes } = view;
  const answering = replicas.filter(({ answer }) => answer !== null).length;
  const live = muxes.filter(({ mux }) => mux.state === "live").length;
  const unknown = muxes.filter(({ mux }) => mux.state === "unknown").length;
  const drained = muxes.filter(({ mux }) => mux.drain).length;
  const { ageMs, vips, appliedIndex, muxSafeIndex } = best?.answer ?? NO_ANSWER;
  const fields: (readonly [string, Cell])[] = [
    ["Health", stateCell(view.health)],
    [
      "Leader",
      leader === null
        ? { text: "none", style: "bad" }
        : `replica ${leader.nodeId ?? "?"} (${leader.address}), term ${leader.answer?.term ?? 0}`,
    ],
    ["Replicas", `${answering} of ${replicas.length} answer`],
    [
      "MUXes",
      `${live} of ${muxes.length} live${unknown === 0 ? "" : `, ${unknown} unknown`}${drained === 0 ? "" : `, ${drained} drained`}`,
    ],
    ["Hosts", view.hosts.length],
    ["VIPs", vips],
    ["Survives", survivalText(survival)],
    ["Builds", buildsText(view)],
    ["Level", featureLevelText(view)],
    ["State", `index ${appliedIndex}, in force on all MUXes up to ${muxSafeIndex}`],
    ...(leader === null
      ? [
          [
            "As of",
            `${ageMs >= 2 ** 31 - 1 ? "unknown age" : formatDuration(ageMs)}, from ${best?.endpoint ?? ""}`,
          ] as const,
        ]
      : []),
  ];
  const table = (title: string, { header, wideHeader, rows }: Listings): string => {
    if (rows.length === 0) return `\n${title}: none\n`;
    if (wide) {
      const columns = createTable([...header, ...wideHeader], context.paint);
      return `\n${columns.render(rows.map((row) => [...blankNone(row.cells), ...row.wideCells]))}`;
    }
    // The last column, NOTE, is omitted on a terminal if it is empty: only the others fit in 80 columns.
    const hasNotes = !context.shell.out.isTty || rows.some(({ cells }) => cells.at(-1) !== "");
    const shown = hasNotes ? header.length : header.length - 1;
    const columns = createTable(header.slice(0, shown), context.paint);
    return `\n${columns.render(rows.map(({ cells }) => blankNone(cells.slice(0, shown))))}`;
  };
  const stages = (best?.answer.stages ?? []).flatMap(({ name, events }) =>
    events.map((event): readonly Cell[] => [
      name,
      event.kind,
      event.queued,
      event.handled,
      event.refusedFull + event.refusedLate,
      meanMs(event.waitMs, event.handled),
      event.waitMaxMs.toFixed(1),
      meanMs(event.serviceMs, event.handled),
    ]),
  );
  return [
    context.fields(fields),
    table("Replicas", clusterListings(view, "Replica")),
    table("MUXes", clusterListings(view, "Mux")),
    table("Hosts", clusterListings(view, "Host", !wide)),
    holderLines(view, wide),
    wide && stages.length > 0 ? `\n${context.table(STAGE_HEADER, stages)}` : "",
    view.problems.length > 0 ? `\nProblems:\n${view.problems.map((problem) => `  - ${problem}\n`).join("")}` : "",
  ].join("");
}

function featureLevelText(view: ClusterView): string {
  const { featureLevel, replicas } = view;
  if (featureLevel === null) return "unknown";
  const allAnswer = replicas.every(({ answer }) => answer !== null);
  const common = Math.min(commonLevel(view), FEATURE_LEVEL_MAX);
  return allAnswer && common > featureLevel
    ? `${featureLevel}; all replicas support ${common}: ananta cluster upgrade`
    : String(featureLevel);
}

/** Text such as "0.2.0 (1a2b3c4)", or a list of replicas with their builds where these differ. */
function buildsText({ replicas }: ClusterView): string {
  const nodes = new Map<string, (number | string)[]>();
  for (const { nodeId, answer } of replicas)
    if (answer !== null) nodes.set(buildText(answer), [...(nodes.get(buildText(answer)) ?? []), nodeId ?? "?"]);
  if (nodes.size <= 1) return [...nodes.keys()][0] ?? "unknown";
  return [...nodes].map(([build, ids]) => `${build} on ${ids.join(", ")}`).join("; ");
}

const STAGE_HEADER = ["STAGE", "EVENT", "QUEUED", "HANDLED", "REFUSED", "MEAN WAIT MS", "MAX", "MEAN SERVICE MS"];

const meanMs = (sumMs: number | null | undefined, count: number | null | undefined): string =>
  (count ?? 0) === 0 ? "0.0" : ((sumMs ?? 0) / (count ?? 1)).toFixed(3);

/** Leaves empty notes blank instead of "<none>". */
const blankNone = (cells: readonly Cell[]): readonly Cell[] => cells.map((cell) => (cell === "" ? " " : cell));

function statusDocument(view: ClusterView, survival: Survival): Document {
  const statuses = (kind: "Replica" | "Mux" | "Host"): readonly unknown[] =>
    clusterListings(view, kind).rows.map(({ name, document }) => ({ name, ...(document["status"] as Document) }));
  const { best, leader } = view;
  const { identity, appliedIndex, muxSafeIndex, vips, stages } = best?.answer ?? NO_ANSWER;
  return {
    apiVersion: API_VERSION,
    kind: "ClusterStatus",
    health: view.health,
    problems: view.problems,
    singlePointsOfFailure: survival,
    clusterId: identity?.clusterId ?? "",
    clusterEpoch: identity?.clusterEpoch ?? 0,
    featureLevel: view.featureLevel,
    leader: leader?.nodeId ?? null,
    appliedIndex,
    muxSafeIndex,
    vips,
    replicas: statuses("Replica"),
    muxes: statuses("Mux"),
    hosts: statuses("Host"),
    addresses: holdersOf(view),
    stages: stages.map(({ name, priority, queued, handled, refused, events }) => ({
      name,
      priority,
      queued,
      handled,
      refused,
      events,
    })),
  };
}
