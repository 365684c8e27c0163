/**
 * [pure] Decides whether a fault lies with the load balancer, in three steps: does a connection open? If not, does the
 * configuration lead to a backend that accepts it? If it does, where are the packets lost?
 */
import { memberCause } from "../../lib/objects/member-cause.js";
import type { Trial } from "../../lib/runtime/service-client.js";
import { type Cause, CAUSES, type Hop } from "./causes.js";
import type { FlowFacts, MemberFacts, ServiceFacts, SiteFacts } from "./facts.js";

export type Outcome = "L4 OK" | "LB configuration" | "behind the backend";

export interface Finding {
  readonly cause: Cause;
  readonly hop: Hop;
  readonly text: string;
  readonly remedy: string;
  /** Addresses of the affected members; empty: the fault affects all connections. */
  readonly dips: readonly string[];
}

export interface Diagnosis {
  readonly outcome: Outcome;
  /** Cause of the failed connections; null: none has failed. */
  readonly cause: Finding | null;
  /** Faults of members that did not cause the failures. Clients may notice them later. */
  readonly others: readonly Finding[];
}

/** A test connection and its path. `flow` is null if the path was not looked up, as after a success. */
export interface TestedFlow extends Trial {
  readonly flow: FlowFacts | null;
}

export const finding = (cause: Cause, text: string, dips: readonly string[] = []): Finding => {
  const { hop, remedy } = CAUSES[cause];
  return { cause, hop, text, remedy, dips };
};

/** Returns null for a member that serves or stands by. */
export function faultOf(member: MemberFacts): Finding | null {
  const cause = memberCause(member, member);
  return cause === null || cause.code === "standby" ? null : finding(cause.code, cause.text, [member.dip]);
}

/**
 * Adds site-wide faults that clients may notice, such as a dead MUX. This is the last step: if the cause is still
 * "unknown", the fault that affects the most members becomes the cause.
 */
export function withSiteFaults(before: Diagnosis, site: SiteFacts): Diagnosis {
  return withMuxFaults(withHostFault(before, site), site);
}

/** Causes that only say where packets were last seen. The MUXes' host probes may give the exact reason. */
const VAGUE: ReadonlySet<Cause> = new Set<Cause>(["host-silent", "lost-before-host", "answers-lost"]);

function withHostFault(before: Diagnosis, { hosts }: SiteFacts): Diagnosis {
  const { cause } = before;
  if (cause === null || !VAGUE.has(cause.cause)) return before;
  const host = hosts.find(
    ({ fault, backends }) => fault !== undefined && backends.some(({ dip }) => cause.dips.includes(dip)),
  );
  if (host?.fault === undefined) return before;
  const exact = finding(
    host.fault.isOfTunnel ? "lost-before-host" : "host-silent",
    `${host.name}: ${host.fault.text}`,
    cause.dips,
  );
  return diagnosis(exact, before.others);
}

function withMuxFaults(before: Diagnosis, { muxes }: SiteFacts): Diagnosis {
  const lost = muxes.map((text) => finding("mux-lost", text));
  const others = [...before.others, ...lost];
  const cause = before.cause?.cause;
  if (lost[0] !== undefined && (cause === "mux-silent" || cause === "not-arrived")) return diagnosis(lost[0], others);
  if (others.length > 0 && cause === "unknown") return diagnosis(mostOf(others), others);
  return { ...before, others };
}

/** Diagnoses a service. With no `tested` connections (`--from`), only configuration and backends count. */
export function judge(service: ServiceFacts, tested: readonly TestedFlow[]): Diagnosis {
  const found = memberFindings(service.members);
  const failed = tested.filter(({ result }) => result !== "open");
  const isRouted = service.lacksSessions === true && tested.some(hasArrived);
  const before = configurationFault(isRouted ? { ...service, notAnnounced: "" } : service);
  if (failed.length === 0) {
    const isBroken = tested.length === 0 && (before !== null || !service.members.some((one) => faultOf(one) === null));
    if (!isBroken) return { outcome: "L4 OK", cause: null, others: found };
    return diagnosis(before ?? mostOf(found), found);
  }
  if (before !== null) return diagnosis(before, found);
  if (failed.every(({ result, sourcePort }) => result === "unreachable" && sourcePort === 0))
    return diagnosis(finding("not-sent", "this machine cannot send packets to the VIP"), found);
  if (failed.every(({ result }) => result === "reset")) {
    const dips = [...new Set(failed.map(({ flow }) => flow?.dip ?? ""))].filter((dip) => dip !== "");
    return diagnosis(
      finding("service-resets", "the service accepts the connection and resets it at once", dips),
      found,
    );
  }
  const responsible = responsibleFor(service, failed, found);
  return diagnosis(responsible.length > 0 ? mostOf(responsible) : pathFault(service, failed), found);
}

/** Causes with which a backend answers a SYN with a reset. */
const REFUSING: ReadonlySet<Cause> = new Set<Cause>(["not-listening", "wrong-backend-port"]);

/** Faults of members that explain the failures. */
function responsibleFor(
  { members }: ServiceFacts,
  failed: readonly TestedFlow[],
  found: readonly Finding[],
): readonly Finding[] {
  // A member that refuses its host's test connection explains refusals, even if the pool has changed since.
  const refusing = failed.some(isRefused) ? found.filter(({ cause }) => REFUSING.has(cause)) : [];
  if (refusing.length > 0 && failed.every(isRefused)) return refusing;
  const dips = new Set(failed.map(({ flow }) => flow?.dip ?? ""));
  const hit = found.filter((one) => refusing.includes(one) || one.dips.some((dip) => dips.has(dip)));
  if (hit.length > 0) return hit;
  // Without a healthy member, any of them may get the connections.
  return members.every((one) => faultOf(one) !== null) ? found : [];
}

const isRefused = ({ result }: TestedFlow): boolean => result === "refused";

const hasArrived = ({ result, flow }: TestedFlow): boolean =>
  ["open", "refused", "reset"].includes(result) || flow?.muxes.some(({ inFlowTable }) => inFlowTable) === true;

export function diagnosis(cause: Finding, found: readonly Finding[]): Diagnosis {
  return {
    outcome: CAUSES[cause.cause].isBehind ? "behind the backend" : "LB configuration",
    cause,
    others: found.filter((one) => one !== cause),
  };
}

const mostOf = (found: readonly Finding[]): Finding =>
  found.reduce((most, one) => (one.dips.length > most.dips.length ? one : most));

/** Finds a fault that precedes the choice of a member: no VIP, not announced, no rule, or an empty pool. */
function configurationFault({ vip, notAnnounced, rule, ports, members }: ServiceFacts): Finding | null {
  if (vip === null) return finding("no-vip", "no VIP has this address");
  if (notAnnounced !== "") return finding("not-announced", `VIP ${vip.name} is not announced: ${notAnnounced}`);
  if (rule === "") {
    const served = ports.length === 0 ? "no port" : ports.join(" and ");
    return finding("wrong-vip-port", `VIP ${vip.name} has no rule for this port; it serves ${served}`);
  }
  return members.length === 0 ? finding("no-members", "the pool has no members") : null;
}

/** Returns the faults of members, grouped by their message. */
function memberFindings(members: readonly MemberFacts[]): readonly Finding[] {
  const byText = new Map<string, Finding>();
  for (const member of members) {
    const fault = faultOf(member);
    if (fault === null) continue;
    const before = byText.get(fault.text)?.dips ?? [];
    byText.set(fault.text, { ...fault, dips: [...before, member.dip] });
  }
  return [...byText.values()];
}

/** For failures that no member fault explains: finds the last hop that has seen a failed connection. */
function pathFault({ members }: ServiceFacts, failed: readonly TestedFlow[]): Finding {
  const muxes = failed.flatMap(({ flow }) => flow?.muxes ?? []);
  const seen = failed.filter(({ flow }) => flow?.muxes.some(({ inFlowTable }) => inFlowTable) === true);
  // Host counters are for the first failed flow. Members that returned its SYN have counted a packet too.
  const reached = members.filter(({ packetsIn }) => packetsIn > 0);
  const atHost = reached.find(({ dip }) => dip === failed[0]?.flow?.dip) ?? reached[0];
  if (failed.every(isRefused)) {
    if (atHost === undefined) return finding("unknown", "the connections were refused, but no member refuses any now");
    return finding("not-listening", "it has refused a connection, and accepts others now", [atHost.dip]);
  }
  if (atHost !== undefined && atHost.packetsOut > 0)
    return finding("answers-lost", "the backend answers, but the client gets no answer", [atHost.dip]);
  if (atHost !== undefined) return finding("machine-silent", "it gets the packets and does not answer", [atHost.dip]);
  if (seen.length > 0) {
    const dips = [...new Set(seen.map(({ flow }) => flow?.dip ?? ""))];
    return finding("lost-before-host", "a MUX forwards the packets, but the host does not get them", dips);
  }
  const silent = [...new Set(muxes.filter(({ answered }) => !answered).map(({ mux }) => mux))];
  if (silent.length > 0) return finding("mux-silent", `MUX ${silent.join(", ")} does not answer`);
  if (muxes.length > 0) return finding("not-arrived", "the connection did not reach a MUX");
  return finding("unknown", "no part of the path has a known fault");
}
