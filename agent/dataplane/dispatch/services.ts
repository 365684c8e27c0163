/** The *services* of this host: its endpoints whose rule dispatches connections, with what is known about each. */
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../../lib/dataplane/flow-hash.js";
import { type HostEndpointItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { INBOUND, type NatState } from "../flows/nat-state.js";
import type { UnknownFlows } from "../flows/unknown-flows.js";
import type { HostTables } from "../tables/tables.js";
import { PortWatch } from "./port-watch.js";

export interface ServiceTerms {
  readonly poolId: PoolId;
  /** False also in a site without a master key, whose hosts send no messages. */
  readonly redispatches: boolean;
  readonly leastConnections: boolean;
  readonly hasAffinity: boolean;
  /** Infinity: the member has no limit. */
  readonly maxConnections: number;
}

export interface Service extends ServiceTerms {
  readonly item: HostEndpointItem;
  readonly port: PortWatch;
}

export const memberName = (poolId: PoolId, dipId: DipId): string => `${poolId} ${dipId}`;

/** Returns the endpoint's dispatch settings, or null if its rule does not dispatch connections. */
export function termsOf(tables: HostTables, { vip, port, protocol, dipId }: HostEndpointItem): ServiceTerms | null {
  const { owners, addresses } = tables;
  const rule = protocol === PROTOCOL_TCP ? owners.findRule(addresses.find(vip), port, protocol) : NOT_FOUND;
  const dispatch = owners.dispatchOf(rule);
  if (dispatch === undefined) return null;
  const poolId = owners.poolId(rule);
  return {
    poolId,
    redispatches: dispatch.redispatch === true && tables.fastpathKey(tables.findDip(dipId)) !== null,
    leastConnections: dispatch.leastConnections === true,
    hasAffinity: owners.distribution(rule) !== DISTRIBUTION_FIVE_TUPLE,
    maxConnections: owners.maxConnections(poolId, dipId),
  };
}

export class Services {
  readonly #tables: HostTables;
  readonly #nat: NatState;
  readonly #unknown: UnknownFlows;
  #byEndpoint = new Map<number, Service>();
  #byDip = new Map<DipId, Service[]>();
  #version = 0;

  constructor(tables: HostTables, nat: NatState, unknown: UnknownFlows) {
    this.#unknown = unknown;
    this.#tables = tables;
    this.#nat = nat;
  }

  /** Services by the records of their endpoints. A change of the tables creates a new map. */
  get all(): ReadonlyMap<number, Service> {
    if (this.#version !== this.#tables.selectionVersion) this.#rebuild();
    return this.#byEndpoint;
  }

  ofDip(dipId: DipId): readonly Service[] {
    return this.all.size === 0 ? [] : (this.#byDip.get(dipId) ?? []);
  }

  ofEntry(entry: number): Service | undefined {
    const nat = this.#nat;
    if (this.all.size === 0 || nat.direction[entry] !== INBOUND) return undefined;
    const dipId = this.#tables.dipId(nat.dipSlot(entry));
    return this.all.get(this.#tables.endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), dipId));
  }

  #rebuild(): void {
    const tables = this.#tables;
    const nameOf = (item: HostEndpointItem): string => `${hostItemKey(item)} ${item.dipPort}`;
    const ports = new Map([...this.#byEndpoint.values()].map(({ item, port }) => [nameOf(item), port]));
    this.#version = tables.selectionVersion;
    this.#byEndpoint = new Map();
    this.#byDip = new Map();
    for (const item of tables.items()) {
      if (item.kind !== "endpoint") continue;
      const terms = termsOf(tables, item);
      if (terms === null) continue;
      const { vip, port, dipId } = item;
      const service = { ...terms, item, port: ports.get(nameOf(item)) ?? new PortWatch(this.#unknown) };
      this.#byEndpoint.set(tables.endpoints.find(tables.addresses.find(vip), PROTOCOL_TCP, port, dipId), service);
      if (this.#byDip.get(dipId)?.push(service) === undefined) this.#byDip.set(dipId, [service]);
    }
  }
}
