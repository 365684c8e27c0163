/** Tables of traffic: rates for `ananta top`, and totals for `ananta describe`. */
import type { Client } from "../../lib/client/client.js";
import { AnantaError } from "../../lib/core/errors.js";
import { type Counts, resetsOf } from "../../lib/dataplane/traffic-counts.js";
import { stateCell } from "../terminal/style.js";
import { type Cell, createTable, indent, type Paint } from "../terminal/table.js";
import {
  type CountedFlows,
  type Flows,
  missingTexts,
  readTraffic,
  type TrafficReport,
  type VipTraffic,
} from "./traffic-report.js";

export type List = "vips" | "members" | "clients";
type Row = Flows & { readonly missingHosts?: number };

/** Short text such as "0.5", "950", "12.3k" or "4.5G". */
function amountText(amount: number): string {
  if (amount < 9.95) return String(Math.round(amount * 10) / 10);
  if (amount < 9_999.5) return String(Math.round(amount));
  const power = Math.min(Math.floor(Math.log10(amount / 0.99995) / 3), 5);
  return `${(amount / 1_000 ** power).toFixed(1)}${" kMGTP".charAt(power)}`;
}

/** Formats a number: "?" if it is unknown, and with "+" appended if some hosts are missing from it. */
const amountCell = ({ missingHosts = 0 }: Row, amount: number | null | undefined): Cell =>
  amount === null || amount === undefined ? "?" : `${amountText(amount)}${missingHosts > 0 ? "+" : ""}`;

const flowCells = (row: Row, counts: Counts | null): readonly Cell[] =>
  [row.open, counts?.connections, counts?.packetsIn, counts?.packetsOut, counts?.bytesIn, counts?.bytesOut].map(
    (amount) => amountCell(row, amount),
  );

const marked = (name: string, { flows }: Flows): string => (flows === "outbound" ? `${name} (outbound)` : name);

const RATES = ["OPEN", "NEW/S", "PPS-IN", "PPS-OUT", "B/S-IN", "B/S-OUT", "RESETS/S"];

/** True if any SYN was redispatched. Only then do the tables have a column for that. */
const hasRedispatched = ({ vips }: TrafficReport): boolean => vips.some(({ total }) => (total?.redispatched ?? 0) > 0);

export interface RateLayout {
  /** Rows of members and clients have the name of their VIP. */
  readonly withVip: boolean;
  readonly withTenant: boolean;
}

export function rateTable(report: TrafficReport, list: List, layout: RateLayout, paint: Paint): string {
  const vipOf = ({ tenant, vip }: Flows): string => (layout.withTenant ? `${tenant}/${vip}` : vip);
  const withRedispatch = hasRedispatched(report);
  const rates = (row: Row): readonly Cell[] => [
    ...flowCells(row, row.perSecond),
    amountCell(row, row.perSecond && resetsOf(row.perSecond)),
    ...(withRedispatch ? [amountCell(row, row.perSecond?.redispatched)] : []),
  ];
  const render = (header: readonly string[], rows: readonly (readonly Cell[])[]): string =>
    createTable([...header, ...RATES, ...(withRedispatch ? ["REDISP/S"] : [])], paint).render(rows);
  if (list === "vips")
    return render(
      ["VIP", "UP"],
      report.vips.map((row) => [marked(vipOf(row), row), upCell(row), ...rates(row)]),
    );
  const ofVip = <Value>(value: Value): readonly Value[] => (layout.withVip ? [value] : []);
  if (list === "clients")
    return render(
      ["CLIENT", ...ofVip("VIP")],
      report.clients.map((row) => [marked(row.remote, row), ...ofVip(vipOf(row)), ...rates(row)]),
    );
  return render(
    ["MEMBER", ...ofVip("VIP"), "HOST", "HEALTH"],
    report.members.map((row) => [
      marked(row.dip, row),
      ...ofVip(vipOf(row)),
      row.host,
      stateCell(row.standby ? "standby" : row.health),
      ...rates(row),
    ]),
  );
}

/** Text such as "2/3", or "1+2/3" with two standbys. */
function upCell({ members, standbys = 0 }: VipTraffic): Cell {
  const up = members["up"] ?? 0;
  const all = Object.values(members).reduce((sum, count) => sum + count, 0);
  const text = `${up}${standbys > 0 ? `+${standbys}` : ""}/${all}`;
  return up + standbys === all ? text : { text, style: "bad" };
}

const TOTALS = ["OPEN", "CONNECTIONS", "PACKETS-IN", "PACKETS-OUT", "BYTES-IN", "BYTES-OUT", "RESETS"];

/** The "Traffic" section of `describe` for a VIP or pool. Errors become text, so that the rest still prints. */
export async function trafficSection(
  client: Client,
  { kind, tenant, name }: { readonly kind: string; readonly tenant: string; readonly name: string },
  paint: Paint,
): Promise<string> {
  if (kind !== "Vip" && kind !== "BackendPool") return "";
  let report: TrafficReport;
  try {
    report = await readTraffic(client, { tenant, [kind === "Vip" ? "vip" : "pool"]: name, members: true });
  } catch (caught) {
    return `Traffic: unknown: ${AnantaError.from(caught).message}\n`;
  }
  const ofVip = (text: string): readonly string[] => (kind === "Vip" ? [] : [text]);
  const withRedispatch = hasRedispatched(report);
  const totals = (member: string, row: CountedFlows): readonly Cell[] => [
    marked(member, row),
    ...ofVip(row.vip),
    ...flowCells(row, row.total),
    row.total === null ? "?" : resetsText(row.total),
    ...(withRedispatch ? [amountCell(row, row.total?.redispatched)] : []),
    row.since?.replace(/\.\d+Z$/, "Z") ?? "",
  ];
  const rows = [...report.vips.map((row) => totals("all", row)), ...report.members.map((row) => totals(row.dip, row))];
  if (rows.length === 0) return "Traffic: none\n";
  const notes = [...(report.hasMore ? ["there are more; ananta top --limit shows them"] : []), ...missingTexts(report)];
  const header = ["MEMBER", ...ofVip("VIP"), ...TOTALS, ...(withRedispatch ? ["REDISPATCHED"] : []), "SINCE"];
  const table = createTable(header, paint).render(rows);
  return `Traffic:\n${indent(table + notes.map((note) => `${note}\n`).join(""))}`;
}

/** Text such as "0" or "2 by remote, 1 by member". */
function resetsText({ resetsByRemote: remote, resetsByMember: member, resetsByHost: host }: Counts): string {
  const parts = Object.entries({ remote, member, host }).filter(([, count]) => count > 0);
  return parts.map(([by, count]) => `${amountText(count)} by ${by}`).join(", ") || "0";
}
