/**
 * Selects the endpoints whose new flows the kernel translates from the first packet on. For these, the pipeline decides
 * about a client by the security groups alone, and the machine's port belongs to one endpoint. All others stay with the
 * pipeline.
 */
import { given } from "../../../lib/core/present.js";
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
  readonly dipPort: number;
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
  /** Port of the machine that each endpoint leads to, by its key. Removed endpoints stay here for a while. */
  #ports = new Map<string, MachinePort>();

  select(tables: HostTables, fabricMtuBytes: number, nowMs: number): readonly KernelEndpoint[] {
    const found: KernelEndpoint[] = [];
    const before = [...this.#ports].filter(([, { goneMs = nowMs, lastingMs }]) => nowMs - goneMs < lastingMs);
    const lastPorts = new Map(before);
    const guards = new GuardCompiler(tables.security);
    const choices = new KernelChoices(tables);
    this.#ports = new Map();
    this.dueMs = Infinity;
    const items = [...tables.items()].filter((item) => item.kind === "endpoint");
    // A long range must not take the room of single ports.
    for (const item of items.sort((a, b) => (a.rangeStart ?? 0) - (b.rangeStart ?? 0))) {
      const key = hostItemKey(item);
      const last = lastPorts.get(key);
      const port = portAfter(last, item, nowMs);
      this.#ports.set(key, port);
      if (found.length === KERNEL_ENDPOINTS_MAX) continue;
      const endpoint = isPlain(item) ? endpointOf(tables, item, guards, choices, fabricMtuBytes) : null;
      if (endpoint === null) continue;
      if (nowMs >= port.settledMs) found.push(endpoint);
      else this.dueMs = Math.min(this.dueMs, port.settledMs);
    }
    for (const [key, last] of before)
      if (!this.#ports.has(key)) this.#ports.set(key, { ...last, goneMs: last.goneMs ?? nowMs });
    return found;
  }
}

function portAfter(last: MachinePort | undefined, item: HostEndpointItem, nowMs: number): MachinePort {
  const { protocol, dipPort, idleSeconds = 0 } = item;
  const lastingMs = Math.max(SETTLED_MS, protocol === PROTOCOL_TCP ? 0 : idleSeconds * 1_000);
  if (last === undefined) return { dipPort, lastingMs, settledMs: -Infinity };
  const settledMs = last.dipPort === dipPort ? last.settledMs : Math.max(last.settledMs, nowMs + last.lastingMs);
  return { dipPort, lastingMs, settledMs };
}

/** True for one port that takes new flows from all networks, and translates their address. */
const isPlain = ({ port, dipPort, floating, ended, regionOnly }: HostEndpointItem): boolean =>
  port !== 0 && dipPort !== 0 && floating === undefined && ended === undefined && regionOnly === undefined;

function endpointOf(
  tables: HostTables,
  item: HostEndpointItem,
  guards: GuardCompiler,
  choices: KernelChoices,
  fabricMtuBytes: number,
): KernelEndpoint | null {
  const { endpoints, addresses } = tables;
  const { dipId, vipId, protocol, dipPort, port, groups = [] } = item;
  const slot = tables.findDip(dipId);
  if (slot === NOT_FOUND) return null;
  const vip = addresses.find(item.vip);
  const dip = tables.address[slot]!; // a slot in use
  const only = endpoints.findOnlyByDipPort(dipId, protocol, dipPort);
  const isIpv6 = isIpv6Number(vip);
  if (isIpv6 !== isIpv6Number(dip) || only !== endpoints.find(vip, protocol, port, dipId)) return null;
  // The kernel checks the lease only for known flows.
  if (endpoints.isClosed(only) || (item.poolId !== undefined && tables.gates.isFenced(item.poolId, dipId))) return null;
  const choice = choices.of(item, slot);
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
    ...given({ rangeStart: item.rangeStart }),
    dip: addresses.wordsOf(dip),
    dipPort,
    mssBytes: tunnelMss(fabricMtuBytes, tables.hasIpv6Locator(slot), isIpv6 ? 6 : 4),
  };
}
