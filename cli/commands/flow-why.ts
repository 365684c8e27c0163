/** `ananta flow why`: what happened to a connection, open or ended within the last hours. */
import { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import type { Client } from "../../lib/client/client.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { type Flow, formatFlow, parseFlow } from "../flows/five-tuple.js";
import { type Connection, connectionsOf, connectionVerdict, returnsText } from "../flows/connections.js";
import { eventsOf, hopsOf, ledgerOf, type MuxRecord } from "../flows/events.js";
import { whyThisVip } from "../flows/outbound-vip.js";
import { carriedText, type FlowRecord, recordDocument, recordOf, wasReturned } from "../flows/record.js";
import { type CommonTimer, commonTimer } from "../flows/same-age.js";
import { type Cause, clockText, isFine, secondsText, type Verdict, verdictOn } from "../flows/verdict.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { formatOption, isStructured, serialize, type Format } from "../terminal/output.js";
import { parsePastTime, timeText } from "../terminal/times.js";

/** Tolerance in ms around `--at`: clocks of applications and hosts may differ. */
export const AROUND_MS = 2_000;
/** Tolerance in ms for matching a flow record across two responses: its timestamps vary slightly. */
const SAME_RECORD_MS = 10;
/** Maximum number of other failed flows that are read to detect a common timeout. */
const OTHERS = 200;
/** Causes for which the host itself resets both ends of a connection. */
const ENDED_BY_HOST: readonly Cause[] = ["operator", "configuration", "timer"];

export function flowWhyCommand(context: Context): Command {
  return new Command("why")
    .description("what happened to a connection, open or ended within the last hours")
    .argument("<flow...>", "tcp SOURCE:PORT DESTINATION:PORT, as the client or as the backend knows it")
    .option("--at <time>", "the connection of this time, within 2 s, if the ports were used several times")
    .addOption(formatOption(["table", "json", "yaml"]))
    .addHelpText("after", "\nExits 0 for a healthy flow, and 3 for one that failed or that no host knows.\n")
    .action(context.runs(why));
}

interface Answer {
  readonly flow: Flow;
  /** Null: no host has a record of the flow. */
  readonly record: FlowRecord | null;
  /** Records of SYNs that hosts returned to the MUX for redispatch, oldest first. */
  readonly returns: readonly FlowRecord[];
  readonly verdict: Verdict | null;
  readonly timer: CommonTimer | null;
  /** MUXes that have forwarded or reset the flow. */
  readonly muxes: readonly MuxRecord[];
  /** Text that compares the packet counts of MUXes and host; null: they cannot be compared. */
  readonly ledger: string | null;
  /** Why an outbound flow used its VIP, if that VIP has `destinations`, `except` or a `priority`. */
  readonly leftBy?: string | null;
  /** Number of older connections with the same five-tuple. */
  readonly others: number;
  /** Hosts that gave no answer, with the reason. */
  readonly silent: readonly string[];
  /** For an unknown flow: what would happen to its packets now. */
  readonly path: ananta.v1.ExplainFlowResponse | null;
}

async function why(context: Context, words: readonly string[], command: Command): Promise<ExitCode> {
  const { output, at } = command.opts<{ readonly output: Format; readonly at?: string }>();
  const client = context.client(command);
  const atMs = at === undefined ? null : parsePastTime(at, client.clock.wallMs(), "--at");
  const answer = await whyFlow(client, parseFlow(words), atMs);
  context.print(isStructured(output) ? serialize(documentOf(answer), output) : textOf(context, answer));
  return answer.verdict !== null && isFine(answer.verdict) ? EXIT.ok : EXIT.unhealthy;
}

/** Finds the newest record of the flow, or the one around `atMs`, and diagnoses it. */
export async function whyFlow(client: Client, flow: Flow, atMs: number | null): Promise<Answer> {
  const period = atMs === null ? null : { fromMs: Math.max(1, atMs - AROUND_MS), untilMs: atMs + AROUND_MS };
  const { response } = await client.read(operator.findFlows, { flow, ...(period ?? {}) });
  const connections = connectionsIn(response);
  const silent = silentHosts(response);
  const index = indexOfNewest(connections.map(({ record }) => record));
  const all = period === null ? connections : connectionsIn((await client.read(operator.findFlows, { flow })).response);
  const { record: found, returns = [] } = completed(connections[index], all) ?? {};
  // A MUX has one entry per five-tuple: it counts all its connections, and describes only the newest.
  const isNewest = (all[0]?.record.firstPacketAtMs ?? 0) <= (found?.firstPacketAtMs ?? 0);
  // Only packets to a VIP pass a MUX: replies of an inbound flow, and packets of an outbound one, do not.
  const { response: path } = await client.read(operator.explainFlow, { flow: found?.flow ?? flow });
  const common = { flow, returns, silent };
  if (found === undefined)
    return { ...common, record: null, verdict: null, timer: null, muxes: [], ledger: null, others: 0, path };
  const isOnly = all.length <= 1;
  const known = found.isOutbound || !isNewest ? [] : muxesOf(path, found, client.clock.wallMs());
  const muxes = known.filter(({ resetAtMs }) => isOnly || resetAtMs !== null);
  const record = muxes.length > 0 && found.end === null ? await readAgain(client, found) : found;
  const ledger = isOnly && returns.length === 0 ? ledgerOf(record, muxes) : null;
  const verdict = resetByMux(muxes) ?? connectionVerdict(record, silent.length === 0);
  const timer = isFine(verdict) ? null : commonTimer(verdict, await failedLike(client, record));
  const leftBy = await whyThisVip(client, record);
  const others = connections.length - index - 1;
  return { ...common, record, verdict, timer, muxes, ledger, leftBy, others, path: null };
}

const connectionsIn = ({ flows }: ananta.v1.FindFlowsResponse): readonly Connection[] =>
  connectionsOf(flows.map(recordOf));

/** Adds the records of a redispatched connection that lie outside the period of `--at`. */
function completed(part: Connection | undefined, all: readonly Connection[]): Connection | undefined {
  if (part === undefined) return undefined;
  const isSame = ({ dip, firstPacketAtMs }: FlowRecord): boolean =>
    dip === part.record.dip && Math.abs(firstPacketAtMs - part.record.firstPacketAtMs) <= SAME_RECORD_MS;
  return all.find(({ record, returns }) => returns.length > 0 && [record, ...returns].some(isSame)) ?? part;
}

/** Rereads the host's counters after the MUXes': packets forwarded between the reads would appear lost. */
async function readAgain(client: Client, record: FlowRecord): Promise<FlowRecord> {
  const { response } = await client.read(operator.findFlows, { flow: record.flow, limit: 2 });
  const isSame = (other: FlowRecord): boolean => Math.abs(other.firstPacketAtMs - record.firstPacketAtMs) <= AROUND_MS;
  return response.flows.map(recordOf).find((other) => isSame(other) && !wasReturned(other)) ?? record;
}

/**
 * Returns the index of the newest connection's record. After the host has ended a connection, its later segments create
 * records without a handshake, which are skipped.
 */
function indexOfNewest(records: readonly FlowRecord[]): number {
  const index = records.findIndex(({ openedAtMs, firstPacketAtMs }) => openedAtMs !== firstPacketAtMs);
  const whole = records[index];
  return whole !== undefined && ENDED_BY_HOST.includes(verdictOn(whole).cause) ? index : 0;
}

function muxesOf({ muxes }: ananta.v1.ExplainFlowResponse, record: FlowRecord, nowMs: number): readonly MuxRecord[] {
  return muxes.flatMap(({ mux, packets, countsAll, hasReset, resetMsAgo }) => {
    const atMs = nowMs - resetMsAgo;
    const isOfThis = hasReset && atMs >= record.firstPacketAtMs - AROUND_MS; // else an older connection was reset
    if (!isOfThis && packets === 0) return [];
    return [{ name: mux, packets, countsAll, resetAtMs: isOfThis ? atMs : null }];
  });
}

/** Returns the verdict if a MUX has reset the client, else null. The host's record does not show such a reset. */
function resetByMux(muxes: readonly MuxRecord[]): Verdict | null {
  const mux = muxes.find(({ resetAtMs }) => resetAtMs !== null);
  if (mux === undefined || mux.resetAtMs === null) return null;
  const why = "its backend was out of service, or its rule was removed";
  return { cause: "reset", by: "mux", text: `reset by ${mux.name} at ${clockText(mux.resetAtMs)}: ${why}`, afterMs: 0 };
}

/** Suffix for the member that `flow explain` predicts: with least connections, MUXes may pick another. */
export const alternativeText = ({ steps }: ananta.v1.ExplainFlowResponse): string =>
  steps.some(({ what }) => what === "balance") && !steps.some(({ what }) => what === "flow-table")
    ? ", or a member with fewer connections"
    : "";

export const silentHosts = ({ hosts }: ananta.v1.FindFlowsResponse): readonly string[] =>
  hosts.filter(({ answered }) => !answered).map(({ host, reason }) => `${host}: ${reason}`);

/** Returns failed flows of the same VIP, or of the same backend if the VIP no longer exists. */
async function failedLike(client: Client, { flow, isOutbound, vip, tenant, dip }: FlowRecord): Promise<FlowRecord[]> {
  const where = vip === "" ? { tenant, dip } : { vip: isOutbound ? flow.source : flow.destination };
  const state = ananta.v1.FlowState.FLOW_STATE_ENDED;
  const { response } = await client.read(operator.findFlows, { ...where, state, failed: true, limit: OTHERS });
  return response.flows.map(recordOf);
}

function documentOf(answer: Answer): Readonly<Record<string, unknown>> {
  const { flow, record, returns, verdict, timer, muxes, ledger, leftBy, others, silent, path } = answer;
  const document = { apiVersion: API_VERSION, kind: "FlowReport", flow: formatFlow(flow), found: record !== null };
  if (record === null || verdict === null) {
    const steps = (path?.steps ?? []).map(({ what, found }) => ({ what, found }));
    return { ...document, dip: path?.dip ?? "", host: path?.host ?? "", steps, silentHosts: silent };
  }
  return {
    ...document,
    verdict: { cause: verdict.cause, by: verdict.by ?? "", text: verdict.text, afterMs: Math.round(verdict.afterMs) },
    commonTimer: timer,
    record: recordDocument(record),
    returns: returns.map(recordDocument),
    ledger,
    ...(leftBy ? { leftBy } : {}),
    hops: hopsOf(record, muxes),
    events: eventsOf({ record, returns }, muxes).map(({ atMs, what }) => ({ at: timeText(atMs), what })),
    olderConnections: others,
    silentHosts: silent,
  };
}

/** Names captures with packets of the flow, and the command that saves the last one. */
const capturedText = (names: readonly string[]): string =>
  `${names.join(", ")}; save the packets with: ananta capture get FILE ${names.at(-1) ?? ""}`;

function textOf(context: Context, answer: Answer): string {
  const { flow, record, returns, verdict, timer, muxes, ledger, others, silent, path } = answer;
  const missing = silent.map((host) => `No answer from ${host}\n`).join("");
  if (record === null || verdict === null) {
    const goesTo =
      path === null || path.dip === ""
        ? "nowhere: its packets are dropped"
        : `${path.dip} on ${path.host}${alternativeText(path)}`;
    const fields = context.fields([
      ["Flow", formatFlow(flow)],
      ["Found", { text: `no host${silent.length === 0 ? "" : " that answers"} has seen it`, style: "bad" }],
      ["Would go to", goesTo],
    ]);
    const steps = (path?.steps ?? []).map(({ what, found }) => [what, found]);
    return `${fields}\n${context.table(["STEP", "FOUND"], steps)}${missing}`;
  }
  const firstPacketAtMs = Math.min(...[record, ...returns].map((one) => one.firstPacketAtMs));
  const backend = [record.machine, record.identity].filter((text) => text !== "").join(", ");
  const carried = carriedText(record);
  const fields = context.fields([
    ["Flow", formatFlow(record.flow)],
    ...(carried === null ? [] : [["Carried", carried] as const]),
    ...(backend === "" ? [] : [["Backend", backend] as const]),
    ["Result", { text: verdict.text, style: isFine(verdict) ? "good" : "bad" }],
    ...(returns.length === 0 ? [] : [["Redispatched", `not taken by ${returnsText(returns)}`] as const]),
    ...(answer.leftBy ? [["Left by", answer.leftBy] as const] : []),
    ...(timer === null ? [] : [["Pattern", timer.text] as const]),
    ...(ledger === null ? [] : [["Packets", ledger] as const]),
    ...(record.captures.length === 0 ? [] : [["Captured", capturedText(record.captures)] as const]),
    ...(others === 0
      ? []
      : [
          [
            "Older",
            `${others} connection${others === 1 ? "" : "s"} with the same ports; --at TIME shows them`,
          ] as const,
        ]),
  ]);
  const hops = context.table(
    ["HOP", "NAME", "FOUND"],
    hopsOf(record, muxes).map(({ hop, name, found }) => [hop, name, found]),
  );
  const events = context.table(
    ["TIME", "AFTER", "EVENT"],
    eventsOf({ record, returns }, muxes).map(({ atMs, what }) => [
      timeText(atMs),
      secondsText(atMs - firstPacketAtMs),
      what,
    ]),
  );
  return [fields, hops, `${events}${missing}`].join("\n");
}
