/** `ananta top`: live connections, packets and bytes by VIP, member and client (docs/reference/diagnostics.md). */
import { Command, Option } from "commander";
import type { Client } from "../../lib/client/client.js";
import { AnantaError } from "../../lib/core/errors.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { type ReadOptions, tenantAsked } from "../reading.js";
import { parseSeconds } from "../terminal/durations.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { missingTexts, readTraffic, type TrafficReport } from "../traffic/traffic-report.js";
import { type List, type RateLayout, rateTable } from "../traffic/traffic-tables.js";
import { vipRefOf } from "../objects/vip-address.js";

const { TrafficOrder } = ananta.v1;
const ORDERS = {
  bytes: TrafficOrder.TRAFFIC_ORDER_BYTES,
  packets: TrafficOrder.TRAFFIC_ORDER_PACKETS,
  new: TrafficOrder.TRAFFIC_ORDER_CONNECTIONS,
  open: TrafficOrder.TRAFFIC_ORDER_OPEN,
  resets: TrafficOrder.TRAFFIC_ORDER_RESETS,
};
const LISTS = { vip: "vips", member: "members", client: "clients" } as const;
const LIMIT_MAX = 5_000;

interface TopOptions extends Omit<ReadOptions, "stale"> {
  readonly by?: keyof typeof LISTS;
  readonly pool?: string;
  readonly sort: keyof typeof ORDERS;
  readonly interval: string;
  readonly limit: string;
  readonly once?: boolean;
}

const HELP = `
"In" is towards the members. "?" marks a row whose hosts gave no numbers, and
"+" one that lacks some hosts. With --once or -o, it then exits 3.
`;

export function topCommand(context: Context): Command {
  return new Command("top")
    .description("live connections, packets and bytes by VIP, member and client")
    .argument("[vip]", "name or address; left out: all VIPs of the tenant")
    .addOption(
      new Option("--by <rows>", "one list; default: VIPs, and all three for one VIP or pool").choices(
        Object.keys(LISTS),
      ),
    )
    .option("--pool <name>", "only the backends of this pool")
    .option("-t, --tenant <tenant>", "tenant of the VIPs", DEFAULT_TENANT)
    .option("-A, --all-tenants", "VIPs of all tenants")
    .addOption(new Option("--sort <column>", "largest first").choices(Object.keys(ORDERS)).default("bytes"))
    .option("--interval <time>", "time over which rates are measured, 1s to 10s", "2s")
    .option("--limit <rows>", `maximum number of rows in a list, up to ${LIMIT_MAX}`, "100")
    .option("--once", "measure once and end, as with -o json and -o yaml")
    .addOption(formatOption(["table", "json", "yaml"]))
    .addHelpText("after", HELP)
    .action(context.runsWithOptions(top));
}

/** The request to the Managers, and how to display the responses. */
interface View {
  readonly request: ananta.v1.GetTrafficRequest.$Properties & { readonly windowMs: number };
  readonly lists: readonly List[];
  readonly layout: RateLayout;
}

async function top(context: Context, vip: string | undefined, options: TopOptions, command: Command) {
  const client = context.client(command);
  const view = await viewOf(client, vip, options);
  const { output } = options;
  if (options.once !== true && !isStructured(output)) return follow(context, client, view);
  const report = await measure(context, client, view);
  if (isStructured(output)) context.print(serializeAs("Traffic", report, output));
  else context.print(tablesOf(context, report, view));
  for (const note of notesOf(report)) context.notify(note);
  return report.missingHosts.length === 0 ? EXIT.ok : EXIT.unhealthy;
}

async function viewOf(client: Client, vip: string | undefined, options: TopOptions): Promise<View> {
  const { by, pool = "" } = options;
  const windowMs = parseSeconds(options.interval, "--interval", "1s", "10s") * 1_000;
  const limit = Number(options.limit);
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT_MAX)
    throw new UsageError(`--limit: "${options.limit}" is not a number of rows; use 1 to ${LIMIT_MAX}`);
  const names = [vip ?? "", pool].filter((name) => name !== "");
  const asked = tenantAsked(options, names);
  const { tenant, name } = vip ? await vipRefOf(client, { vip, tenant: asked }) : { tenant: asked, name: "" };
  const lists = by === undefined && names.length > 0 ? Object.values(LISTS) : [LISTS[by ?? "vip"]];
  const wanted = { members: lists.includes("members"), clients: lists.includes("clients") };
  return {
    request: { tenant, vip: name, pool, ...wanted, windowMs, order: ORDERS[options.sort], limit },
    lists,
    layout: { withVip: name === "", withTenant: tenant === "" },
  };
}

function measure(context: Context, client: Client, { request }: View): Promise<TrafficReport> {
  const report = readTraffic(client, request);
  context.progress.clear(); // the response always takes a whole window, so show no progress line
  return report;
}

const tablesOf = (context: Context, report: TrafficReport, { lists, layout }: View): string =>
  lists.map((list) => rateTable(report, list, layout, context.paint)).join("\n");

const notesOf = (report: TrafficReport): readonly string[] => [
  ...(report.hasMore ? ["there are more rows; use --limit or --sort"] : []),
  ...missingTexts(report),
];

/** Shows measurements until Ctrl-C. After the first one, errors other than NOT_FOUND are only displayed. */
async function follow(context: Context, client: Client, view: View): Promise<ExitCode> {
  const { interrupted, out } = context.shell;
  const { clock } = client;
  if (out.isTty) context.print(`${CLEAR_SCREEN}measuring for ${view.request.windowMs / 1_000} s\n`);
  let last: TrafficReport | null = null;
  while (!interrupted.aborted) {
    const nextMs = clock.nowMs() + view.request.windowMs;
    let problems: readonly string[] = [];
    try {
      last = await unlessAborted(measure(context, client, view), interrupted);
    } catch (caught) {
      const { code, message } = AnantaError.from(caught);
      if (last === null || code === "NOT_FOUND") throw caught;
      problems = [`no new numbers: ${message}`];
    }
    if (last === null) break;
    context.print(frameOf(context, last, view, problems));
    const pause: PromiseWithResolvers<void> = Promise.withResolvers();
    const timer = clock.setTimer(Math.max(0, nextMs - clock.nowMs()), pause.resolve);
    await unlessAborted(pause.promise, interrupted);
    timer.cancel();
  }
  return EXIT.ok;
}

/** Resolves with null as soon as the signal is aborted. It leaves no listener, since `top` may run for days. */
function unlessAborted<Result>(work: Promise<Result>, signal: AbortSignal): Promise<Result | null> {
  return new Promise((resolve, reject) => {
    const abort = (): void => resolve(null);
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort);
    void work.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

const CLEAR_SCREEN = "\x1b[H\x1b[J";

/** On a terminal each frame replaces the last one, and has as many rows as fit. Elsewhere frames follow each other. */
function frameOf(context: Context, report: TrafficReport, view: View, problems: readonly string[]): string {
  const { isTty, rows: height } = context.shell.out;
  const warnings = [...problems, ...missingTexts(report)].map((text) => `${context.paint("bad", text)}\n`);
  // Each list has a header and an empty line. One line is for the title, and one for the cursor.
  let room = (isTty && height ? height : Infinity) - 2 - warnings.length - 2 * view.lists.length;
  let shown = report;
  for (const [at, list] of view.lists.entries()) {
    const fitting = report[list].slice(0, Math.max(1, Math.floor(room / (view.lists.length - at))));
    room -= fitting.length;
    shown = { ...shown, [list]: fitting, hasMore: shown.hasMore || fitting.length < report[list].length };
  }
  const time = report.at.replace(/\.\d+Z$/, "Z");
  const title = `${time}, rates over ${report.windowMs / 1_000} s${shown.hasMore ? "; only the first rows" : ""}`;
  const frame = `${context.paint("dim", title)}\n${warnings.join("")}\n${tablesOf(context, shown, view)}`;
  return isTty ? CLEAR_SCREEN + frame : `${frame}\n`;
}
