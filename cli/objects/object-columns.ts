/** Tables of stored objects. The definition of each kind has its columns. */
import type { ShownStatus } from "../../lib/objects/definition.js";
import { definitionOf, type ObjectKind } from "../../lib/objects/kinds.js";
import { protocolName, shownSpec, wireKind } from "../../lib/documents/wire.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { stateCell } from "../terminal/style.js";
import type { Cell } from "../terminal/table.js";
import type { ananta } from "../../proto/gen/wire.js";
import { metadataOf, statusOf } from "../../lib/client/message-parts.js";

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

export function objectRow(object: DecodedObject, choice: ColumnChoice): readonly Cell[] {
  const metadata = metadataOf(object);
  const cells = (which: "columns" | "wideColumns") => ownCells(object, which, choice.wide).map(([, cell]) => cell);
  const wideEnd = [metadata.generation, statusOf(object).updatedIndex, labelText(metadata.labels)];
  return [
    ...(choice.tenant ? [metadata.tenant] : []),
    metadata.name,
    ...cells("columns"),
    statusCell(object),
    ...(choice.wide ? [...cells("wideColumns"), ...wideEnd] : []),
  ];
}

/** Cells of the columns that the object's kind defines, with their titles. */
export function ownCells(
  object: DecodedObject,
  which: "columns" | "wideColumns",
  wide: boolean,
): readonly (readonly [title: string, Cell])[] {
  const kind = wireKind(object);
  if (kind === undefined) return [];
  const [spec, status] = [shownSpec(kind, object), shownStatus(statusOf(object))];
  return Object.entries(definitionOf(kind)[which]).map(([title, column]) => {
    const value = column(spec, status);
    return [title, typeof value === "object" ? listText(value, wide) : value];
  });
}

const shownStatus = ({ snat, members, endpoints, addresses }: ananta.v1.ObjectStatus): ShownStatus => ({
  snat: snat.map(({ protocol, ownedRanges }) => ({ protocol: protocolText(protocol), ownedRanges })),
  members,
  endpoints,
  addresses,
});

/** Condition reasons which mean that a VIP, or one of its rules, has no path to a healthy backend. */
const NOT_SERVED: ReadonlySet<string> = new Set(["NoMemberTakesFlows", "FailingOpen", "NoLiveMux", "MuxesDrained"]);

/** Phase, followed by conditions that affect traffic: "Ready, MembersWithoutHost", or "NotReady, FailingOpen". */
export function statusCell(object: DecodedObject): Cell {
  const { phase, conditions } = statusOf(object);
  const reasons = conditions
    .filter(({ type, status: isMet, reason }) => type !== "Ready" && (!isMet || NOT_SERVED.has(reason)))
    .map(({ reason }) => reason);
  if (phase !== "Ready" || reasons.length === 0) return stateCell(phase);
  const isServed = !object.vip || !reasons.some((reason) => NOT_SERVED.has(reason));
  return { text: [isServed ? phase : "NotReady", ...reasons].join(", "), style: "bad" };
}

/**
 * Reason why clients cannot connect to a VIP; null: they can. Two conditions do not count: SnatPortsShared affects only
 * outbound connections, and WhollyUsed reports unused parts of the spec, which include no port of a rule.
 */
export function serviceProblem(object: DecodedObject): string | null {
  const failing = statusOf(object).conditions.find(
    ({ type, status: isMet }) => !isMet && !["SnatPortsShared", "WhollyUsed"].includes(type),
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
