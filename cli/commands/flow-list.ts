/** `ananta flow list` finds flows by VIP, backend, client or time. `ananta flow diff` compares two flows. */
import { Command, Option } from "commander";
import { parseIpAddress } from "../../lib/core/address.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { listed } from "../../lib/core/listed.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { formatFlow, parseFlow } from "../flows/five-tuple.js";
import { connectionsOf } from "../flows/connections.js";
import { differenceOf } from "../flows/difference.js";
import { type FlowRecord, lastEventMs, recordDocument, recordOf } from "../flows/record.js";
import { isFine, secondsText, verdictOn } from "../flows/verdict.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { formatOption, isStructured, listDocument, serialize, type Format, serializeAs } from "../terminal/output.js";
import type { createTable } from "../terminal/table.js";
import { parsePastTime, timeText } from "../terminal/times.js";
import { vipAddressOf } from "../objects/vip-address.js";
import { AROUND_MS, silentHosts } from "./flow-why.js";

const LIMIT_MAX = 1_000;

export function flowListCommand(context: Context): Command {
  return new Command("list")
    .description("open flows, and those that ended within the last hours; newest first")
    .option("--vip <address|name>", "flows through this VIP")
    .option("--dip <address>", "flows of this backend")
    .option("-t, --tenant <tenant>", "tenant of the backends, and of the VIP's name")
    .option("--remote <address>", "flows with this client or server outside")
    .addOption(new Option("--protocol <name>", "only these").choices(["tcp", "udp"]))
    .option("--at <time>", 'flows that began, ended or fell silent within 2 s of "2026-05-01T12:00:03", or "90s" ago')
    .addOption(new Option("--open", "only open flows").conflicts("ended"))
    .option("--ended", "only ended flows")
    .option("--failed", "only flows that were reset, timed out or get no answer")
    .option("--limit <flows>", `maximum number of flows, up to ${LIMIT_MAX}`, "100")
    .addOption(formatOption(["table", "json", "yaml"]))
    .addHelpText("after", "\nExits 3 when a host gave no answer: its flows are missing.\n")
    .action(context.runs(list));
}

interface ListOptions {
  readonly output: Format;
  readonly vip?: string;
  readonly dip?: string;
  readonly tenant?: string;
  readonly remote?: string;
  readonly protocol?: "tcp" | "udp";
  readonly at?: string;
  readonly open?: boolean;
  readonly ended?: boolean;
  readonly failed?: boolean;
  readonly limit: string;
}

async function list(context: Context, command: Command): Promise<ExitCode> {
  const options = command.opts<ListOptions>();
  const { output, vip = "", dip = "", tenant = "", remote = "", protocol, at, open, ended, failed = false } = options;
  for (const [name, text] of Object.entries({ dip, remote }))
    if (text !== "" && parseIpAddress(text) === null) throw new UsageError(`--${name}: "${text}" is not an IP address`);
  const limit = Number(options.limit);
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT_MAX)
    throw new UsageError(`--limit: "${options.limit}" is not a number of flows; use 1 to ${LIMIT_MAX}`);
  const client = context.client(command);
  const atMs = at === undefined ? null : parsePastTime(at, client.clock.wallMs(), "--at");
  const { Protocol, FlowState } = ananta.v1;
  const { response } = await client.read(operator.findFlows, {
    vip: await vipAddressOf(client, { vip, tenant }),
    dip,
    tenant,
    remote,
    protocol: protocol === undefined ? 0 : protocol === "tcp" ? Protocol.PROTOCOL_TCP : Protocol.PROTOCOL_UDP,
    ...(atMs === null ? {} : { fromMs: Math.max(1, atMs - AROUND_MS), untilMs: atMs + AROUND_MS }),
    state: open === true ? FlowState.FLOW_STATE_OPEN : ended === true ? FlowState.FLOW_STATE_ENDED : 0,
    failed,
    limit,
  });
  const records = response.flows.map(recordOf);
  const silent = silentHosts(response);
  if (isStructured(output)) context.print(serialize(listDocument(records.map(flowDocument), null, false), output));
  else if (records.length === 0)
    context.notify(silent.length > 0 ? "no host that has answered has such a flow" : "no such flow");
  else {
    const hasCaptures = records.some(({ captures }) => captures.length > 0);
    const hasCarried = records.some(({ carriedAs }) => carriedAs !== undefined);
    const header = [
      "LAST-PACKET",
      "FLOW",
      ...(hasCarried ? ["CARRIED-AS"] : []),
      "MACHINE",
      "HOST",
      "LASTED",
      "RESULT",
      ...(hasCaptures ? ["CAPTURES"] : []),
    ];
    const captured = ({ captures }: FlowRecord) => (hasCaptures ? [captures.join(",")] : []);
    context.printTable(
      header,
      records.map((record) => [...rowOf(record, hasCarried), ...captured(record)]),
    );
  }
  if (response.hasMore) context.notify(`there are more; use --limit, up to ${LIMIT_MAX}, or another filter`);
  for (const host of silent) context.notify(`no answer from ${host}`);
  return silent.length === 0 ? EXIT.ok : EXIT.unhealthy;
}

const flowDocument = (record: FlowRecord): Readonly<Record<string, unknown>> => {
  const { cause, by, text } = verdictOn(record);
  return { apiVersion: API_VERSION, kind: "Flow", ...recordDocument(record), verdict: { cause, by: by ?? "", text } };
};

function rowOf(
  record: FlowRecord,
  hasCarried: boolean,
): Parameters<ReturnType<typeof createTable>["render"]>[0][number] {
  const verdict = verdictOn(record);
  const lastMs = lastEventMs(record);
  return [
    timeText(lastMs),
    formatFlow(record.flow),
    ...(hasCarried ? [record.carriedAs ?? ""] : []),
    record.dip,
    record.host,
    secondsText(lastMs - record.firstPacketAtMs),
    // The verdict's text would repeat the time of the last packet, which is in the first column.
    verdict.cause === "open" ? "open" : isFine(verdict) ? verdict.text : { text: verdict.text, style: "bad" },
  ];
}

export function flowDiffCommand(context: Context): Command {
  return new Command("diff")
    .description("compares a good and a bad connection: handshake, first bytes, pauses, retransmissions")
    .argument("<good>", '"tcp:SOURCE:PORT->DESTINATION:PORT", in quotes')
    .argument("<bad>", "likewise")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runs(compare));
}

async function compare(context: Context, good: string, bad: string, command: Command): Promise<ExitCode> {
  const { output } = command.opts<{ readonly output: Format }>();
  const client = context.client(command);
  const [first, second] = [await newest(client, good), await newest(client, bad)];
  const rows = differenceOf(first, second);
  if (isStructured(output)) {
    const flows = { good: formatFlow(first.flow), bad: formatFlow(second.flow) };
    context.print(serializeAs("FlowDifference", { ...flows, rows }, output));
    return EXIT.ok;
  }
  const fields = context.fields([
    ["Good", formatFlow(first.flow)],
    ["Bad", formatFlow(second.flow)],
  ]);
  const table = context.table(
    ["COMPARED", "GOOD", "BAD"],
    rows.map((row) => [row.what, row.good, row.isWorse ? { text: row.bad, style: "bad" } : row.bad]),
  );
  context.print(`${fields}\n${table}`);
  return EXIT.ok;
}

async function newest(client: Client, text: string): Promise<FlowRecord> {
  const flow = parseFlow([text]);
  const { response } = await client.read(operator.findFlows, { flow });
  const [found] = connectionsOf(response.flows.map(recordOf));
  if (found !== undefined) return found.record;
  const silent = silentHosts(response);
  const others = silent.length === 0 ? "" : `; no answer from ${listed(silent)}`;
  throw new AnantaError("NOT_FOUND", `no host knows the flow ${formatFlow(flow)}${others}`);
}
