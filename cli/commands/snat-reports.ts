/** `ananta snat who`, `usage` and `forecast`: reports about source-NAT ports. */
import { Command } from "commander";
import { parseIpAddress } from "../../lib/core/address.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { parseSeconds } from "../terminal/durations.js";
import { parsePastTime, timeText } from "../terminal/times.js";
import { EXIT, UsageError, type ExitCode } from "../terminal/exit-codes.js";
import { snat } from "../../lib/client/methods.js";
import { protocolText } from "../objects/object-columns.js";
import { formatOption, isStructured, listDocument, serialize, type Document, type Format } from "../terminal/output.js";
import { STALE, TABLE_FORMAT, reportAge, warnIfOnlyTable } from "../reading.js";
import { reportUsage } from "./snat-usage.js";
import { vipAddressOf } from "../objects/vip-address.js";
import { blockOf } from "../../lib/client/message-parts.js";

interface ReportOptions {
  readonly output: Format;
  readonly at?: string;
  readonly vip?: string;
  readonly window?: string;
  readonly horizon?: string;
  readonly stale?: boolean;
}

const PROTOCOL_NUMBERS: Readonly<Record<string, number>> = { tcp: 6, udp: 17 };

export function snatReportCommands(context: Context): readonly Command[] {
  const who = new Command("who")
    .description("the owner of a port of a VIP, now or at a time")
    .argument("<vip:port[/protocol]>", 'for example "203.0.113.10:40001/tcp", "[2001:db8::1]:40001"')
    .addOption(formatOption(...TABLE_FORMAT))
    .option("--at <time>", 'a time as "2026-05-01T12:00:00" (UTC unless it names a zone), or how long ago: "90s", "2h"')
    .option(...STALE)
    .action(context.action((port: string, _options: unknown, command: Command) => reportOwner(context, command, port)));
  const usage = new Command("usage")
    .description("how many ports VIPs, tenants or DIPs own, have in use, are guaranteed, and may own")
    .addOption(formatOption(...TABLE_FORMAT))
    .option("--by <vip|tenant|dip>", "one line for each", "dip")
    .option("--vip <address|name>", "only ports of this VIP")
    .option("--dip <address>", "only ports of this DIP")
    .option("-t, --tenant <tenant>", "only DIPs of this tenant")
    .option(...STALE)
    .action(context.runs(reportUsage));
  const forecast = new Command("forecast")
    .description("when the ports of VIPs run out, and how many VIPs are needed")
    .addOption(formatOption(...TABLE_FORMAT))
    .option("--vip <address|name>", "only this VIP")
    .option("--window <time>", "period of the past that is used, 1m to 720h", "24h")
    .option("--horizon <time>", "VIPs needed at this time from now, 1m to 8760h", "168h")
    .option(...STALE)
    .action(context.runs(reportForecast));
  return [who, usage, forecast];
}

/** Parses "203.0.113.10:40001/tcp" or "[2001:db8::1]:40001". */
function parseVipPort(text: string): { readonly vip: string; readonly port: number; readonly protocol: number } {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):([0-9]{1,5})(?:\/(tcp|udp))?$/.exec(text);
  const vip = parseIpAddress(match?.[1] ?? match?.[2] ?? "");
  const port = Number(match?.[3] ?? 0);
  if (vip === null || port < 1 || port > 65_535)
    throw new UsageError(`"${text}" is not VIP:PORT or VIP:PORT/PROTOCOL; write for example 203.0.113.10:40001/tcp`);
  return { vip, port, protocol: PROTOCOL_NUMBERS[match?.[4] ?? ""] ?? 0 };
}

async function reportOwner(context: Context, command: Command, portText: string): Promise<ExitCode> {
  const { output, at, stale = false } = command.opts<ReportOptions>();
  warnIfOnlyTable(context, command, output);
  const { vip, port, protocol } = parseVipPort(portText);
  const client = context.client(command);
  const atMs = at === undefined ? 0 : parsePastTime(at, client.clock.wallMs(), "--at");
  const { response, endpoint } = await client.read(snat.who, { vip, port, protocol, atMs, stale });
  const { intervals, gaps, sinceMs, index, ageMs } = response;
  if (stale) reportAge(context, endpoint, { index, ageMs });
  if (isStructured(output)) {
    context.print(serialize(listDocument(intervals.map(intervalDocument), { index, ageMs }, stale), output));
  } else if (intervals.length > 0) {
    const header = ["VIP", "PROTOCOL", "PORTS", "TENANT", "DIP", "FROM", "UNTIL", "STATE"];
    const isNamed = intervals.some(({ name, identity }) => name !== "" || identity !== "");
    const backend = ({ name, identity }: Interval): string[] => (isNamed ? [name || "-", identity || "-"] : []);
    context.printTable(
      isNamed ? [...header, "NAME", "IDENTITY"] : header,
      intervals.map((interval) => [...intervalRow(interval), ...backend(interval)]),
    );
  } else context.notify(atMs === 0 ? "no DIP owns it" : `no owner is known at ${timeText(atMs)}`);
  for (const gap of gaps) {
    const from = gap.fromMs === 0 ? "its beginning" : timeText(gap.fromMs);
    context.notify(
      `gap: ${endpoint} did not see entries ${gap.fromIndex} to ${gap.untilIndex} (${from} to ${timeText(gap.untilMs)}); ask another Manager with --endpoints`,
    );
  }
  if (atMs > 0 && sinceMs > atMs)
    context.notify(
      `${endpoint} remembers ownership that ended since ${timeText(sinceMs)}; what ended before is forgotten`,
    );
  return EXIT.ok;
}

type Interval = ananta.v1.SnatInterval;

function portsOf(interval: Interval): string {
  const block = blockOf(interval);
  const first = block.range * 8;
  return `${first}-${first + block.count * 8 - 1}`;
}

function intervalRow(interval: Interval): readonly string[] {
  const { tenant, dip, fromMs, untilMs, state } = interval;
  const block = blockOf(interval);
  const from = fromMs === 0 ? "unknown" : timeText(fromMs);
  const until = untilMs === 0 ? "now" : timeText(untilMs);
  return [block.vip, protocolText(block.protocol), portsOf(interval), tenant, dip, from, until, state];
}

function intervalDocument(interval: Interval): Document {
  const { tenant, dip, fromMs, untilMs, fromIndex, untilIndex, state, name, identity } = interval;
  const block = blockOf(interval);
  return {
    apiVersion: API_VERSION,
    kind: "SnatInterval",
    vip: block.vip,
    protocol: protocolText(block.protocol),
    ports: portsOf(interval),
    tenant,
    dip,
    ...(name === "" ? {} : { name }),
    ...(identity === "" ? {} : { identity }),
    from: fromMs === 0 ? null : timeText(fromMs),
    until: untilMs === 0 ? null : timeText(untilMs),
    fromIndex,
    untilIndex,
    state,
  };
}

async function reportForecast(context: Context, command: Command): Promise<ExitCode> {
  const { output, vip = "", window = "24h", horizon = "168h", stale = false } = command.opts<ReportOptions>();
  warnIfOnlyTable(context, command, output);
  const client = context.client(command);
  const request = {
    vip: await vipAddressOf(client, { vip, stale }),
    windowSeconds: parseSeconds(window, "--window", "1m", "720h"),
    horizonSeconds: parseSeconds(horizon, "--horizon", "1m", "8760h"),
    stale,
  };
  const { response, endpoint } = await client.read(snat.forecast, request);
  const { forecasts, index, ageMs } = response;
  if (stale) reportAge(context, endpoint, { index, ageMs });
  if (isStructured(output)) {
    const documents = forecasts.map((row): Document => {
      const { stock, owned, quarantined, free, perHour, exhaustedInSeconds, vipsNeeded, windowSeconds } = row;
      const trend = { perHour, exhaustedInSeconds: exhaustedInSeconds ?? null, vipsNeeded, windowSeconds };
      const names = { vip: row.vip, protocol: protocolText(row.protocol) };
      return { apiVersion: API_VERSION, kind: "SnatForecast", ...names, stock, owned, quarantined, free, ...trend };
    });
    context.print(serialize(listDocument(documents, { index, ageMs }, stale), output));
  } else if (forecasts.length === 0) context.notify("no VIP has ports for source NAT");
  else {
    const header = [
      "VIP",
      "PROTOCOL",
      "PORTS",
      "OWNED",
      "RESTING",
      "FREE",
      "PER HOUR",
      "EXHAUSTED IN",
      "VIPS NEEDED",
      "FROM",
    ];
    const cells = forecasts.map((row) => {
      const spanSeconds = row.windowSeconds;
      return [
        row.vip,
        protocolText(row.protocol),
        ...[row.stock, row.owned, row.quarantined, row.free].map((ports) => ports ?? 0),
        spanSeconds === 0 ? "unknown" : row.perHour.toFixed(1),
        exhaustionText(row.exhaustedInSeconds ?? null),
        row.vipsNeeded,
        spanSeconds === 0 ? "no history yet" : `the last ${spanText(spanSeconds)}`,
      ];
    });
    context.printTable(header, cells);
  }
  return EXIT.ok;
}

const exhaustionText = (inSeconds: number | null): string =>
  inSeconds === null ? "not at this rate" : inSeconds === 0 ? "exhausted" : spanText(inSeconds);

/** Text such as "45 min", "7.5 h" or "12 days". */
function spanText(spanSeconds: number): string {
  if (spanSeconds < 3_600) return `${Math.ceil(spanSeconds / 60)} min`;
  return spanSeconds < 2 * 86_400
    ? `${(spanSeconds / 3_600).toFixed(1)} h`
    : `${Math.round(spanSeconds / 86_400)} days`;
}
