/**
 * Status of objects, separate from their spec: phase, conditions with reasons, members, ports. It is computed for each
 * read from the state and from the index that the MUXes have in force, and never stored.
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import { failsOpen, servingMembers } from "../../../lib/dataplane/serving-members.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { ObjectKind, ObjectSpec } from "../../../lib/objects/kinds.js";
import type { LentPort } from "../../state/snat/lent-ports.js";
import type { AnyStoredObject, Dip, Stored, VipObject } from "../../state/objects.js";
import { isForMuxes } from "../../state/kinds/index.js";
import { PORTS_PER_RANGE, formatBlock, protocolName } from "../../state/snat/port-ranges.js";
import { forgottenAtMs, type OverloadBackoff } from "../../state/overload-backoff.js";
import type { SnatUsage, StateMachine } from "../../state/state-machine.js";
import { isPending, isVip } from "../../state/vip-map.js";
import { endpointStatus, type EndpointStatus } from "./endpoint-status.js";
import { limitProblem } from "./limit-problems.js";
import { carrierFault } from "./carrier-problems.js";
import { memberFault, memberStatus, poolFault } from "./pool-status.js";
import { listed } from "../../../lib/core/listed.js";
import { type WireObject, wireSpec } from "../../../lib/documents/wire.js";
import { reachOf, unroutedHosts, whyUnsent } from "../../state/addresses/reach.js";

type Condition = ananta.v1.Condition.$Properties;

/** Status of a kind besides its phase. `conditions` come after "Ready". */
type OwnStatus = Omit<ananta.v1.ObjectStatus.$Properties, "phase" | "updatedIndex">;

/** Computes the kind-specific status. A kind that is not listed has only its phase and the condition "Ready". */
const OWN_STATUS: { readonly [Kind in ObjectKind]?: (object: Stored<Kind>, state: StateMachine) => OwnStatus } = {
  Vip: (vip, state) => {
    const unrouted = unroutedHosts(vip, state);
    const reach = reachOf(vip, state);
    return {
      conditions: [
        announcement(vip, state),
        ...vipService(vip, state),
        ...rulesInForce(vip, state),
        ...portsShared(vip, state),
        ...(unrouted === null ? [] : [fails("ReturnPath", "NoReturnPath", unrouted.problem)]),
        ...(reach.lacksSession ? [fails("BgpSession", "NoBgpSession", reach.problem ?? "")] : []),
      ],
      unroutedHosts: [...(unrouted?.hosts ?? [])],
      muxes: [...reach.muxes],
      snat: vip.spec.outbound === null ? [] : state.snatUsageOf(vip.spec.address).map(wireUsage),
      natPorts: vip.natPorts.map((assigned) => ({ ...assigned })),
    };
  },
  BackendPool: (pool, state) => {
    const members = memberStatus(pool, state);
    const fault = poolFault(pool, members, state);
    const serving = fault === null ? holds("Serving") : fails("Serving", fault.reason, fault.message);
    const cause = memberFault(pool, members);
    const carrier = carrierFault(pool, members, state);
    const others = [
      cause && fails("MembersUp", cause.reason, cause.message),
      carrier && fails("Carried", carrier.reason, carrier.message),
    ];
    return { conditions: [serving, ...others.filter((one) => one !== null)], members };
  },
  GlobalEndpoint: (object, state) => {
    const endpoints = [...endpointStatus(object, state)];
    return { conditions: [answerable(endpoints)], endpoints };
  },
  MirrorSession: (session, state) => ({ conditions: [mirrorable(session, state)] }),
  AddressPool: ({ spec }, state) => {
    const usage = state.addressUsage(spec);
    const full = usage.find(({ free }) => free === 0n);
    return {
      conditions: [
        full ? fails("Available", "Full", `no address of family ${full.family} is free`) : holds("Available"),
      ],
      addresses: usage.map((one) => ({ ...one, total: String(one.total), free: String(one.free) })),
    };
  },
};

/** Returns a stored object with its status. O(its members, or the pools that its rules name). */
export function wireObject(object: AnyStoredObject, state: StateMachine, muxSafeIndex: number): WireObject {
  const { kind, tenant, name } = object.ref;
  const statusOf = OWN_STATUS[kind] as ((object: AnyStoredObject, state: StateMachine) => OwnStatus) | undefined;
  const own = statusOf?.(object, state) ?? {};
  const unused = limitProblem(object.ref, state);
  return {
    metadata: { tenant, name, labels: { ...object.labels }, generation: object.generation },
    ...wireSpec({ kind, spec: object.spec } as ObjectSpec),
    status: {
      phase: whyUnannounced(object, state) === null ? phaseOf(object, muxSafeIndex) : "Pending",
      updatedIndex: object.updatedIndex,
      ...own,
      conditions: [
        readiness(object, state, muxSafeIndex),
        ...(own.conditions ?? []),
        ...(unused === null ? [] : [fails("WhollyUsed", "PartIgnored", unused)]),
      ],
    },
  };
}

const LISTED_MAX = 5;

/** "Ready" when every live MUX uses the newest spec. */
export function phaseOf(object: AnyStoredObject, muxSafeIndex: number): "Ready" | "Pending" | "Deleting" {
  if (object.deleting) return "Deleting";
  if (!isForMuxes(object.ref.kind)) return "Ready";
  return !isPending(object) && muxSafeIndex >= object.activeIndex ? "Ready" : "Pending";
}

/** Why no MUX can announce a Vip that should be announced, or null. Such a Vip does not count as in force. */
export const whyUnannounced = (object: AnyStoredObject | null, state: StateMachine): string | null =>
  object !== null && isVip(object) && !object.deleting && object.spec.adminState === "up"
    ? reachOf(object, state).problem
    : null;

const holds = (type: string): Condition => ({ type, status: true, reason: "", message: "" });
const fails = (type: string, reason: string, message: string): Condition => ({ type, status: false, reason, message });

function readiness(object: AnyStoredObject, state: StateMachine, muxSafeIndex: number): Condition {
  if (!isForMuxes(object.ref.kind)) return holds("Ready");
  if (object.deleting) return fails("Ready", "Deleting", "the MUXes are removing it");
  if (!state.muxes().some((mux) => mux.state === "live"))
    return fails("Ready", "NoLiveMux", "no MUX is live, so no packet is forwarded");
  const unannounced = whyUnannounced(object, state);
  if (unannounced !== null) return fails("Ready", "CannotAnnounce", unannounced);
  if (isPending(object))
    return fails("Ready", "WaitingForHosts", `hosts learn of generation ${object.generation}; MUXes follow`);
  if (muxSafeIndex < object.activeIndex)
    return fails("Ready", "WaitingForMuxes", `not every live MUX has index ${object.activeIndex} in force`);
  return holds("Ready");
}

/** Condition of a GlobalEndpoint that says whether all regions work. */
function answerable(endpoints: readonly EndpointStatus[]): Condition {
  const down = endpoints.filter(({ health }) => health === "down" || health === "recovering");
  if (down.length === 0) return holds("Serving");
  const reasons = listed(down.map(({ name, reason }) => `${name ?? ""} (${reason ?? ""})`));
  const isUp = endpoints.some(({ health }) => health === "up" || health === "unchecked");
  return fails("Serving", isUp ? "EndpointsDown" : "AllDown", `not up: ${reasons}`);
}

/** Condition of a MirrorSession that says whether hosts run both backends. */
function mirrorable({ ref, spec }: Stored<"MirrorSession">, state: StateMachine): Condition {
  const missing = [spec.dip, spec.target].filter((dip) => (state.dipAt(ref.tenant, dip)?.hostId ?? null) === null);
  if (missing.length === 0) return holds("Mirroring");
  return fails("Mirroring", "MachinesWithoutHost", `no host runs ${listed(missing)}: nothing is copied`);
}

function announcement(vip: VipObject, state: StateMachine): Condition {
  const withdrawal = state.withdrawal(vip.vipId);
  const backoff = state.overloadBackoff(vip.vipId);
  const secondsUntil = (atMs: number): number => Math.max(0, Math.ceil((atMs - state.clusterTimeMs) / 1_000));
  if (withdrawal !== null) {
    const again = `; announced again in ${secondsUntil(withdrawal.untilMs)} s`;
    const lately = backoff === null ? "" : `; withdrawn for overload ${timesLately(backoff)}`;
    return fails("Announced", "Withdrawn", withdrawal.reason + again + lately);
  }
  if (vip.spec.adminState === "down") return fails("Announced", "AdminDown", "spec.adminState is down");
  if (vip.active === null || vip.deleting) return fails("Announced", "NotActive", "no MUX uses it");
  const live = state.muxes().filter((mux) => mux.state === "live");
  if (live.length === 0) return fails("Announced", "NoLiveMux", "no MUX is live");
  if (live.every((mux) => mux.drain !== undefined))
    return fails("Announced", "MuxesDrained", "every live MUX is drained: ananta mux undrain");
  const { problem } = reachOf(vip, state);
  if (problem !== null) return fails("Announced", "CannotAnnounce", problem);
  const unsent = whyUnsent(vip, state);
  if (unsent) return fails("Announced", unsent.lacksSessions ? "NoBgpSession" : "CannotAnnounce", unsent.problem);
  if (backoff === null) return holds("Announced");
  const message = `withdrawn for overload ${timesLately(backoff)}; forgotten in ${secondsUntil(forgottenAtMs(backoff))} s`;
  return { type: "Announced", status: true, reason: "WithdrawnLately", message };
}

/** Text such as `2 times lately, the last time for 120 s`. */
const timesLately = ({ times, forSeconds }: OverloadBackoff): string =>
  `${times === 1 ? "once" : `${times} times`} lately, the last time for ${forSeconds} s`;

/**
 * Condition of a VIP with rules that says whether new flows find a member. It describes what MUXes use, so there is
 * none before the first activation.
 */
function vipService(vip: VipObject, state: StateMachine): readonly Condition[] {
  const { tenant } = vip.ref;
  const rules = vip.active?.rules ?? [];
  if (rules.length === 0) return [];
  const pools = [...new Set(rules.map(({ pool }) => pool))].map((name) => {
    const [item] = state.muxItemsOf({ kind: "BackendPool", tenant, name }, "health");
    return { name, item: item?.kind === "pool" ? item : null };
  });
  const idle = pools.flatMap(({ name, item }) => (item === null || servingMembers(item).length === 0 ? name : []));
  if (idle.length > 0) return [fails("Serving", "NoMemberTakesFlows", `no member of ${listed(idle)} takes new flows`)];
  const open = pools.flatMap(({ name, item }) => (item !== null && failsOpen(item) ? name : []));
  if (open.length === 0) return [holds("Serving")];
  const text = `no member of ${listed(open)} is up; those that fail their health checks get the new flows`;
  return [{ ...fails("Serving", "FailingOpen", text), status: true }];
}

/** Condition while a rule waits for SNAT ports. It names the ports' owners and when they were recalled. */
function rulesInForce(vip: VipObject, state: StateMachine): readonly Condition[] {
  if (vip.deleting) return [];
  const { count, first } = state.lentPorts(vip.spec, LISTED_MAX);
  if (count === 0) return [];
  const shown = first.map((port) => waitingText(vip.spec.address, port, state.clusterTimeMs)).join("; ");
  const more = count - first.length;
  return [fails("RulesInForce", "PortsLent", more > 0 ? `${shown}; and ${more} more` : shown)];
}

/** Condition while DIPs wait for SNAT ports because other DIPs own more than their fair share. It names both groups. */
function portsShared(vip: VipObject, state: StateMachine): readonly Condition[] {
  const contests = state.snatContests().filter((contest) => contest.vip === vip.spec.address);
  if (contests.length === 0) return [];
  const sentences = contests.map(({ protocol, waiting, asked }) => {
    const ports = (ranges: number): string => `${ranges * PORTS_PER_RANGE} ports of ${protocolName(protocol)}`;
    const name = (dip: Dip): string => `${dip.tenant}/${dip.address}`;
    const waits = listed(waiting.map(({ dip, ranges }) => `${name(dip)} (${ports(ranges)})`));
    const owners = asked.map(({ dip, host, ranges, owned, sinceMs }) => {
      const seconds = Math.floor((state.clusterTimeMs - sinceMs) / 1_000);
      const of = `${ranges * PORTS_PER_RANGE} of its ${owned * PORTS_PER_RANGE}`;
      return `${name(dip)}${host === null ? "" : ` of host ${host}`} (${of}, for ${seconds} s)`;
    });
    return owners.length === 0
      ? `${waits} wait for ports in quarantine`
      : `${waits} wait; ports are recalled from ${listed(owners)}`;
  });
  const isAsking = contests.some(({ asked }) => asked.length > 0);
  return [fails("SnatPortsShared", isAsking ? "Recalling" : "Resting", sentences.join("; "))];
}

/**
 * Text such as `rule "dns" waits for port 1030/tcp: DIP default/10.0.0.1 of host h1 has ports 1024-1031, recalled 12 s
 * ago`.
 */
export function waitingText(
  vip: IpAddress,
  { rule, protocol, port, range, dip, host, ...since }: LentPort,
  nowMs: number,
): string {
  const owner = `DIP ${dip.tenant}/${dip.address}${host === null ? "" : ` of host ${host}`}`;
  const block = formatBlock({ vip, protocol, range, count: 1 });
  const waits = `${rule} waits for port ${port}/${protocolName(protocol)}`;
  if (since.freeAtMs !== null) {
    const leftSeconds = Math.max(0, Math.ceil((since.freeAtMs - nowMs) / 1_000));
    return `${waits}: SNAT ports ${block}, which ${owner} released, are in quarantine for another ${leftSeconds} s`;
  }
  const asked =
    since.recalledSinceMs === null ? "" : `, recalled ${Math.floor((nowMs - since.recalledSinceMs) / 1_000)} s ago`;
  const lost = host === null ? "; no host runs it: `ananta host fence` releases the ports of a lost host" : "";
  return `${waits}: ${owner} uses SNAT ports ${block}${asked}${lost}`;
}

const wireUsage = (usage: SnatUsage): ananta.v1.SnatUsage.$Properties => ({
  protocol: usage.protocol,
  ownedRanges: usage.owned,
  quarantinedRanges: usage.quarantined,
  excludedRanges: usage.excluded,
  freeRanges: usage.free,
});
