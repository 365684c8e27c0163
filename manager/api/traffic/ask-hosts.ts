/**
 * Asks hosts for their traffic: those with a stream to this replica directly, and at the same time the others through
 * all other replicas.
 */
import type { HostId } from "../../../lib/core/brands.js";
import { type Counts, countsOf } from "../../../lib/dataplane/traffic-counts.js";
import { callsOf } from "../../../lib/rpc/method.js";
import { MESSAGE_BYTES_MAX } from "../../../lib/rpc/serving.js";
import { TRAFFIC_WINDOW_MS_MAX } from "../../../lib/control/traffic-order.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { Host } from "../../state/hosts-and-muxes.js";
import { byText } from "../../state/order.js";
import { gather, type Question } from "../other-replicas.js";
import type { Parts } from "../parts.js";

type Asking = Pick<Parts, "replica" | "agentStreams">;
type Query = ananta.v1.TrafficQuery.$Properties;
type Answer = readonly [HostId, ananta.v1.CountedTraffic | null];

const ASK = callsOf(ananta.v1.ReplicaService, ananta.v1).askTraffic;

/** Deadlines in ms for a host and for another replica, counted from the end of the measurement window. */
const HOST_MS = 1_000;
const REPLICA_MS = 1_500;
/** Number of hosts in one request to another replica. Their answers share one message. */
const HOSTS_PER_REQUEST = 128;
/** Bytes available for the items of that message, and the maximum encoded size of one client's item. */
const ITEMS_BYTES_MAX = MESSAGE_BYTES_MAX - 65_536;
const CLIENT_BYTES_MAX = 145;

const REASONS = {
  "no-answer": "it answered no replica in time",
  "older-agent": "its agent is older and does not count by VIP",
  overloaded: "it has too many questions at a time, or too many members for one answer; ask for one VIP",
} as const;

export interface MissingHost {
  readonly host: string;
  readonly cause: keyof typeof REASONS;
  readonly reason: string;
}

export interface HostReadings {
  readonly counted: readonly { readonly host: Host; readonly traffic: ananta.v1.CountedTraffic }[];
  readonly missing: readonly MissingHost[];
}

/** Resolves as soon as all hosts have answered, and at the latest 1.5 s after the window. */
async function answersOf(parts: Asking, hosts: readonly Host[], query: Query): Promise<Map<HostId, Answer[1]>> {
  const question: Question<typeof ASK, Answer> = {
    method: ASK,
    deadlineMs: windowOf(query) + REPLICA_MS,
    answersIn: (response) =>
      response.hosts.map(({ hostId, traffic }) => [String(hostId), [hostId as HostId, traffic ?? null]]),
  };
  const askElsewhere = async (hostIds: HostId[]): Promise<Iterable<Answer>> =>
    (
      await gather(parts.replica, question, { hostIds, query }, { here: new Map(), sourceCount: hostIds.length })
    ).values();
  const ids = hosts.map(({ hostId }) => hostId);
  const connected = parts.agentStreams.connectedHosts();
  const elsewhere = ids.filter((id) => !connected.has(id));
  const asked: Promise<Iterable<Answer>>[] = [askHere(parts, ids, query)];
  while (elsewhere.length > 0) asked.push(askElsewhere(elsewhere.splice(0, HOSTS_PER_REQUEST)));
  return new Map((await Promise.all(asked)).flatMap((answers) => [...answers]));
}

/** Reads the hosts' traffic. A host that moves to another replica meanwhile, as after an election, is asked again. */
export async function askHosts(parts: Asking, hosts: readonly Host[], query: Query): Promise<HostReadings> {
  const wasHere = parts.agentStreams.connectedHosts();
  const answers = await answersOf(parts, hosts, query);
  const isHere = parts.agentStreams.connectedHosts();
  const moved = hosts.filter(({ hostId }) => !answers.has(hostId) && wasHere.has(hostId) && !isHere.has(hostId));
  if (moved.length > 0) for (const answer of await answersOf(parts, moved, query)) answers.set(...answer);
  const counted: HostReadings["counted"][number][] = [];
  const missing: MissingHost[] = [];
  for (const host of hosts) {
    const traffic = answers.get(host.hostId);
    if (traffic && !traffic.overloaded) counted.push({ host, traffic });
    else {
      const cause = traffic === undefined ? "no-answer" : traffic === null ? "older-agent" : "overloaded";
      missing.push({ host: host.name, cause, reason: REASONS[cause] });
    }
  }
  return { counted, missing: missing.sort((a, b) => byText(a.host, b.host)) };
}

const windowOf = ({ windowMs }: Query): number => Math.min(windowMs ?? 0, TRAFFIC_WINDOW_MS_MAX);

const askHere = ({ agentStreams }: Asking, hosts: readonly HostId[], query: Query) =>
  agentStreams.countTraffic(hosts, query, windowOf(query) + HOST_MS);

/** Handles the request of another replica. */
export async function askTraffic(
  parts: Asking,
  { hostIds, query }: ananta.v1.AskTrafficRequest,
): Promise<ananta.v1.AskTrafficResponse.$Properties> {
  const answers = await askHere(parts, hostIds as HostId[], query ?? {});
  return { hosts: fitted([...answers]) };
}

/**
 * Makes the answers fit into one message, because a longer one would lose them all. Member counters come first; a
 * host whose members do not fit is marked `overloaded`. The remaining bytes go to each host's busiest clients.
 */
export function fitted(answers: readonly Answer[]): ananta.v1.TrafficAnswer.$Properties[] {
  let room = ITEMS_BYTES_MAX;
  const kept = answers.map(([hostId, traffic]) => {
    const bytes = ananta.v1.CountedTraffic.encode({ members: traffic?.members ?? [] }).finish().length;
    if (bytes > room) return { hostId, traffic: new ananta.v1.CountedTraffic({ overloaded: true }) };
    room -= bytes;
    return { hostId, traffic };
  });
  const withClients = kept.filter(({ traffic }) => traffic !== null && traffic.clients.length > 0).length;
  const clientsMax = Math.floor(room / CLIENT_BYTES_MAX / Math.max(1, withClients));
  return kept.map(({ hostId, traffic }) => {
    if (traffic === null) return { hostId, traffic };
    const { sinceMs, members, clients, overloaded } = traffic;
    return { hostId, traffic: { sinceMs, members, clients: clients.slice(0, clientsMax), overloaded } };
  });
}

export function countsFromWire(counts: ananta.v1.TrafficCounts | null | undefined): Counts {
  const wire = counts ?? new ananta.v1.TrafficCounts();
  return countsOf((name) => (Number.isFinite(wire[name]) && wire[name] > 0 ? wire[name] : 0));
}
