/** Columns of the tables of stored objects. */
import type { ObjectKind } from "../../manager/state/objects.js";
import { protocolName } from "../../manager/api/objects/wire.js";
import type { ApiObject } from "../../lib/client/object-client.js";
import { stateCell } from "../terminal/style.js";
import type { Cell } from "../terminal/table.js";

/** Maximum number of items in a table cell; `-o wide` shows all. */
const LISTED_MAX = 3;
const PORTS_PER_RANGE = 8;

export interface ColumnChoice {
  readonly wide: boolean;
  /** True when the objects belong to several tenants. */
  readonly tenant: boolean;
}

const COLUMNS: Readonly<Record<ObjectKind, { readonly own: readonly string[]; readonly wide: string }>> = {
  Vip: { own: ["ADDRESS", "PORTS", "SNAT"], wide: "POOLS" },
  BackendPool: { own: ["MEMBERS", "HOSTED", "UP", "MAX"], wide: "DIPS" },
  Tenant: { own: ["WEIGHT", "MAX-VIPS"], wide: "ADDRESS-SPACES" },
  SecurityGroup: { own: ["RULES"], wide: "PEERS" },
  GlobalEndpoint: { own: ["DNS-NAME", "ROUTING", "UP", "ANSWER"], wide: "ENDPOINTS" },
  MirrorSession: { own: ["DIP", "TARGET", "UNTIL"], wide: "VNI" },
};

export function objectHeader(kind: ObjectKind, choice: ColumnChoice): readonly string[] {
  const { own, wide } = COLUMNS[kind];
  const last = [wide, "GENERATION", "INDEX", "LABELS"];
  return [...(choice.tenant ? ["TENANT"] : []), "NAME", ...own, "STATUS", ...(choice.wide ? last : [])];
}

export function objectRow(object: ApiObject, choice: ColumnChoice): readonly Cell[] {
  const { metadata, status } = object;
  const wideEnd: readonly Cell[] = [metadata?.generation ?? 0, status?.updatedIndex ?? 0, labelText(metadata?.labels)];
  const own = cellsOf(object, choice.wide);
  return [
    ...(choice.tenant ? [metadata?.tenant ?? ""] : []),
    metadata?.name ?? "",
    ...own.narrow,
    statusCell(object),
    ...(choice.wide ? [own.wide, ...wideEnd] : []),
  ];
}

function cellsOf(object: ApiObject, wide: boolean): { readonly narrow: readonly Cell[]; readonly wide: Cell } {
  const { vip, backendPool, tenant, securityGroup, globalEndpoint, mirrorSession } = object;
  if (vip) return vipCells(object, wide);
  if (backendPool) return poolCells(object, wide);
  if (globalEndpoint) return globalCells(object, wide);
  if (mirrorSession) {
    const { dip, target, until, vni } = mirrorSession;
    return { narrow: [dip ?? "", target ?? "", until ?? ""], wide: vni ?? 0 };
  }
  if (tenant) {
    const limit = tenant.maxVips ? tenant.maxVips : "none";
    return { narrow: [tenant.weight ?? 0, limit], wide: listText(tenant.addressSpaces ?? [], true) };
  }
  const rules = securityGroup?.rules ?? [];
  return { narrow: [rules.length], wide: listText([...new Set(rules.map(({ peer }) => peer ?? ""))], true) };
}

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

function vipCells({ vip, status }: ApiObject, wide: boolean) {
  const ports = (vip?.rules ?? []).map(({ port, protocol }) => `${port ?? 0}/${protocolText(protocol)}`);
  const pools = [...(vip?.rules ?? []).map(({ pool }) => pool ?? ""), ...(vip?.outbound?.pools ?? [])];
  const owned = (status?.snat ?? []).map(
    ({ protocol, ownedRanges }) => `${(ownedRanges ?? 0) * PORTS_PER_RANGE}/${protocolText(protocol)}`,
  );
  const snat = vip?.outbound ? owned.join(",") || "on" : "";
  return { narrow: [vip?.address ?? "", listText(ports, wide), snat], wide: listText([...new Set(pools)], true) };
}

function poolCells({ backendPool, status }: ApiObject, wide: boolean) {
  const members = backendPool?.members ?? [];
  const listed = new Set(members.map(({ dip }) => dip));
  // the others have left the pool and are draining
  const known = (status?.members ?? []).filter(({ dip }) => listed.has(dip));
  const hosted = known.filter(({ host }) => host).length;
  const up = known.filter(({ health }) => health === "up").length;
  const dips = members.map(({ dip, port }) => (port ? `${dip ?? ""}:${port}` : (dip ?? "")));
  return {
    narrow: [members.length, `${hosted}/${members.length}`, `${up}/${members.length}`, backendPool?.maxMembers ?? 0],
    wide: listText(dips, wide),
  };
}

function globalCells({ globalEndpoint, status }: ApiObject, wide: boolean) {
  const endpoints = status?.endpoints ?? [];
  const up = endpoints.filter(({ health }) => health === "up").length;
  const answered = endpoints.filter((endpoint) => endpoint.answered).map(({ name }) => name ?? "");
  const { dnsName, routing } = globalEndpoint ?? {};
  return {
    narrow: [dnsName ?? "", routing ?? "", `${up}/${endpoints.length}`, listText(answered, wide) || "none"],
    wide: listText(
      endpoints.map(({ name, health }) => `${name ?? ""}:${health ?? ""}`),
      true,
    ),
  };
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
