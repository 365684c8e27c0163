/**
 * State of the cluster, combined from the answers of its replicas. Each replica reports its own state. The leader's
 * answer counts for facts that only it knows (leases, progress of the others), and the newest state for everything
 * else.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST } from "../../lib/core/feature-level.js";
import { listed } from "../../lib/core/listed.js";
import { ananta } from "../../proto/gen/wire.js";
import type { ReplicaStatus, Survey } from "../../lib/client/client.js";
import { expiringCertificates } from "./certificate-expiry.js";
import { hostProblems } from "./host-problems.js";
import { replicaProblems } from "./replica-problems.js";
import { type HostRow, type MuxRow, type ReplicaRow, reportedHosts } from "./cluster-rows.js";
import { formatDuration } from "../terminal/durations.js";
import { withFields } from "../../lib/rpc/message.js";

/** Age in ms at which a MUX's lease renewal counts as late: half of the usual lease. A MUX renews every 200 ms. */
const RENEWAL_LATE_MS = 1_000;
const DIPS_NAMED_MAX = 5;

export interface ClusterView {
  /** Feature level of the cluster; null: no replica answered. */
  readonly featureLevel: number | null;
  readonly replicas: readonly ReplicaRow[];
  /** Answer that is used for MUXes and hosts; null: no replica answered. */
  readonly best: { readonly endpoint: string; readonly answer: ReplicaStatus } | null;
  readonly leader: ReplicaRow | null;
  /** Sorted by name, like `hosts`. */
  readonly muxes: readonly MuxRow[];
  readonly hosts: readonly HostRow[];
  readonly health: "healthy" | "degraded" | "unhealthy";
  /** Problems, one sentence each. */
  readonly problems: readonly string[];
}

/** Combines the replicas' answers into one view. `nowMs`: wall-clock time in ms since 1970. */
export function clusterView(all: readonly Survey[], nowMs: number): ClusterView {
  const surveys = ofNewestEpoch(all);
  const replicas = replicaRows(surveys);
  const answered = surveys.flatMap(({ endpoint, answer }) => (answer === null ? [] : [{ endpoint, answer }]));
  const leader = replicas
    .filter(({ answer }) => answer?.role === "leader")
    .reduce<ReplicaRow | null>((best, row) => (best === null || termOf(row) > termOf(best) ? row : best), null);
  const best = answered.reduce<(typeof answered)[number] | null>(
    (chosen, one) => (chosen === null || isBetter(one.answer, chosen.answer) ? one : chosen),
    null,
  );
  const muxes = muxRows(best?.answer.muxes ?? [], replicas).map((row) =>
    leader === null ? unconfirmed(row, surveys) : row,
  );
  const hosts = hostRows(best?.answer.hosts ?? [], replicas);
  const featureLevel = best === null || hasNoState(best.answer) ? null : levelOf(best.answer.featureLevel);
  return { featureLevel, replicas, best, leader, muxes, hosts, ...judge(replicas, leader, muxes, hosts, nowMs) };
}

/** Turns answers from older epochs into errors: a replica left out of a restore may lead with a higher term. */
function ofNewestEpoch(surveys: readonly Survey[]): readonly Survey[] {
  const epochOf = ({ answer }: Survey): number => answer?.identity?.clusterEpoch ?? 0;
  const newest = Math.max(0, ...surveys.filter(({ answer }) => answer?.featureLevel).map(epochOf));
  return surveys.map((one) => {
    if (one.answer === null || epochOf(one) >= newest) return one;
    const error = new AnantaError("WRONG_CLUSTER", `it is in epoch ${epochOf(one)}, and the site in epoch ${newest}`);
    return { endpoint: one.endpoint, answer: null, error };
  });
}

/** Shows a "live" MUX that seems disconnected as "unknown". Used without a leader, which alone declares MUXes lost. */
function unconfirmed(row: MuxRow, surveys: readonly Survey[]): MuxRow {
  // A MUX's stream stays open for up to 15 s after a power loss, so also check the replica on its server.
  const beside = surveys.filter(({ endpoint }) => endpoint.startsWith(`${row.mux.address}:`));
  const isSilent = beside.length > 0 && beside.every(({ error }) => error !== null && error.facts["refused"] !== true);
  if (row.mux.state !== "live" || (row.connectedTo.length > 0 && !isSilent)) return row;
  return { ...row, mux: withFields(row.mux, { state: "unknown", counters: null }) };
}

/** True before the replica has applied the cluster's first entry, which sets the level. */
const hasNoState = ({ featureLevel, featureLevelMax }: ReplicaStatus): boolean =>
  featureLevel === 0 && featureLevelMax > 0;

/** Builds that do not report a feature level have the first one. */
const levelOf = (answered: number): number => answered || FEATURE_LEVEL_FIRST;

/** Returns the Raft members that answer but whose build does not support the feature level. */
export const withoutLevel = (view: ClusterView, level: number): readonly ReplicaRow[] =>
  view.replicas.filter(
    ({ membership, answer }) => membership !== "none" && answer !== null && levelOf(answer.featureLevelMax) < level,
  );

/** Highest feature level that all responding Raft members support. */
export const commonLevel = ({ replicas }: ClusterView): number =>
  Math.min(
    ...replicas.flatMap(({ membership, answer }) =>
      membership === "none" || answer === null ? [] : [levelOf(answer.featureLevelMax)],
    ),
  );

/** Text such as "0.1.0 (1a2b3c4)", or "0.1.0" for builds without a commit. */
export const buildText = ({ version, build }: ReplicaStatus): string =>
  build === "" ? version : `${version} (${build})`;

const termOf = (row: ReplicaRow): number => row.answer?.term ?? 0;

/**
 * True when `one` is the better source: the leader of the newest term first, then the replica with the highest applied
 * index.
 */
function isBetter(one: ReplicaStatus, other: ReplicaStatus): boolean {
  if (one.term !== other.term && (one.role === "leader" || other.role === "leader")) return one.term > other.term;
  if ((one.role === "leader") !== (other.role === "leader")) return one.role === "leader";
  return one.appliedIndex > other.appliedIndex;
}

function replicaRows(surveys: readonly Survey[]): readonly ReplicaRow[] {
  const idByAddress = new Map<string, number>();
  for (const { answer } of surveys)
    for (const { address, nodeId } of answer?.replicas ?? []) if (address && nodeId) idByAddress.set(address, nodeId);
  const roles = membershipRoles(surveys);
  const rows = new Map<string, ReplicaRow>();
  for (const { endpoint, answer, error } of surveys) {
    const nodeId = answer === null ? (idByAddress.get(endpoint) ?? null) : Number(answer.identity?.node ?? 0) || null;
    const key = nodeId === null ? endpoint : String(nodeId);
    if (rows.get(key)?.answer) continue; // this replica answered already under another address
    rows.set(key, {
      nodeId,
      address: endpoint,
      state: answer === null ? "unreachable" : answer.role,
      membership: (nodeId === null ? undefined : roles.get(nodeId)) ?? "none",
      answer,
      note: answer === null ? error.message : answer.notVoting === "" ? "" : `does not vote: ${answer.notVoting}`,
    });
  }
  // Endpoints of the default list that belong to no replica, such as the last two of five where three replicas run, are
  // not missing replicas.
  const known = idByAddress.size > 0 ? [...rows.values()].filter(({ nodeId }) => nodeId !== null) : [...rows.values()];
  return known.sort((a, b) => (a.nodeId ?? Infinity) - (b.nodeId ?? Infinity) || (a.address < b.address ? -1 : 1));
}

/** Membership by node id, from the replica with the highest applied index. */
function membershipRoles(surveys: readonly Survey[]): ReadonlyMap<number, string> {
  const answers = surveys.flatMap(({ answer }) => (answer === null ? [] : [answer]));
  const freshest = answers.reduce<ReplicaStatus | null>(
    (best, one) => (best === null || one.appliedIndex > best.appliedIndex ? one : best),
    null,
  );
  return new Map((freshest?.replicas ?? []).map(({ nodeId, membership }) => [nodeId, membership]));
}

/**
 * Combines the replicas' reports about MUXes. A MUX sends its counters and index to the replica it is connected to; the
 * other replicas have older values.
 */
function muxRows(muxes: readonly ananta.v1.MuxStatus[], replicas: readonly ReplicaRow[]): readonly MuxRow[] {
  return sortedByName(muxes).map((mux) => {
    const same = replicas
      .flatMap(({ answer }) => answer?.muxes ?? [])
      .filter((seen) => seen.name === mux.name && seen.incarnation === mux.incarnation);
    const index = Math.max(mux.index, ...same.map((seen) => seen.index));
    const counters = [mux, ...same]
      .map((seen) => seen.counters)
      .reduce((best, one) => (isNewer(one, best) ? one : best), null);
    const connectedTo = nodesThat(replicas, ({ muxes: seen }) =>
      seen.some((one) => one.name === mux.name && one.connectedHere),
    );
    return { mux: withFields(mux, { index, ...(counters ? { counters } : {}) }), connectedTo };
  });
}

type Counters = ananta.v1.MuxCounters | null | undefined;

/** True if `one` has the later read time or, for older builds, more packets. A MUX's former replica has stale ones. */
const isNewer = (one: Counters, other: Counters): boolean =>
  ((one?.readAtMs ?? 0) - (other?.readAtMs ?? 0) || (one?.packets ?? -1) - (other?.packets ?? -1)) > 0;

const nodesThat = (replicas: readonly ReplicaRow[], holds: (answer: ReplicaStatus) => boolean): readonly number[] =>
  replicas.flatMap(({ nodeId, answer }) => (answer !== null && nodeId !== null && holds(answer) ? [nodeId] : []));

/** Sorts numbers by value: "host-2" before "host-10". */
const sortedByName = <One extends { readonly name: string }>(all: readonly One[]): readonly One[] =>
  [...all].sort((a, b) => compareNames(a.name, b.name));

/** Compares names, with numbers by value. It avoids `localeCompare`, which would take 20 ms to load its tables. */
function compareNames(a: string, b: string): number {
  const keyOf = (name: string): string => name.toLowerCase().replaceAll(/\d+/g, (digits) => digits.padStart(64, "0"));
  const [first, second] = [keyOf(a), keyOf(b)];
  return Number(first > second) - Number(first < second);
}

/** The host's backends that lack SNAT ports. Only replicas that the host is connected to report them. */
function portShortagesOf({ name }: ananta.v1.HostStatus, replicas: readonly ReplicaRow[]): ananta.v1.PortShortage[] {
  const known = reportedHosts(replicas).find((seen) => seen.name === name && seen.withoutPorts.length > 0);
  if (known === undefined) return [];
  if (known.portShortages.length > 0) return known.portShortages;
  // Older replicas send only sentences, which begin with the address.
  return known.withoutPorts.map((sentence) => {
    const [dip = "", ...words] = sentence.split(" ");
    return new ananta.v1.PortShortage({ dip, text: words.join(" ") });
  });
}

function portWarningsOf({ name }: ananta.v1.HostStatus, replicas: readonly ReplicaRow[]): string[] {
  return reportedHosts(replicas).find((seen) => seen.name === name && seen.portWarnings.length > 0)?.portWarnings ?? [];
}

/** Certificate expiry by host name. Only replicas that a host is connected to report it. */
function certificateExpiries(replicas: readonly ReplicaRow[]): ReadonlyMap<string, number> {
  const known = new Map<string, number>();
  for (const { name, certificateExpiresAtMs } of reportedHosts(replicas))
    if (name && certificateExpiresAtMs) known.set(name, Math.max(known.get(name) ?? 0, certificateExpiresAtMs));
  return known;
}

/** Newest counters by host name. Only replicas that a host is connected to report them, on request. */
function hostCounters(replicas: readonly ReplicaRow[]): ReadonlyMap<string, ananta.v1.HostCounters> {
  const newest = new Map<string, ananta.v1.HostCounters>();
  for (const { name, counters } of reportedHosts(replicas))
    if (name && counters && counters.readAtMs > (newest.get(name)?.readAtMs ?? 0)) newest.set(name, counters);
  return newest;
}

function hostRows(hosts: readonly ananta.v1.HostStatus[], replicas: readonly ReplicaRow[]): readonly HostRow[] {
  const expiries = certificateExpiries(replicas);
  const counters = hostCounters(replicas);
  const problems = new Map(reportedHosts(replicas).flatMap(({ name, problem }) => (problem ? [[name, problem]] : [])));
  const warned = new Map(
    reportedHosts(replicas).flatMap((host) => (host.warnings.length > 0 ? [[host.name, host]] : [])),
  );
  return sortedByName(hosts).map((host) => ({
    host: withFields(host, {
      warnings: warned.get(host.name)?.warnings ?? [],
      problem: problems.get(host.name) ?? "",
      portShortages: portShortagesOf(host, replicas),
      portWarnings: portWarningsOf(host, replicas),
      certificateExpiresAtMs: expiries.get(host.name) ?? 0,
      counters: counters.get(host.name) ?? null,
    }),
    connectedTo: nodesThat(replicas, ({ hosts: seen }) =>
      seen.some((one) => one.name === host.name && one.connectedHere),
    ),
  }));
}

function judge(
  replicas: readonly ReplicaRow[],
  leader: ReplicaRow | null,
  muxes: readonly MuxRow[],
  hosts: readonly HostRow[],
  nowMs: number,
) {
  const { severe, mild } = replicaProblems(replicas, leader);
  const unknown = muxes.filter(({ mux }) => mux.state === "unknown").map(({ mux }) => mux.name);
  if (unknown.length > 0) mild.push(`the state of MUX ${listed(unknown)} is unknown: it may be off, or cut off`);
  else if (!muxes.some(({ mux }) => mux.state === "live"))
    severe.push("no MUX is live: no traffic is forwarded, and no SNAT ports are granted");
  else if (muxes.every(({ mux }) => mux.state !== "live" || mux.drain))
    severe.push("every live MUX is drained: no VIP is announced (ananta mux undrain)");
  severe.push(...hostProblems(hosts));
  mild.push(...(leader?.answer?.idleVips ?? []), ...(leader?.answer?.networkProblems ?? []));
  for (const { mux } of muxes)
    if (mux.state === "live") mild.push(...(mux.counters?.warnings ?? []).map((text) => `MUX ${mux.name}: ${text}`));
  const allAnswer = replicas.every(({ answer }) => answer !== null);
  mild.push(...muxes.flatMap((row) => muxProblem(row, allAnswer)));
  const withheld = (leader?.answer ?? replicas.find(({ answer }) => answer !== null)?.answer)?.grantsWithheld ?? "";
  if (withheld !== "") mild.push(`no SNAT ports are granted: ${withheld}`);
  mild.push(...(leader?.answer?.nameConflicts ?? []));
  mild.push(...backendProblems(hosts));
  mild.push(...tooOld(replicas));
  mild.push(...expiringCertificates({ replicas, muxes, hosts }, nowMs));
  severe.push(...divergence(replicas));
  const health: ClusterView["health"] = severe.length > 0 ? "unhealthy" : mild.length > 0 ? "degraded" : "healthy";
  return { health, problems: [...severe, ...mild] };
}

/** Backends that cannot open connections to the outside, those that soon cannot, and the warnings of their agents. */
function backendProblems(hosts: readonly HostRow[]): readonly string[] {
  const named = (textsOf: (host: HostRow["host"]) => readonly string[], othersDo: string): readonly string[] => {
    const all = hosts.flatMap(({ host }) => textsOf(host).map((text) => `host ${host.name}: ${text}`));
    const more = all.length - DIPS_NAMED_MAX;
    return more > 0 ? [...all.slice(0, DIPS_NAMED_MAX), `and ${more} more backends ${othersDo}`] : all;
  };
  return [
    ...named(({ portShortages }) => portShortages.map(({ dip, text }) => `${dip} ${text}`), "get no SNAT port"),
    ...named(({ portWarnings }) => portWarnings, "run short of SNAT ports"),
    ...named(({ warnings }) => warnings, "are not served as they should be"),
  ];
}

/**
 * Problems of a MUX. A dead MUX stays live in the log until its lease has expired, so earlier signs are reported too.
 */
export function muxProblem({ mux, connectedTo }: MuxRow, allAnswer: boolean): readonly string[] {
  const name = mux.name;
  // A drained MUX may be off on purpose, so its loss is not a problem.
  if (mux.state === "lost") return mux.drain ? [] : [`MUX ${name} is lost; if it will not come back, drain it`];
  if (mux.state !== "live") return [];
  // Only when all replicas answer is it certain that the MUX is connected to none.
  if (allAnswer && connectedTo.length === 0)
    return [`MUX ${name} holds a lease but is connected to no replica: it will be lost when the lease runs out`];
  const lateMs = mux.renewedMsAgo ?? 0;
  if (lateMs >= RENEWAL_LATE_MS) return [`MUX ${name} renewed its lease ${formatDuration(lateMs)} ago: it is late`];
  const notReady = mux.drain ? [] : (mux.counters?.notReady ?? []);
  return notReady.length === 0 ? [] : [`MUX ${name} is not ready: ${notReady.join("; ")}`];
}

/** Reports replicas whose build cannot read the log. All others refuse their votes and messages. */
function tooOld(replicas: readonly ReplicaRow[]): readonly string[] {
  const level = Math.max(...replicas.map(({ answer }) => levelOf(answer?.featureLevel ?? 0)));
  return replicas.flatMap(({ nodeId, answer }) => {
    if (answer === null || levelOf(answer.featureLevelMax) >= level) return [];
    const highest = levelOf(answer.featureLevelMax);
    return [
      `replica ${nodeId ?? "?"} is refused by the others: its build, ${buildText(answer)}, supports feature level ${highest}, and the cluster is at level ${level}`,
    ];
  });
}

/** Reports replicas whose state differs at the same log index, which is a defect. */
function divergence(replicas: readonly ReplicaRow[]): readonly string[] {
  const seen = new Map<number, { readonly digest: string; readonly nodeId: number | null }>();
  return replicas.flatMap(({ nodeId, answer }) => {
    if (answer === null || answer.digest === "") return [];
    const { appliedIndex, digest } = answer;
    const first = seen.getOrInsert(appliedIndex, { digest, nodeId });
    if (first.digest === digest) return [];
    return [`replicas ${first.nodeId ?? "?"} and ${nodeId ?? "?"} differ in their state at index ${appliedIndex}`];
  });
}
