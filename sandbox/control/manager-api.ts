/** Client of the Managers for the site's launcher, demo and workloads. It converts results into a form for display. */
import { Client, type CallOptions, type ReplicaStatus } from "../../lib/client/client.js";
import { operator, snat } from "../../lib/client/methods.js";
import type { ApiObject } from "../../lib/client/object-client.js";
import { hex } from "../../lib/core/hex.js";
import { protocolName } from "../../lib/documents/wire.js";
import { ananta } from "../../proto/gen/wire.js";
import { protocolNumber } from "../../lib/objects/vip.js";
import type { Env, Method } from "../../lib/runtime/env.js";
import { metadataOf, statusOf, vipSpecOf } from "../../lib/client/message-parts.js";

export type { ApiObject };
export type TransportProtocol = "tcp" | "udp";

/** Ports [range * 8, (range + count) * 8) of a VIP. */
export interface PortBlock {
  readonly vip: string;
  readonly protocol: TransportProtocol;
  readonly range: number;
  readonly count: number;
}

export interface OwnedPorts extends PortBlock {
  readonly tenant: string;
  readonly dip: string;
  readonly host: string;
  readonly state: "owned" | "quarantined";
}

export interface SnatListing {
  readonly blocks: readonly OwnedPorts[];
  readonly index: number;
}

export interface ReplicaView {
  readonly nodeId: number;
  readonly clusterId: string;
  readonly role: string;
  readonly term: number;
  /** Node id of the leader; 0: unknown. */
  readonly leader: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly muxSafeIndex: number;
  readonly pid: number;
  readonly digest: string;
  readonly notVoting: string;
  readonly muxes: readonly MuxView[];
  readonly hosts: readonly HostView[];
}

export interface MuxView {
  readonly name: string;
  readonly state: string;
  readonly index: number;
  readonly packets: number;
  readonly flows: number;
  readonly drops: ReadonlyMap<string, number>;
}

export interface HostView {
  readonly name: string;
  readonly dips: readonly string[];
  readonly connectedHere: boolean;
  /** The leader's explanation of why the host counts as silent; empty: the host answers. */
  readonly silent: string;
}

export interface VipView {
  readonly name: string;
  readonly tenant: string;
  readonly address: string;
  readonly phase: string;
  /** Rules as text, such as "tcp 80 -> demo-pool:8080". */
  readonly rules: readonly string[];
  readonly ownedRanges: number;
  readonly freeRanges: number;
  readonly quarantinedRanges: number;
}

/** Session of one requester, which numbers its requests and has one open at a time. */
export interface Session {
  readonly id: string;
  nextSequence: number;
}

export interface CallLimits {
  /** Time in ms after which the request fails. */
  readonly deadlineMs: number;
  /** Time in ms without an answer after which the next endpoint is asked as well. */
  readonly hedgeMs: number;
}

/**
 * Pause in ms between two rounds over all endpoints. It is short compared with an election (100 to 300 ms), so a new
 * leader is found almost at once.
 */
const ROUND_PAUSE_MS = 10;
const DEFAULT_LIMITS: CallLimits = { deadlineMs: 20_000, hedgeMs: 1_000 };

export class ManagerApi {
  readonly endpoints: readonly string[];
  readonly #env: Env;
  readonly #client: Client;

  constructor(env: Env, endpoints: readonly string[]) {
    this.#env = env;
    this.endpoints = endpoints;
    this.#client = new Client({
      env,
      endpoints,
      timeoutMs: DEFAULT_LIMITS.deadlineMs,
      roundPauseMs: ROUND_PAUSE_MS,
      waitForReady: true, // replicas are started, killed and started again
    });
  }

  close(): void {
    this.#client.close();
  }

  newSession(): Session {
    return { id: hex(this.#env.entropy(16)), nextSequence: 1 };
  }

  /** Status of the cluster as one replica reports it. */
  async status(endpoint: number, deadlineMs: number): Promise<ReplicaView> {
    return replicaView(await this.one(endpoint, operator.clusterStatus, {}, deadlineMs));
  }

  async apply(
    session: Session,
    objects: readonly ApiObject[],
    limits: CallLimits = DEFAULT_LIMITS,
  ): Promise<{ readonly index: number; readonly inForce: boolean; readonly changes: readonly string[] }> {
    const { index, inForce, outcomes } = await this.#change(session, operator.apply, { objects: [...objects] }, limits);
    const changes = outcomes.map(({ kind, name, change }) => `${kind} ${name} ${change}`);
    return { index, inForce, changes };
  }

  async vips(limits: CallLimits = { deadlineMs: 2_000, hedgeMs: 500 }): Promise<readonly VipView[]> {
    const { pages } = await this.#client.readPages(operator.list, { kind: "Vip", stale: true }, callOptions(limits));
    return pages.flatMap(({ objects }) => objects.map(vipView));
  }

  /** Lists the owners of all SNAT ranges. `endpoint` null asks any replica; `stale` reads that replica's own state. */
  async snatList(options: { readonly endpoint: number | null; readonly stale: boolean }): Promise<SnatListing> {
    const { endpoint, stale } = options;
    const { pages, index } =
      endpoint === null
        ? await this.#client.readPages(snat.list, { stale }, { timeoutMs: 10_000, hedgeMs: 2_000 })
        : await this.#client.readPages(snat.list, { stale }, { timeoutMs: 5_000, only: endpoint });
    const blocks = pages.flatMap((page) =>
      page.blocks.map(({ block, tenant, dip, host, state }): OwnedPorts => {
        return {
          ...portBlock(block ?? new ananta.v1.RangeBlock()),
          tenant,
          dip,
          host,
          state: state === "quarantined" ? "quarantined" : "owned",
        };
      }),
    );
    return { index, blocks };
  }

  /** Registers the caller as a host with DIPs of its own. Returns its incarnation. */
  async registerHost(
    session: Session,
    host: { readonly name: string; readonly bootId: string; readonly dips: readonly string[] },
  ): Promise<number> {
    const request = {
      host: host.name,
      bootId: host.bootId,
      dips: host.dips.map((address) => ({ tenant: "default", address, locator: "" })),
      heldRanges: [],
    };
    return (await this.#change(session, snat.register, request, DEFAULT_LIMITS)).incarnation;
  }

  /** Requests SNAT ports. `limits.first` is the index of the Manager endpoint that is asked first. */
  async allocate(
    session: Session,
    wanted: {
      readonly host: string;
      readonly incarnation: number;
      readonly dip: string;
      readonly protocol: TransportProtocol;
      readonly ports: number;
    },
    limits: CallLimits & { readonly first: number },
  ): Promise<readonly PortBlock[]> {
    const request = { ...wanted, tenant: "default", protocol: protocolNumber(wanted.protocol) };
    return (await this.#change(session, snat.allocate, request, limits)).blocks.map(portBlock);
  }

  async release(
    session: Session,
    returned: {
      readonly host: string;
      readonly incarnation: number;
      readonly dip: string;
      readonly blocks: readonly PortBlock[];
    },
    limits: CallLimits & { readonly first: number },
  ): Promise<void> {
    const blocks = returned.blocks.map((block) => ({ ...block, protocol: protocolNumber(block.protocol) }));
    await this.#change(session, snat.release, { ...returned, tenant: "default", blocks }, limits);
  }

  /** Asks one endpoint once. */
  one<Request, Response>(
    endpoint: number,
    method: Method<Request, Response>,
    request: Request,
    deadlineMs: number,
  ): Promise<Response> {
    return this.#client.channel(this.endpoints[endpoint] ?? "").call(method, request, { deadlineMs });
  }

  /**
   * Returns the first answer of any endpoint. A change must carry an origin, because several endpoints may receive it.
   */
  async any<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    limits: CallLimits & { readonly first?: number },
  ): Promise<Response> {
    return (await this.#client.read(method, request, callOptions(limits))).response;
  }

  async #change<Request extends { origin?: unknown }, Response>(
    session: Session,
    method: Method<Request, Response>,
    request: Omit<Request, "origin">,
    limits: CallLimits & { readonly first?: number },
  ): Promise<Response> {
    const origin = { session: session.id, sequence: session.nextSequence++ };
    return (await this.#client.changeAs(origin, method, request, callOptions(limits))).response;
  }
}

const callOptions = ({ deadlineMs, ...others }: CallLimits & { readonly first?: number }): CallOptions => ({
  timeoutMs: deadlineMs,
  ...others,
});

const portBlock = (block: ananta.v1.RangeBlock): PortBlock => ({
  vip: block.vip,
  protocol: block.protocol === 17 ? "udp" : "tcp",
  range: block.range,
  count: block.count,
});

function replicaView(status: ReplicaStatus): ReplicaView {
  const { identity, role, term, leader, commitIndex, appliedIndex, muxSafeIndex, pid, digest, notVoting } = status;
  return {
    nodeId: Number(identity?.node ?? 0),
    clusterId: identity?.clusterId ?? "",
    role,
    term,
    leader,
    commitIndex,
    appliedIndex,
    muxSafeIndex,
    pid,
    digest,
    notVoting,
    muxes: status.muxes.map(({ name, state, index, counters }) => {
      const { packets, flows, drops } = counters ?? new ananta.v1.MuxCounters();
      return { name, state, index, packets, flows, drops: new Map(Object.entries(drops)) };
    }),
    hosts: status.hosts.map(({ name, dips, connectedHere, silent }) => ({ name, dips, connectedHere, silent })),
  };
}

function vipView(object: ananta.v1.Object): VipView {
  const [metadata, vip, status] = [metadataOf(object), vipSpecOf(object), statusOf(object)];
  const sum = (pick: (usage: ananta.v1.SnatUsage) => number): number =>
    status.snat.reduce((total, usage) => total + pick(usage), 0);
  return {
    name: metadata.name,
    tenant: metadata.tenant,
    address: vip.address,
    phase: status.phase,
    rules: vip.rules.map(
      (rule) => `${protocolName(rule.protocol) ?? "?"} ${rule.port} -> ${rule.pool}:${rule.backendPort}`,
    ),
    ownedRanges: sum((usage) => usage.ownedRanges),
    freeRanges: sum((usage) => usage.freeRanges),
    quarantinedRanges: sum((usage) => usage.quarantinedRanges),
  };
}
