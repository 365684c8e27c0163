/**
 * Selects the endpoints whose new TCP connections the kernel translates from the SYN on. For these, the pipeline
 * decides the same about every client, and the machine's port belongs to one endpoint. All others stay with the
 * pipeline.
 */
import { type HostEndpointItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { KERNEL_ENDPOINTS_MAX, type KernelEndpoint } from "../../../lib/dataplane/known-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { isIpv6Number } from "../tables/addresses.js";
import type { HostTables } from "../tables/tables.js";
import { tunnelMss } from "../tunnel-mss.js";

/**
 * Time in ms for which an endpoint stays with the pipeline after it has got another port of its machine, also if it was
 * away in between. Connections to the former port then have ended, or are known flows.
 */
const SETTLED_MS = 300_000;

interface MachinePort {
  readonly dipPort: number;
  /** Time in ms of its last change. */
  readonly sinceMs: number;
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
    const before = [...this.#ports].filter(([, { goneMs = nowMs }]) => nowMs - goneMs < SETTLED_MS);
    const lastPorts = new Map(before);
    this.#ports = new Map();
    this.dueMs = Infinity;
    for (const item of tables.items()) {
      if (item.kind !== "endpoint" || item.protocol !== PROTOCOL_TCP) continue;
      const key = hostItemKey(item);
      const last = lastPorts.get(key);
      const { dipPort } = item;
      const sinceMs = last === undefined ? -Infinity : last.dipPort === dipPort ? last.sinceMs : nowMs;
      this.#ports.set(key, { dipPort, sinceMs });
      if (found.length === KERNEL_ENDPOINTS_MAX) continue;
      const endpoint = isPlain(item) ? endpointOf(tables, item, fabricMtuBytes) : null;
      if (endpoint === null) continue;
      if (nowMs - sinceMs >= SETTLED_MS) found.push(endpoint);
      else this.dueMs = Math.min(this.dueMs, sinceMs + SETTLED_MS);
    }
    for (const [key, last] of before)
      if (!this.#ports.has(key)) this.#ports.set(key, { ...last, goneMs: last.goneMs ?? nowMs });
    return found;
  }
}

/** True for one TCP port that is open to all clients. */
const isPlain = ({ protocol, port, dipPort, floating, ended, regionOnly, groups = [] }: HostEndpointItem): boolean =>
  protocol === PROTOCOL_TCP &&
  port !== 0 &&
  dipPort !== 0 &&
  floating === undefined &&
  ended === undefined &&
  regionOnly === undefined &&
  groups.length === 0;

function endpointOf(tables: HostTables, item: HostEndpointItem, fabricMtuBytes: number): KernelEndpoint | null {
  const { endpoints, addresses } = tables;
  const { dipId, dipPort, port } = item;
  const slot = tables.findDip(dipId);
  if (slot === NOT_FOUND || tables.groupsOf(slot).length > 0) return null;
  const vip = addresses.find(item.vip);
  const dip = tables.address[slot]!; // a slot in use
  const only = endpoints.findOnlyByDipPort(dipId, PROTOCOL_TCP, dipPort);
  if (isIpv6Number(vip) !== isIpv6Number(dip) || only !== endpoints.find(vip, PROTOCOL_TCP, port, dipId)) return null;
  return {
    dipId,
    locator: addresses.wordsOf(tables.locator(slot)),
    vip: addresses.wordsOf(vip),
    vipPort: port,
    dip: addresses.wordsOf(dip),
    dipPort,
    mssBytes: tunnelMss(fabricMtuBytes, tables.hasIpv6Locator(slot), isIpv6Number(vip) ? 6 : 4),
  };
}
