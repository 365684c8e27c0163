/**
 * State of the running site for the live view and the demo, read from every replica through the public API. A replica
 * that does not answer is shown as silent, without its last known state.
 */
import type { Env, Timer } from "../lib/runtime/env.js";
import type { DataPathCounters } from "./data-path.js";
import { scrapeDataPaths, type MetricsPage } from "./launcher/scrape.js";
import type { ManagerApi, MuxView, OwnedPorts, ReplicaView, VipView } from "./control/manager-api.js";

export interface SiteStatus {
  /** State of each replica in order; null: no answer. */
  readonly replicas: readonly (ReplicaView | null)[];
  readonly vips: readonly VipView[];
  readonly snat: readonly OwnedPorts[];
  /** Counters of each MUX and Host Agent that answers. */
  readonly dataPaths: ReadonlyMap<string, DataPathCounters>;
}

/** Deadline in ms of one status request: well above the usual time on a busy machine, and below two redraws. */
const STATUS_DEADLINE_MS = 800;
/** Deadline in ms of a status request by `ask`, whose callers need an answer even if it is late. */
const ASK_DEADLINE_MS = 20_000;

export class SiteWatch {
  status: SiteStatus;
  /** Called when another replica leads, or the same one in a newer term. */
  onLeader: (leader: ReplicaView) => void = () => undefined;
  readonly #env: Env;
  readonly #api: ManagerApi;
  readonly #pages: readonly MetricsPage[];
  #timer: Timer | null = null;
  #rounds = 0;
  #leaderTerm = 0;
  #stopped = false;

  constructor(env: Env, api: ManagerApi, pages: readonly MetricsPage[]) {
    this.#env = env;
    this.#api = api;
    this.#pages = pages;
    this.status = { replicas: api.endpoints.map(() => null), vips: [], snat: [], dataPaths: new Map() };
  }

  /**
   * Starts asking, with a pause of `intervalMs` after each answer. VIPs, ports and data paths are read in every fourth
   * round.
   */
  start(intervalMs: number): void {
    void this.refresh(this.#rounds++ % 4 === 0).then(() => {
      if (!this.#stopped) this.#timer = this.#env.clock.setTimer(intervalMs, () => this.start(intervalMs));
    });
  }

  stop(): void {
    this.#stopped = true;
    this.#timer?.cancel();
  }

  /** Asks the replicas now, and waits also for slow ones. */
  ask(): Promise<SiteStatus> {
    return this.refresh(false, ASK_DEADLINE_MS);
  }

  async refresh(withObjects: boolean, deadlineMs = STATUS_DEADLINE_MS): Promise<SiteStatus> {
    const replicas = await Promise.all(
      this.#api.endpoints.map((_, endpoint) => this.#api.status(endpoint, deadlineMs).catch(() => null)),
    );
    let { vips, snat, dataPaths } = this.status;
    if (withObjects) dataPaths = await scrapeDataPaths(this.#pages);
    if (withObjects && replicas.some((replica) => replica !== null)) {
      [vips, snat] = await Promise.all([
        this.#api.vips().catch(() => vips),
        this.#api.snatList({ endpoint: null, stale: true }).then(
          (listing) => listing.blocks,
          () => snat,
        ),
      ]);
    }
    this.status = { replicas, vips, snat, dataPaths };
    const leader = leaderOf(this.status);
    if (leader !== null && leader.term > this.#leaderTerm) {
      this.#leaderTerm = leader.term;
      this.onLeader(leader);
    }
    return this.status;
  }
}

/** Returns the replica that leads in the newest term. A deposed leader may still report an older one. */
export function leaderOf(status: SiteStatus): ReplicaView | null {
  let leader: ReplicaView | null = null;
  for (const replica of status.replicas) {
    if (replica?.role === "leader" && (leader === null || replica.term > leader.term)) leader = replica;
  }
  return leader;
}

/** Returns the MUXes as the leader sees them, with the newest counters of any replica. */
export function muxesOf(status: SiteStatus): readonly MuxView[] {
  const source = leaderOf(status) ?? status.replicas.find((replica) => replica !== null);
  return (source?.muxes ?? []).map((mux) => {
    let newest = mux;
    for (const replica of status.replicas) {
      for (const other of replica?.muxes ?? []) {
        if (other.name === mux.name && other.packets > newest.packets) newest = other;
      }
    }
    return { ...newest, state: mux.state, index: Math.max(mux.index, newest.index) };
  });
}

/** Returns the hosts with an open stream to any replica. */
export function connectedHosts(status: SiteStatus): ReadonlySet<string> {
  const hosts = status.replicas.flatMap((replica) => replica?.hosts ?? []);
  return new Set(hosts.filter((host) => host.connectedHere).map((host) => host.name));
}

export interface DipPorts {
  readonly dip: string;
  readonly host: string;
  readonly vip: string;
  readonly tcpPorts: number;
  readonly udpPorts: number;
}

/** Returns the number of ports that each DIP owns per VIP, ordered by DIP. */
export function portsByDip(snat: readonly OwnedPorts[]): readonly DipPorts[] {
  const rows = new Map<string, { dip: string; host: string; vip: string; tcpPorts: number; udpPorts: number }>();
  for (const block of snat) {
    if (block.state !== "owned") continue;
    const key = `${block.dip} ${block.vip}`;
    const row = rows.getOrInsert(key, { dip: block.dip, host: block.host, vip: block.vip, tcpPorts: 0, udpPorts: 0 });
    if (block.protocol === "tcp") row.tcpPorts += block.count * 8;
    else row.udpPorts += block.count * 8;
  }
  return [...rows.values()].sort((a, b) => (a.dip === b.dip ? (a.vip < b.vip ? -1 : 1) : a.dip < b.dip ? -1 : 1));
}
