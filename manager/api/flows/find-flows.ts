/**
 * `ananta flow why`, `list` and `diff`: finds records of open and ended flows. Hosts keep them, and answer over the
 * streams on which they follow the Managers. Nothing is written to the log.
 */
import type { DipId, HostId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { SEARCH_DEADLINE_MS } from "../../projection/agent-streams.js";
import type { ReplicaView } from "../../replica-view.js";
import type { Host } from "../../state/hosts-and-muxes.js";
import { operator } from "../methods.js";
import { gather, type Question } from "../other-replicas.js";
import type { Parts } from "../parts.js";
import { checkFlow } from "./explain-flow.js";
import { addressIn, knownDip, knownVip } from "./look-ups.js";

type Request = ananta.v1.FindFlowsRequest;
type Response = ananta.v1.FindFlowsResponse.$Properties;
type FlowRecord = ananta.v1.FlowRecord.$Properties;

const LIMIT_DEFAULT = 100;
const LIMIT_MAX = 1_000;
/** Maximum number of searches at a time, since each one asks every host. */
const SEARCHES_MAX = 8;
/** Maximum number of concurrent searches for one tenant. */
const TENANT_SEARCHES_MAX = SEARCHES_MAX / 2;
const RETRY_AFTER_MS = 500;

/** Result of the search on one host. */
interface Found {
  readonly flows: readonly FlowRecord[];
  readonly hasMore: boolean;
  /** Why the host returned no records; empty if the search succeeded. */
  readonly reason: string;
}

const RECORDS: Question<typeof operator.findFlows, Found> = {
  method: operator.findFlows,
  deadlineMs: SEARCH_DEADLINE_MS + 1_000,
  answersIn: ({ hosts, flows, hasMore }) =>
    (hosts ?? [])
      .filter(({ answered }) => answered)
      .map(({ host }) => [
        host ?? "",
        { flows: (flows ?? []).filter((flow) => flow.host === host), hasMore: hasMore ?? false, reason: "" },
      ]),
  merge: (first, second) => (first.reason === "" ? first : second),
};

export async function findFlows(parts: Parts, request: Request): Promise<Response> {
  const { replica, flowSearches: searches } = parts;
  const limit = checkLimit(request.limit);
  const { query, hosts } = queryOf(replica, request, limit);
  const tenant = request.tenant;
  const own = searches.filter((other) => other === tenant).length;
  if (searches.length >= SEARCHES_MAX || (tenant !== "" && own >= TENANT_SEARCHES_MAX))
    throw new AnantaError("STAGE_OVERLOADED", `${searches.length} searches for flows are in progress; try again`, {
      retryAfterMs: RETRY_AFTER_MS,
    });
  searches.push(tenant);
  try {
    return await ask(parts, request, query, hosts, limit);
  } finally {
    searches.splice(searches.indexOf(tenant), 1);
  }
}

async function ask(
  { replica, agentStreams }: Parts,
  request: Request,
  query: ananta.v1.FlowQuery.$Properties,
  hosts: readonly Host[],
  limit: number,
): Promise<Response> {
  const here = new Map<string, Found>();
  const asked = new Set(hosts.map(({ hostId }) => hostId));
  for (const [hostId, answer] of await agentStreams.findFlows(asked, query))
    here.set(hostName(replica, hostId), {
      flows: (answer?.flows ?? []).map((flow) => named(replica, flow, hostId)),
      hasMore: answer?.hasMore ?? false,
      reason: answer === null ? "its agent is older and keeps no records" : "",
    });
  const isComplete = (): boolean => hosts.every(({ name }) => here.has(name));
  const found = await gather(replica, RECORDS, request, { here, isComplete });
  const flows = [...found.values()].flatMap((one) => one.flows).sort((a, b) => lastEventMs(b) - lastEventMs(a));
  return {
    flows: flows.slice(0, limit),
    hasMore: flows.length > limit || [...found.values()].some(({ hasMore }) => hasMore),
    hosts: hosts.map(({ name }) => {
      const reason = found.get(name)?.reason ?? "it answered no replica in time";
      return { host: name, answered: reason === "", reason };
    }),
  };
}

/** Converts names to ids, and selects the hosts that may have such flows. */
function queryOf(
  replica: ReplicaView,
  request: Request,
  limit: number,
): { query: ananta.v1.FlowQuery.$Properties; hosts: readonly Host[] } {
  const { state } = replica;
  const { flow, protocol, fromMs, untilMs, state: flowState, failed } = request;
  const tenant = request.tenant;
  if (fromMs > (untilMs || Infinity))
    throw new AnantaError("INVALID_ARGUMENT", "until_ms: the period ends before it begins");
  const placed = request.dip === "" ? null : knownDip(state, request);
  const ownOn = (host: Host): readonly DipId[] =>
    state.dipsOn(host).flatMap((one) => (one.tenant === tenant ? one.dipId : []));
  const hosts = state.hosts().filter((host) => (tenant === "" ? host.dips : ownOn(host)).length > 0);
  // An empty list also matches former DIPs. A tenant's query lists its DIPs, because hosts may be shared with others.
  const dipIds = placed !== null ? state.withPortDips([placed.dipId]) : tenant === "" ? [] : hosts.flatMap(ownOn);
  const query = {
    ...(flow ? { flow: checkFlow(flow) } : {}),
    protocol,
    vip: request.vip && knownVip(state, request.vip).spec.address,
    dipIds: [...dipIds],
    remote: request.remote && addressIn(request.remote, "remote"),
    fromMs,
    untilMs,
    state: flowState,
    failed,
    limit,
  };
  return { query, hosts };
}

/** Adds the names of objects, which hosts know only by their ids. */
function named(replica: ReplicaView, flow: FlowRecord, hostId: HostId): FlowRecord {
  const { state } = replica;
  const dip = state.dip((flow.dipId ?? 0) as Parameters<typeof state.dip>[0]);
  const vip = state.vip((flow.vipId ?? 0) as Parameters<typeof state.vip>[0]);
  const { muxAddress } = flow;
  const mux = state.muxes().find(({ address: ipv4, addressIpv6 }) => ipv4 === muxAddress || addressIpv6 === muxAddress);
  return {
    ...flow,
    host: hostName(replica, hostId),
    tenant: dip?.tenant ?? "",
    dip: dip?.address ?? "",
    carried: dip?.member !== undefined,
    machine: dip?.name ?? "",
    identity: dip?.identity ?? "",
    vip: vip?.ref.name ?? "",
    mux: muxAddress ? (mux?.name ?? "") : "",
  };
}

function hostName(replica: ReplicaView, id: HostId): string {
  return replica.state.host(id)?.name ?? String(id);
}

function checkLimit(limit: number): number {
  if (limit <= LIMIT_MAX) return limit || LIMIT_DEFAULT;
  throw new AnantaError("INVALID_ARGUMENT", `limit: ${limit} flows; use at most ${LIMIT_MAX}`);
}

const lastEventMs = ({ endedAtMs, firstPacketAtMs, client, server }: FlowRecord): number =>
  Math.max(endedAtMs ?? 0, firstPacketAtMs ?? 0, client?.lastPacketAtMs ?? 0, server?.lastPacketAtMs ?? 0);
