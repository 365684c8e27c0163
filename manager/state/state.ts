/** The whole replicated state, with one part per concept. `apply/` changes it; `snapshot` writes and reads it. */
import type { HostId, LogIndex, NodeId, PoolId } from "../../lib/core/brands.js";
import { type Feature, FEATURE_LEVEL_FIRST, LEVEL_OF } from "../../lib/core/feature-level.js";
import { ActiveTable } from "./active-table.js";
import { TakenAddresses } from "./addresses/taken-addresses.js";
import { BeforeImages } from "./snapshot/before-images.js";
import { ClusterEpoch } from "./cluster-epoch.js";
import { ClusterTime } from "./cluster-time.js";
import { DipTable } from "./dip-table.js";
import { DrainTable } from "./drain-table.js";
import { Generations } from "./generations.js";
import { LastGenerations } from "./last-generations.js";
import { HealthTable } from "./health-table.js";
import { HostTable } from "./host-table.js";
import { MuxPool } from "./mux-pool.js";
import { OutboundIndex } from "./snat/outbound-index.js";
import { EndpointHealthTable } from "./regions/endpoint-health.js";
import { Placements } from "./views/placements.js";
import { Projection } from "./views/projection.js";
import { TableHistory } from "./table-history.js";
import { ServerTable } from "./servers/server-table.js";
import { Sessions } from "./sessions.js";
import { SnatAllocator } from "./snat/allocator.js";
import { VipMap } from "./vip-map.js";
import { Withdrawals } from "./withdrawals.js";
import { OverloadBackoffs } from "./overload-backoff.js";

export interface Site {
  readonly clusterId: string;
  readonly clusterEpoch: number;
  readonly hashKey: string;
  /** Secret key that only Managers and MUXes know. */
  readonly muxKey: string;
}

export interface Replica {
  readonly nodeId: NodeId;
  readonly incarnation: number;
  readonly bootId: string;
}

/** Declaration by an operator that a host is dead. It ends when a new process of the host registers. */
export interface Fence {
  readonly index: LogIndex;
  readonly reason: string;
}

export interface State {
  /** Index of the last applied entry; 0: none. */
  appliedIndex: LogIndex;
  /**
   * Old versions of parts that change in place (DIPs, sessions, port spaces), for readers that need longer than one
   * entry.
   */
  readonly images: BeforeImages;
  site: Site | null;
  /** Feature level of the log and snapshots (lib/core/feature-level.ts). */
  featureLevel: number;
  has(feature: Feature): boolean;
  readonly time: ClusterTime;
  readonly epoch: ClusterEpoch;
  readonly fences: Map<HostId, Fence>;
  readonly replicas: Map<NodeId, Replica>;
  readonly servers: ServerTable;
  readonly sessions: Sessions;
  readonly objects: VipMap;
  readonly generations: Generations;
  readonly lastGenerations: LastGenerations;
  readonly addresses: TakenAddresses;
  readonly dips: DipTable;
  /** Pools with agentless members in either version. */
  readonly agentlessPools: Set<PoolId>;
  readonly hosts: HostTable;
  readonly health: HealthTable;
  readonly actives: ActiveTable;
  readonly withdrawals: Withdrawals;
  readonly backoffs: OverloadBackoffs;
  /** Health of regional endpoints. */
  readonly regions: EndpointHealthTable;
  /** Drains of pools with a drain timeout. */
  readonly drains: DrainTable;
  /** Members that received the new flows of each pool, now and earlier. */
  readonly tables: TableHistory;
  readonly muxes: MuxPool;
  /** MUXes and interfaces that announce each VIP. Derived, and never written to a snapshot. */
  readonly placements: Placements;
  readonly snat: SnatAllocator;
  readonly outbound: OutboundIndex;
  /** Views of MUXes and hosts. They are derived from the rest and never written to a snapshot. */
  readonly projection: Projection;
}

export function createState(): State {
  const images = new BeforeImages();
  const objects = new VipMap();
  const dips = new DipTable(images);
  const outbound = new OutboundIndex(objects, dips);
  const muxes = new MuxPool();
  const parts = {
    objects,
    dips,
    hosts: new HostTable(),
    health: new HealthTable(),
    actives: new ActiveTable(),
    withdrawals: new Withdrawals(),
    backoffs: new OverloadBackoffs(),
    drains: new DrainTable(),
    tables: new TableHistory(),
    muxes,
    placements: new Placements({ objects, muxes }),
    snat: new SnatAllocator(
      {
        excludedRanges: (vip, protocol) => objects.ruleRanges(vip, protocol),
        lendingOf: (vip) => outbound.lendingOf(vip),
        tenantOf: (dip) => dips.must(dip).tenant,
        weightOf: (tenant) => objects.tenantSpec(tenant).weight,
      },
      images,
    ),
  };
  const state: State = {
    appliedIndex: 0 as LogIndex,
    images,
    site: null,
    featureLevel: FEATURE_LEVEL_FIRST,
    has: (feature) => state.featureLevel >= LEVEL_OF[feature],
    time: new ClusterTime(),
    epoch: new ClusterEpoch(),
    fences: new Map(),
    agentlessPools: new Set(),
    replicas: new Map(),
    generations: new Generations(),
    lastGenerations: new LastGenerations(),
    servers: new ServerTable(),
    regions: new EndpointHealthTable(),
    sessions: new Sessions(images),
    addresses: new TakenAddresses(),
    ...parts,
    outbound,
    projection: new Projection({
      ...parts,
      get featureLevel() {
        return state.featureLevel;
      },
    }),
  };
  return state;
}
