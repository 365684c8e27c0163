/**
 * Data for the console's overview, compact enough for 2,000 VIPs and 500 hosts. The Managers are queried only while a
 * page is open, and all pages share the cached responses. When a replica dies, the others answer.
 */
import { type Client, noAnswer } from "../../lib/client/client.js";
import { operator, snat } from "../../lib/client/methods.js";
import { pick } from "../../lib/core/present.js";
import { ananta } from "../../proto/gen/wire.js";
import { readObjects } from "../objects/read-objects.js";
import type { HostRow, MuxRow } from "../status/cluster-rows.js";
import { clusterView } from "../status/cluster-view.js";
import { protocolText, serviceProblem } from "../objects/object-columns.js";
import { type MemberShare, memberShares } from "./member-shares.js";
import { Rates } from "./rates.js";
import { metadataOf, vipSpecOf } from "../../lib/client/message-parts.js";
import { holdersOf, holderText } from "../status/address-holders.js";

/** Maximum age in ms of each cached response. */
const AGE = { cluster: 400, vips: 3_000, snat: 15_000, events: 1_500 };
/** Time limit in ms for one replica. A new leader must be visible within 2 s. */
const REPLICA_MS = 900;
const EVENTS = 100;

export interface RouterLink {
  readonly address: string;
  /** The MUX has a BGP session with the router. */
  readonly isUp: boolean;
}

export interface ClusterFacts {
  readonly atMs: number;
  readonly health: string;
  readonly problems: readonly string[];
  /** The MUXes that answer ARP for addresses. */
  readonly holders: readonly { readonly address: string; readonly text: string }[];
  readonly replicas: readonly {
    readonly id: number | null;
    readonly address: string;
    readonly state: string;
    readonly applied: number | null;
  }[];
  readonly muxes: readonly {
    readonly name: string;
    readonly state: string;
    /** Packets per second. Null: not yet known. */
    readonly packets: number | null;
    /** Used CPU time: 1 is one processor. */
    readonly cpu: number | null;
    readonly flows: number;
    readonly drops: number;
    /** The MUX's BGP routers; empty: another program announces its VIPs. */
    readonly routers: readonly RouterLink[];
    /** Clients with the most packets, and their percentage of this MUX's packets. */
    readonly clients: readonly { readonly client: string; readonly vip: string; readonly percent: number }[];
  }[];
  readonly hosts: readonly {
    readonly name: string;
    readonly state: string;
    /** Packets per second of all its backends. */
    readonly packets: number | null;
    readonly cpu: number | null;
    readonly machines: readonly {
      /** The backend's tenant, needed because backends of two tenants may have the same address. */
      readonly tenant: string;
      readonly address: string;
      readonly packets: number | null;
    }[];
  }[];
}

export interface VipFacts {
  readonly name: string;
  readonly tenant: string;
  readonly address: string;
  readonly rules: readonly { readonly name: string; readonly protocol: string; readonly port: number }[];
  /** "serving", or the reason why the VIP does not serve. */
  readonly state: string;
  /** Members of its pools. */
  readonly members: readonly MemberShare[];
}

/** SNAT ports of one VIP, for TCP and UDP together. */
export interface SnatFacts {
  readonly vip: string;
  /** Ports with an open flow. Null: the hosts have not reported it. */
  readonly inUse: number | null;
  readonly owned: number;
  /** Ports that backends may get. */
  readonly stock: number;
  /** Seconds until the ports run out at the present rate. 0: they have. Null: they will not. */
  readonly exhaustedInSeconds: number | null;
}

export class SiteFacts {
  readonly cluster: () => Promise<ClusterFacts>;
  readonly vips: () => Promise<readonly VipFacts[]>;
  readonly snat: () => Promise<readonly SnatFacts[]>;
  readonly events: () => Promise<readonly ananta.v1.Change[]>;
  readonly #client: Client;
  readonly #rates: Rates;

  constructor(client: Client) {
    this.#client = client;
    const { clock } = client;
    this.#rates = new Rates(() => clock.nowMs());
    const cached = <T>(ageMs: number, load: () => Promise<T>) => cachedFor(clock, ageMs, load);
    this.cluster = cached(AGE.cluster, () => this.#readCluster());
    this.vips = cached(AGE.vips, () => this.#readVips());
    this.snat = cached(AGE.snat, () => this.#readSnat());
    this.events = cached(AGE.events, async () => {
      const { response } = await client.read(operator.history, { stale: true, limit: EVENTS });
      return response.changes;
    });
  }

  async #readCluster(): Promise<ClusterFacts> {
    const surveys = await this.#client.survey({ digest: false, traffic: true, deadlineMs: REPLICA_MS });
    if (surveys.every(({ answer }) => answer === null)) throw noAnswer(surveys);
    const atMs = this.#client.clock.wallMs();
    const view = clusterView(surveys, atMs);
    return {
      atMs,
      health: view.health,
      problems: view.problems,
      holders: holdersOf(view).map((holder) => ({ address: holder.address, text: holderText(holder) })),
      replicas: view.replicas.map(({ nodeId, address, state, answer }) => ({
        id: nodeId,
        address,
        state,
        applied: answer?.appliedIndex ?? null,
      })),
      muxes: view.muxes.map((row) => this.#muxFacts(row)),
      hosts: view.hosts.map((row) => this.#hostFacts(row)),
    };
  }

  #muxFacts({ mux }: MuxRow): ClusterFacts["muxes"][number] {
    const name = mux.name;
    const { readAtMs, packets, cpuMs, flows, drops, routers, busiestClients } =
      mux.counters ?? new ananta.v1.MuxCounters();
    return {
      name,
      state: mux.drain ? "drained" : mux.state,
      packets: this.#rates.of(`mux ${name}`, readAtMs, packets),
      cpu: this.#cpu(`mux ${name}`, readAtMs, cpuMs),
      flows,
      drops: Object.values(drops).reduce((sum, count) => sum + count, 0),
      routers: routers.map(({ address, isUp }) => ({ address, isUp })),
      clients: busiestClients.map((one) => pick(one, "client", "vip", "percent")),
    };
  }

  #hostFacts(row: HostRow): ClusterFacts["hosts"][number] {
    const { name, dips, dipTenants, counters } = row.host;
    const backends = dips.map((address, at) => ({
      tenant: dipTenants[at] ?? "",
      address,
      packets: this.#rates.of(
        `machine ${name} ${dipTenants[at] ?? ""} ${address}`,
        counters?.readAtMs ?? 0,
        counters?.packets?.[at] ?? 0,
      ),
    }));
    const known = backends.flatMap(({ packets }) => packets ?? []);
    return {
      name,
      state: hostState(row),
      packets: known.length === 0 ? null : known.reduce((sum, rate) => sum + rate, 0),
      cpu: this.#cpu(`host ${name}`, counters?.readAtMs, counters?.cpuMs),
      machines: backends,
    };
  }

  #cpu(name: string, readAtMs: number | null | undefined, cpuMs: number | null | undefined): number | null {
    const rate = this.#rates.of(`cpu of ${name}`, readAtMs ?? 0, cpuMs ?? 0);
    return rate === null ? null : rate / 1_000;
  }

  async #readVips(): Promise<readonly VipFacts[]> {
    const list = (kind: string) => readObjects(this.#client, { kind, tenant: "", stale: true });
    const [vips, pools] = await Promise.all([list("Vip"), list("BackendPool")]);
    const poolAt = new Map(pools.map((pool) => [`${metadataOf(pool).tenant}/${metadataOf(pool).name}`, pool]));
    return vips.map((vip) => vipFacts(vip, poolAt));
  }

  async #readSnat(): Promise<readonly SnatFacts[]> {
    const [{ response }, { pages }] = await Promise.all([
      this.#client.read(snat.forecast, { stale: true }),
      this.#client.readPages(snat.usage, { stale: true }),
    ]);
    const inUse = new Map<string, number>();
    for (const { vip, inUse: ports } of pages.flatMap(({ shares }) => shares))
      if (typeof ports === "number") inUse.set(vip, (inUse.get(vip) ?? 0) + ports);
    const found = new Map<string, SnatFacts>();
    for (const { vip, owned, stock, exhaustedInSeconds } of response.forecasts) {
      const address = vip;
      const other = found.get(address);
      const ends = [other?.exhaustedInSeconds, exhaustedInSeconds].filter((end) => typeof end === "number");
      found.set(address, {
        vip: address,
        inUse: inUse.get(address) ?? null,
        owned: (other?.owned ?? 0) + owned,
        stock: (other?.stock ?? 0) + stock,
        exhaustedInSeconds: ends.length === 0 ? null : Math.min(...ends),
      });
    }
    return [...found.values()];
  }
}

function hostState({ host, connectedTo }: HostRow): string {
  if (host.fenced) return "fenced";
  if (host.silent) return "silent";
  if (host.drain) return "drained";
  return connectedTo.length > 0 ? "up" : "disconnected";
}

function vipFacts(object: ananta.v1.Object, poolAt: ReadonlyMap<string, ananta.v1.Object>): VipFacts {
  const metadata = metadataOf(object);
  const { tenant } = metadata;
  const { address, rules } = vipSpecOf(object);
  const names = [...new Set(rules.map(({ pool }) => pool))];
  return {
    name: metadata.name,
    tenant,
    address,
    rules: rules.map(({ name, protocol, port }) => ({ name, protocol: protocolText(protocol), port })),
    state: serviceProblem(object) ?? "serving",
    members: names.flatMap((name) => {
      const pool = poolAt.get(`${tenant}/${name}`);
      return pool === undefined ? [] : memberShares(pool);
    }),
  };
}

/** Returns a function that calls `load` at most once per `ageMs`. Concurrent callers share the result. */
function cachedFor<T>(clock: Client["clock"], ageMs: number, load: () => Promise<T>): () => Promise<T> {
  let last: { readonly atMs: number; readonly value: Promise<T> } | null = null;
  return () => {
    if (last !== null && clock.nowMs() - last.atMs < ageMs) return last.value;
    const value = load();
    last = { atMs: clock.nowMs(), value };
    return value;
  };
}
