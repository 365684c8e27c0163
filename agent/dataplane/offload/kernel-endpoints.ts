/**
 * Selects the endpoints whose new flows the kernel translates from the first packet on (`host-endpoints.h`). All others
 * stay with the pipeline.
 */
import { lastPortOf } from "../../../lib/core/rule-ports.js";
import { hasManyPorts, type HostEndpointItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { KERNEL_ENDPOINTS_MAX, type KernelEndpoint } from "../../../lib/dataplane/offloaded-flow.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { HostTables } from "../tables/tables.js";
import { EndpointDescriber, type SourcesOf, takesFlows } from "../flows/endpoint-describer.js";

/**
 * Time in ms for which an endpoint stays with the pipeline after its backend port has changed, even if it was removed
 * in between. By then, connections to the former port have ended or are offloaded. Unanswered UDP flows are never
 * offloaded, so UDP waits for its idle time if that is longer.
 */
const SETTLED_MS = 300_000;
const PORT_MAX = 65_535;

interface BackendPort {
  readonly item: HostEndpointItem;
  /** Time in ms for which flows that are not offloaded may still use this backend port after it has changed. */
  readonly lastingMs: number;
  /** Time in ms from which all remaining flows to a former backend port are offloaded. */
  readonly settledMs: number;
  /** Time in ms at which the endpoint was removed. */
  readonly goneMs?: number;
}

export class KernelEndpoints {
  /** Time in ms at which `select` will return more endpoints. */
  dueMs = Infinity;
  /** True if the last result of `select` has every endpoint that accepts new flows. */
  hasAll = false;
  /** Port of the backend that each endpoint leads to, by `keyOf`. Removed endpoints stay here for a while. */
  #ports = new Map<string, BackendPort>();

  /** Returns the kernel's endpoints. Port ranges come first, to keep their indexes while others come and go. */
  select(
    tables: HostTables,
    fabricMtuBytes: number,
    nowMs: number,
    sourcesOf: SourcesOf = () => [],
  ): readonly KernelEndpoint[] {
    const items = [...tables.items()].filter((item) => item.kind === "endpoint");
    const describer = new EndpointDescriber(tables, fabricMtuBytes, sourcesOf);
    const open = items.filter((item) => takesFlows(tables, item));
    const settled = this.#settled(items, nowMs);
    const usable = open.filter((item) => settled.has(item));
    const single = usable.flatMap((item) => (hasManyPorts(item) ? [] : (describer.of(item, item.port) ?? [])));
    const ranges = usable.filter(hasManyPorts);
    this.hasAll = single.length + ranges.length === open.length && single.length <= KERNEL_ENDPOINTS_MAX;
    if (ranges.length === 0) return single.slice(0, KERNEL_ENDPOINTS_MAX);
    const edges = [...new Set([1, ...items.flatMap(edgesOf), ...ranges.flatMap((item) => describer.edgesOf(item))])];
    edges.sort((a, b) => a - b);
    const parts: KernelEndpoint[] = [];
    const hasRoom = (): boolean => parts.length + single.length < KERNEL_ENDPOINTS_MAX;
    for (const item of ranges) {
      for (const [port, portCount] of hasRoom() ? partsOf(item, edges) : []) {
        if (describer.isHidden(item, port)) continue;
        const endpoint = hasRoom() ? describer.of(item, port) : null;
        if (endpoint === null) this.hasAll = false;
        else parts.push({ ...endpoint, range: { portCount, start: item.port } });
      }
    }
    this.hasAll &&= hasRoom();
    return [...parts, ...single.slice(0, KERNEL_ENDPOINTS_MAX)];
  }

  /** Records each endpoint's backend port, and returns the endpoints whose port has settled (`SETTLED_MS`). */
  #settled(items: readonly HostEndpointItem[], nowMs: number): ReadonlySet<HostEndpointItem> {
    const before = new Map([...this.#ports].filter(([, { goneMs = nowMs, lastingMs }]) => nowMs - goneMs < lastingMs));
    const all = [...before.values()];
    const ranges = all.filter(({ item }) => hasManyPorts(item));
    const keys = new Set(items.map(keyOf));
    const justGone = [...before].flatMap(([key, last]) => (last.goneMs === undefined && !keys.has(key) ? last : []));
    this.#ports = new Map();
    this.dueMs = Infinity;
    const settled = items.filter((item) => {
      const key = keyOf(item);
      const same = before.get(key);
      const isNew = same === undefined || same.goneMs !== undefined;
      const candidates = hasManyPorts(item) ? (isNew ? all : justGone) : isNew ? ranges : [];
      const others = candidates.filter((last) => overlaps(last.item, item));
      const port = portAfter(same === undefined ? others : [same, ...others], item, nowMs);
      this.#ports.set(key, port);
      if (nowMs < port.settledMs) this.dueMs = Math.min(this.dueMs, port.settledMs);
      return nowMs >= port.settledMs;
    });
    for (const [key, last] of before)
      if (!this.#ports.has(key)) this.#ports.set(key, { ...last, goneMs: last.goneMs ?? nowMs });
    return new Set(settled);
  }
}

const endOf = (item: HostEndpointItem): number => (item.port === 0 ? PORT_MAX : lastPortOf(item));

const keyOf = (item: HostEndpointItem): string => `${hostItemKey(item)}-${lastPortOf(item)}`;

const overlaps = (a: HostEndpointItem, b: HostEndpointItem): boolean =>
  a.vipId === b.vipId && a.dipId === b.dipId && a.protocol === b.protocol && a.port <= endOf(b) && b.port <= endOf(a);

/** Computes when `item` settles. `former`: the earlier endpoints that had some of its VIP ports. */
function portAfter(former: readonly BackendPort[], item: HostEndpointItem, nowMs: number): BackendPort {
  const { protocol, port, dipPort, idleSeconds = 0 } = item;
  const lastingMs = Math.max(SETTLED_MS, protocol === PROTOCOL_TCP ? 0 : idleSeconds * 1_000);
  let settledMs = -Infinity;
  for (const last of former) {
    const leadsElsewhere =
      last.item.dipPort - last.item.port !== dipPort - port || last.item.floating !== item.floating;
    settledMs = Math.max(settledMs, last.settledMs, leadsElsewhere ? nowMs + last.lastingMs : -Infinity);
  }
  return { item, lastingMs, settledMs };
}

/** Ports at which an overlapping range must be split because of this endpoint. */
const edgesOf = (item: HostEndpointItem): readonly number[] => [
  item.port,
  item.port + 1,
  endOf(item) + 1,
  item.dipPort,
  item.dipPort + 1,
];

/** Cuts a range at these sorted ports, so that what holds for the first port of a part holds for all. */
function partsOf(
  item: HostEndpointItem,
  edges: readonly number[],
): readonly (readonly [port: number, count: number])[] {
  const firsts = edges.filter((edge) => edge > 0 && edge >= item.port && edge <= endOf(item));
  return firsts.map((port, at) => [port, (firsts[at + 1] ?? endOf(item) + 1) - port]);
}
