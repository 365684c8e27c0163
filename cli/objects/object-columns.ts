/** Tables of stored objects. The definition of each kind has its columns. */
import type { ShownStatus } from "../../lib/objects/definition.js";
import { definitionOf, type ObjectKind } from "../../lib/objects/kinds.js";
import { protocolName, shownSpec, wireKind } from "../../lib/documents/wire.js";
import type { ApiObject } from "../../lib/client/object-client.js";
import { stateCell } from "../terminal/style.js";
import type { Cell } from "../terminal/table.js";

/** Maximum number of items in a table cell; `-o wide` shows all. */
const LISTED_MAX = 3;

export interface ColumnChoice {
  readonly wide: boolean;
  /** True when the objects belong to several tenants. */
  readonly tenant: boolean;
}

export function objectHeader(kind: ObjectKind, choice: ColumnChoice): readonly string[] {
  const { columns, wideColumns } = definitionOf(kind);
  const last = [...Object.keys(wideColumns), "GENERATION", "INDEX", "LABELS"];
  return [
    ...(choice.tenant ? ["TENANT"] : []),
    "NAME",
    ...Object.keys(columns),
    "STATUS",
    ...(choice.wide ? last : []),
  ];
}

export function objectRow(object: ApiObject, choice: ColumnChoice): readonly Cell[] {
  const { metadata, status } = object;
  const cells = (which: "columns" | "wideColumns") => ownCells(object, which, choice.wide).map(([, cell]) => cell);
  const wideEnd = [metadata?.generation ?? 0, status?.updatedIndex ?? 0, labelText(metadata?.labels)];
  return [
    ...(choice.tenant ? [metadata?.tenant ?? ""] : []),
    metadata?.name ?? "",
    ...cells("columns"),
    statusCell(object),
    ...(choice.wide ? [...cells("wideColumns"), ...wideEnd] : []),
  ];
}

/** Cells of the columns that the object's kind defines, with their titles. */
export function ownCells(
  object: ApiObject,
  which: "columns" | "wideColumns",
  wide: boolean,
): readonly (readonly [title: string, Cell])[] {
  const kind = wireKind(object);
  if (kind === undefined) return [];
  const [spec, status] = [shownSpec(kind, object), shownStatus(object)];
  return Object.entries(definitionOf(kind)[which]).map(([title, column]) => {
    const value = column(spec, status);
    return [title, typeof value === "object" ? listText(value, wide) : value];
  });
}

const shownStatus = ({ status }: ApiObject): ShownStatus => ({
  snat: (status?.snat ?? []).map((usage) => ({
    protocol: protocolText(usage.protocol),
    ownedRanges: usage.ownedRanges ?? 0,
  })),
  members: (status?.members ?? []).map(({ dip, host, health }) => ({
    dip: dip ?? "",
    host: host ?? "",
    health: health ?? "",
  })),
  endpoints: (status?.endpoints ?? []).map(({ name, health, answered }) => ({
    name: name ?? "",
    health: health ?? "",
    answered: answered ?? false,
  })),
});

/** Phase, followed by conditions that affect traffic: "Ready, MembersWithoutHost". */
export function statusCell({ status }: ApiObject): Cell {
  const phase = status?.phase ?? "";
  const problems = (status?.conditions ?? []).filter(({ type, status: isMet }) => type !== "Ready" && isMet !== true);
  if (phase !== "Ready" || problems.length === 0) return stateCell(phase);
  return { text: `${phase}, ${problems.map(({ reason }) => reason ?? "").join(", ")}`, style: "bad" };
}

/**
 * Reason why clients cannot connect to a VIP; null: they can. Scarce SNAT ports concern only connections of its
 * machines to the outside.
 */
export function serviceProblem({ status }: ApiObject): string | null {
  const failing = (status?.conditions ?? []).find(
    ({ type, status: isMet }) => isMet !== true && type !== "SnatPortsShared",
  );
  return failing === undefined ? null : failing.message || failing.reason || "it is not ready";
}

export const protocolText = (protocol: number | null | undefined): string => String(protocolName(protocol) ?? "?");

export function labelText(labels: Readonly<Record<string, string>> | null | undefined): string {
  return Object.entries(labels ?? {})
    .map(([key, value]) => `${key}=${value}`)
    .join(",");
}

/** Text such as "80/tcp,443/tcp,53/udp +2". */
export function listText(items: readonly string[], all: boolean): string {
  if (all || items.length <= LISTED_MAX) return items.join(",");
  return `${items.slice(0, LISTED_MAX).join(",")} +${items.length - LISTED_MAX}`;
}
