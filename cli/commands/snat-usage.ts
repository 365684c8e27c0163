/**
 * `ananta snat usage`: shows the ports of VIPs, tenants or DIPs. The Managers know which ports are owned. Hosts report
 * every few seconds how many are in use or on hold after a flow. These numbers may be some seconds old, and are unknown
 * for silent hosts.
 */
import type { Command } from "commander";
import { parseIpAddress } from "../../lib/core/address.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { snat } from "../../lib/client/methods.js";
import { protocolText } from "../objects/object-columns.js";
import { reportAge, warnIfOnlyTable } from "../reading.js";
import { EXIT, UsageError, type ExitCode } from "../terminal/exit-codes.js";
import { isStructured, listDocument, serialize, type Document, type Format } from "../terminal/output.js";
import { vipAddressOf } from "../objects/vip-address.js";

export interface UsageOptions {
  readonly output: Format;
  readonly vip?: string;
  readonly dip?: string;
  readonly tenant?: string;
  readonly by?: string;
  readonly stale?: boolean;
}

/** One table row. All numbers count ports, except `dips` and `ageMs`. */
interface UsageRow {
  readonly name: readonly string[];
  dips: number;
  owned: number;
  /** Owned ports whose host has reported their use. */
  reported: number;
  inUse: number;
  onHold: number;
  /** Age in ms of the oldest report. */
  ageMs: number;
  guaranteed: number;
  limit: number;
  recalled: number;
  waiting: number;
}

const COLUMNS = {
  vip: ["VIP", "PROTOCOL"],
  tenant: ["TENANT", "PROTOCOL"],
  dip: ["VIP", "PROTOCOL", "TENANT", "DIP", "HOST"],
} as const;
type By = keyof typeof COLUMNS;
const isBy = (text: string): text is By => Object.hasOwn(COLUMNS, text);

export async function reportUsage(context: Context, command: Command): Promise<ExitCode> {
  const { output, by = "dip", vip = "", dip = "", tenant = "", stale = false } = command.opts<UsageOptions>();
  if (!isBy(by)) throw new UsageError(`--by: "${by}" is none of vip, tenant, dip`);
  if (dip !== "" && parseIpAddress(dip) === null) throw new UsageError(`--dip: "${dip}" is not an IP address`);
  warnIfOnlyTable(context, command, output);
  const client = context.client(command);
  const address = await vipAddressOf(client, { vip, tenant, stale });
  const { pages, endpoint, index, ageMs } = await client.readPages(snat.usage, { vip: address, dip, tenant, stale });
  if (stale) reportAge(context, endpoint, { index, ageMs });
  const shares = pages.flatMap((page) => page.shares);
  const rows = usageRows(shares, by);
  if (isStructured(output)) {
    const documents = rows.map((row) => usageDocument(row, by));
    context.print(serialize(listDocument(documents, { index, ageMs }, stale), output));
  } else if (rows.length === 0) context.notify("no DIP may own ports, and none does");
  else
    context.printTable(
      header(by),
      rows.map((row) => cells(row, by)),
    );
  return EXIT.ok;
}

function usageRows(shares: readonly ananta.v1.SnatShare[], by: By): readonly UsageRow[] {
  const rows = new Map<string, UsageRow>();
  for (const share of shares) {
    const protocol = protocolText(share.protocol);
    const names: Readonly<Record<By, readonly string[]>> = {
      vip: [share.vip, protocol],
      tenant: [share.tenant, protocol],
      dip: [share.vip, protocol, share.tenant, share.dip, share.host],
    };
    const row = rows.getOrInsertComputed(names[by].join(" "), () => emptyRow(names[by]));
    row.dips += 1;
    row.owned += share.owned;
    row.guaranteed += share.guaranteed;
    row.limit += share.limit;
    row.recalled += share.recalled;
    row.waiting += share.waiting;
    if (typeof share.inUse !== "number") continue;
    row.reported += share.owned;
    row.inUse += share.inUse;
    row.onHold += share.onHold ?? 0;
    row.ageMs = Math.max(row.ageMs, share.useAgeMs);
  }
  return [...rows.values()];
}

const emptyRow = (name: readonly string[]): UsageRow => ({
  name,
  dips: 0,
  owned: 0,
  reported: 0,
  inUse: 0,
  onHold: 0,
  ageMs: 0,
  guaranteed: 0,
  limit: 0,
  recalled: 0,
  waiting: 0,
});

/** Number of free ports. Clamped to 0, because ports may have been released since the host's report. */
const freeOf = ({ reported, inUse, onHold }: UsageRow): number => Math.max(0, reported - inUse - onHold);

function usageDocument(row: UsageRow, by: By): Document {
  const named = Object.fromEntries(COLUMNS[by].map((column, at) => [column.toLowerCase(), row.name[at] ?? ""]));
  const { dips, owned, reported, inUse, onHold, ageMs, guaranteed, limit, recalled, waiting } = row;
  const isKnown = owned === 0 || reported > 0;
  const use = isKnown
    ? { inUse, onHold, free: freeOf(row), useAgeMs: ageMs }
    : { inUse: null, onHold: null, free: null };
  const ports = { owned, ...use, unreported: owned - reported, guaranteed, limit, recalled, waiting };
  return { apiVersion: API_VERSION, kind: "SnatUsage", ...named, dips, ...ports };
}

const header = (by: By): readonly string[] => [
  ...COLUMNS[by],
  ...(by === "dip" ? [] : ["DIPS"]),
  "OWNED",
  "IN USE",
  "ON HOLD",
  "FREE",
  "SEEN",
  "GUARANTEED",
  "LIMIT",
  "RECALLED",
  "WAITING",
];

function cells(row: UsageRow, by: By): readonly (string | number)[] {
  const { name, dips, owned, reported, inUse, onHold, ageMs, guaranteed, limit, recalled, waiting } = row;
  const isKnown = owned === 0 || reported > 0;
  // With silent hosts, the sum is a lower bound.
  const known = (ports: number): string => (isKnown ? `${reported < owned ? ">=" : ""}${ports}` : "-");
  const seen = owned === 0 ? "" : isKnown ? `${Math.round(ageMs / 1_000)}s ago` : "-";
  return [
    ...name,
    ...(by === "dip" ? [] : [dips]),
    owned,
    known(inUse),
    known(onHold),
    known(freeOf(row)),
    seen,
    guaranteed,
    limit,
    recalled,
    waiting,
  ];
}
