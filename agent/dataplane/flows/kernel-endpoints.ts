/**
 * Selects the endpoints whose new flows the kernel translates from the first packet on. For these, the pipeline decides
 * about a client by the security groups alone, and the machine's port belongs to one endpoint. All others stay with the
 * pipeline.
 */
import { isRange, lastPortOf } from "../../../lib/core/rule-ports.js";
import { type HostEndpointItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { KERNEL_ENDPOINTS_MAX, type KernelEndpoint } from "../../../lib/dataplane/known-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { termsOf } from "../dispatch/services.js";
import { isIpv6Number } from "../tables/addresses.js";
import { GuardCompiler } from "../tables/guard-compiler.js";
import type { HostTables } from "../tables/tables.js";
import { tunnelMss } from "../tunnel-mss.js";
import { KernelChoices, machineNumber } from "./kernel-choices.js";

/**
 * Time in ms for which an endpoint stays with the pipeline after it has got another port of its machine, also if it was
 * away in between. Connections to the former port then have ended, or are known flows. Unanswered
 * datagrams are never known flows, so UDP waits for its idle time if that is longer.
 */
const SETTLED_MS = 300_000;

interface MachinePort {
  readonly item: HostEndpointItem;
  /** Time in ms for which flows to this port may outlast it without being known flows. */
  readonly lastingMs: number;
  /** Time in ms from which no such flows to a former port remain. */
  readonly settledMs: number;
  /** Time in ms at which the endpoint was removed. */
  readonly goneMs?: number;
}

export class KernelEndpoints {
  /** Time in ms at which `select` will return more endpoints. */
  dueMs = Infinity;
  /** True if its last result has all endpoints that take new flows, and none of them needs the pipeline. */
  hasAll = false;
  /** Port of the machine that each endpoint leads to, by `keyOf`. Removed endpoints stay here for a while. */
  #ports = new Map<string, MachinePort>();

  /** Ranges come first, so that they keep their places while other endpoints come and go. */
  select(tables: HostTables, fabricMtuBytes: number, nowMs: number): readonly KernelEndpoint[] {
    const items = [...tables.items()].filter((item) => item.kind === "endpoint");
    const selected = this.#select(tables, items, fabricMtuBytes, nowMs);
    const wanted = items.reduce((sum, item) => sum + (item.ended ? 0 : lastPortOf(item) - item.port + 1), 0);
    this.hasAll =
      wanted === selected.reduce((sum, { isLimited, range }) => sum + (isLimited ? 0 : (range?.portCount ?? 1)), 0);
    return selected;
  }

  #select(
    tables: HostTables,
    items: readonly HostEndpointItem[],
    fabricMtuBytes: number,
    nowMs: number,
  ): readonly KernelEndpoint[] {
    const guards = new GuardCompiler(tables.security);
    const choices = new KernelChoices(tables);
    const settled = this.#settled(items, nowMs).filter(isPlain);
    const single: KernelEndpoint[] = [];
    for (const item of settled) {
      if (isRange(item) || single.length === KERNEL_ENDPOINTS_MAX) continue;
      const endpoint = endpointOf(tables, item, guards, choices, fabricMtuBytes);
      if (endpoint !== null) single.push(endpoint);
    }
    const ranges = settled.filter((item) => isRange(item) && tables.findDip(item.dipId) !== NOT_FOUND);
    if (ranges.length === 0) return single;
    // All ranges are cut alike, because the members of a pool share their choices.
    const groups = ranges.flatMap((item) => [item.groups ?? [], tables.groupsOf(tables.findDip(item.dipId))]);
    const edges = [...new Set([...items.flatMap(edgesOf), ...groups.flatMap((named) => guards.edgesOf(named))])];
    const parts: KernelEndpoint[] = [];
    let room = KERNEL_ENDPOINTS_MAX - single.length; // a long range must not take that of single ports
    for (const item of ranges) {
      for (const [port, count] of room > 0 ? partsOf(item, edges) : []) {
        const endpoint = endpointOf(tables, item, guards, choices, fabricMtuBytes, port);
        if (endpoint === null || room === 0) continue;
        const portCount = Math.min(count, room);
        room -= portCount;
        parts.push({ ...endpoint, range: { portCount, start: item.port } });
      }
    }
    return [...parts, ...single];
  }

  /** Notes the ports of the machines, and returns the endpoints that have had theirs for long enough. */
  #settled(items: readonly HostEndpointItem[], nowMs: number): readonly HostEndpointItem[] {
    const before = new Map([...this.#ports].filter(([, { goneMs = nowMs, lastingMs }]) => nowMs - goneMs < lastingMs));
    const all = [...before.values()];
    const ranges = all.filter(({ item }) => isRange(item));
    this.#ports = new Map();
    this.dueMs = Infinity;
    const settled = items.filter((item) => {
      const key = keyOf(item);
      const same = before.get(key);
      const isNew = same === undefined || same.goneMs !== undefined;
      const others = isNew ? (isRange(item) ? all : ranges).filter((last) => overlaps(last.item, item)) : [];
      const port = portAfter(same === undefined ? others : [same, ...others], item, nowMs);
      this.#ports.set(key, port);
      if (nowMs < port.settledMs) this.dueMs = Math.min(this.dueMs, port.settledMs);
      return nowMs >= port.settledMs;
    });
    for (const [key, last] of before)
      if (!this.#ports.has(key)) this.#ports.set(key, { ...last, goneMs: last.goneMs ?? nowMs });
    return settled;
  }
}

const keyOf = (item: HostEndpointItem): string => `${hostItemKey(item)}-${lastPortOf(item)}`;

const overlaps = (a: HostEndpointItem, b: HostEndpointItem): boolean =>
  a.vipId === b.vipId &&
  a.dipId === b.dipId &&
  a.protocol === b.protocol &&
  a.port <= lastPortOf(b) &&
  b.port <= lastPortOf(a);

/** `former`: the endpoints that have had some of its ports. */
function portAfter(former: readonly MachinePort[], item: HostEndpointItem, nowMs: number): MachinePort {
  const { protocol, port, dipPort, idleSeconds = 0 } = item;
  const lastingMs = Math.max(SETTLED_MS, protocol === PROTOCOL_TCP ? 0 : idleSeconds * 1_000);
  let settledMs = -Infinity;
  for (const last of former) {
    const leadsElsewhere = last.item.dipPort - last.item.port !== dipPort - port;
    settledMs = Math.max(settledMs, last.settledMs, leadsElsewhere ? nowMs + last.lastingMs : -Infinity);
  }
  return { item, lastingMs, settledMs };
}

/** Ports at which an endpoint begins or ceases to make a difference for a range. */
const edgesOf = (item: HostEndpointItem): readonly number[] => [
  item.port,
  item.port + 1,
  lastPortOf(item) + 1,
  item.dipPort,
  item.dipPort + 1,
];

/** Cuts a range at these ports, so that what holds for the first port of a part holds for all. */
function partsOf(
  item: HostEndpointItem,
  edges: readonly number[],
): readonly (readonly [port: number, count: number])[] {
  const firsts = edges.filter((edge) => edge >= item.port && edge <= lastPortOf(item)).sort((a, b) => a - b);
  return firsts.map((port, at) => [port, (firsts[at + 1] ?? lastPortOf(item) + 1) - port]);
}

/** True for ports that take new flows from all networks, and translate their address. */
const isPlain = ({ port, dipPort, floating, ended, regionOnly }: HostEndpointItem): boolean =>
  port !== 0 && dipPort !== 0 && floating === undefined && ended === undefined && regionOnly === undefined;

function endpointOf(
  tables: HostTables,
  item: HostEndpointItem,
  guards: GuardCompiler,
  choices: KernelChoices,
  fabricMtuBytes: number,
  port = item.port,
): KernelEndpoint | null {
  const { endpoints, addresses } = tables;
  const { dipId, vipId, protocol, groups = [] } = item;
  const dipPort = item.dipPort + port - item.port;
  const slot = tables.findDip(dipId);
  if (slot === NOT_FOUND) return null;
  const vip = addresses.find(item.vip);
  const dip = tables.address[slot]!; // a slot in use
  const only = endpoints.findOnlyByDipPort(dipId, protocol, dipPort);
  const isIpv6 = isIpv6Number(vip);
  if (isIpv6 !== isIpv6Number(dip) || only !== endpoints.find(vip, protocol, item.port, dipId)) return null;
  // The kernel checks the lease only for known flows.
  if (endpoints.isClosed(only) || (item.poolId !== undefined && tables.gates.isFenced(item.poolId, dipId))) return null;
  const choice = choices.of({ ...item, port }, slot);
  if (choice === "unknown") return null;
  // as in `refusalOf`
  const vipGuard = guards.compile(groups, { isIpv6, protocol, port, through: [] });
  const machineGuard = guards.compile(tables.groupsOf(slot), { isIpv6, protocol, port: dipPort, through: groups });
  if (vipGuard === null || machineGuard === null) return null;
  const { redispatches = false, maxConnections = Infinity } = termsOf(tables, item) ?? {};
  return {
    redispatches,
    isLimited: maxConnections !== Infinity,
    dipId,
    vipId,
    protocol,
    vipGuard,
    machineGuard,
    choice: choice === "alone" ? null : choice,
    machine: machineNumber(slot),
    locator: addresses.wordsOf(tables.locator(slot)),
    vip: addresses.wordsOf(vip),
    vipPort: port,
    dip: addresses.wordsOf(dip),
    dipPort,
    mssBytes: tunnelMss(fabricMtuBytes, tables.hasIpv6Locator(slot), isIpv6 ? 6 : 4),
  };
}
