/** Status of a BackendPool: the health of each member, which members the MUXes use, and the pool's faults. */
import type { DipId } from "../../../lib/core/brands.js";
import { listed } from "../../../lib/core/listed.js";
import type { HealthCheckProtocol } from "../../../lib/core/health-check-protocols.js";
import { pick } from "../../../lib/core/present.js";
import { type BadVerdict, NOT_CHECKED } from "../../../lib/dataplane/member-facts.js";
import { memberIdOf, type MuxPoolItem } from "../../../lib/dataplane/mux-items.js";
import { countOf, failsOpen, passedOver, servingMembers } from "../../../lib/dataplane/serving-members.js";
import type { PoolMember } from "../../../lib/objects/backend-pool.js";
import { knownFacts, type MemberCause, memberCause, type MemberHealth } from "../../../lib/objects/member-cause.js";
import { memberName, sharedAddresses } from "../../../lib/objects/member-names.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { isSilentText, silentText } from "../../stages/host-watch.js";
import type { Drain } from "../../state/drain-table.js";
import type { PoolObject } from "../../state/objects.js";
import { isMeant } from "../../state/pool-members.js";
import type { PlacedDip, StateMachine } from "../../state/state-machine.js";

export interface Member extends ananta.v1.MemberStatus.$Properties {
  readonly dip: string;
  readonly host: string;
  readonly health: MemberHealth;
  readonly reason: string;
  readonly standby?: true;
  readonly verdict?: BadVerdict | "no-route" | "";
  readonly carriers?: (Pick<Member, "host" | "health" | "reason"> & { readonly serving: boolean })[];
}
type Health = Pick<Member, "health" | "reason" | "drainSecondsLeft" | "verdict">;

/** An agentless member gets the best health among its carriers. "silent" is last: it says nothing about the member. */
const BEST_FIRST: readonly MemberHealth[] = ["up", "pending", "down", "draining", "drained", "silent"];

/** The pool's item in the MUX view; null if MUXes do not have it yet. */
function itemOf({ ref }: PoolObject, state: StateMachine): MuxPoolItem | null {
  const [item] = state.muxItemsOf(ref);
  return item?.kind === "pool" ? item : null;
}

/** The members in their order, then former members that drain. */
export const memberStatus = (pool: PoolObject, state: StateMachine): Member[] =>
  memberRows(pool, state).map(([member]) => member);

/** Like `memberStatus`, with the DIP id of each member. */
export function memberRows(pool: PoolObject, state: StateMachine): readonly (readonly [Member, DipId | undefined])[] {
  const { spec, poolId } = pool;
  const item = itemOf(pool, state);
  const serving = new Set(item === null ? [] : servingMembers(item).flatMap((row) => [row.dipId, memberIdOf(row)]));
  const unrouted = new Set(item === null ? [] : passedOver(item).map(({ dipId }) => dipId));
  const drains = new Map(state.drainsOf(poolId).map((drain) => [drain.dipId, drain]));
  const rows = spec.members.map((member): readonly [Member, PlacedDip | null] => {
    const { dip } = member;
    const record = state.memberDip(pool, member);
    const host = record === null || record.hostId === null ? null : state.host(record.hostId);
    const withoutHost = (reason: string) =>
      [{ dip, host: "", health: "no-host", reason, serving: false }, null] as const;
    if (record === null || (host === null && !member.agentless)) return withoutHost("no host has registered it");
    if (host !== null && !isMeant(member, record))
      return withoutHost(`its backend on host ${host.name} has another identity`);
    const stateAt = (place: PlacedDip) => {
      const its = state.host(place.hostId!)!; // only DIPs with a host are passed
      const checked = healthOf(pool, member, place, drains.get(record.dipId) ?? null, state);
      const missing = checked.health === "up" && unrouted.has(place.dipId) ? state.missingRoute(pool, its) : null;
      const health: Health =
        missing === null ? checked : { health: "down", reason: noRouteText(missing), verdict: "no-route" };
      return { host: its.name, ...health, serving: serving.has(place.dipId) };
    };
    const epoch = item?.active?.dipId === record.dipId ? { activeEpoch: item.active.epoch } : {};
    if (host !== null) return [{ dip, ...stateAt(record), ...epoch, ...lastRunOf(pool, record.dipId, state) }, record];
    const all = state.carriers(pool, record.dipId).map(stateAt);
    const best = BEST_FIRST.map((is) => all.find(({ health }) => health === is)).find(Boolean);
    if (best === undefined) return [{ ...withoutHost(noCarrierText(pool, member, state))[0], agentless: true }, null];
    const carriers = all.map((one) => pick(one, "host", "health", "reason", "serving"));
    const via = viaText(all.map((one) => one.host));
    return [
      { dip, ...best, host: via, serving: serving.has(record.dipId), ...epoch, agentless: true, carriers },
      record,
    ];
  });
  // A database's health check passes only on the primary. Members that answer it with a failure are standbys.
  const isForOne =
    spec.allDown !== "failOpen" && !spec.commands && (spec.singleActive !== undefined || spec.tcpOnDown === "reset");
  const hasPrimary = isForOne && rows.filter(([{ health }]) => health === "up").length === 1;
  const members = rows.map(([member, dip]): Member => {
    const verdict =
      hasPrimary &&
      member.health === "down" &&
      dip &&
      (member.agentless ? member : state.memberHealth(poolId, dip.dipId))?.verdict;
    return verdict === "failing" ? { ...member, standby: true } : member;
  });
  const dipIds = spec.members.map((member) => state.memberDip(pool, member)?.dipId);
  const present = new Set(dipIds);
  const left = [...drains.values()].filter(({ dipId, leftPort }) => leftPort !== null && !present.has(dipId));
  const former = left.map((drain): Member => {
    const dip = state.dip(drain.dipId)!; // a DIP that drains is not forgotten
    const host = placeText(dip, state);
    const down = state.memberHealth(poolId, drain.dipId);
    const why = down === null ? "it has left the pool" : `it has left the pool, down (${down.reason})`;
    return {
      dip: dip.address,
      host,
      ...draining(why, drain, state.clusterTimeMs),
      serving: false,
      ...lastRunOf(pool, drain.dipId, state),
    };
  });
  const all = [...members, ...former];
  const shared = sharedAddresses(all);
  const ports = [...spec.members.map(({ port }) => port), ...left.map(({ leftPort }) => leftPort)];
  const ids = [...dipIds, ...left.map(({ dipId }) => dipId)];
  return all.map((member, at) => [shared.has(member.dip) ? { ...member, port: ports[at] ?? 0 } : member, ids[at]]);
}

export const CARRIER_NEEDS =
  "a carrier's agent must serve the server's own address, as after ananta join, and not only for another tenant";

const viaText = (hosts: readonly string[]): string => (hosts.length === 0 ? "" : `via ${hosts.join(",")}`);

/** Text for the field `host` in a former member's status: its host, or else its carriers. */
export function placeText({ dipId, tenant, address }: PlacedDip, state: StateMachine): string {
  const hostId = state.dipAt(tenant, address)?.hostId ?? null;
  return hostId === null ? viaText(state.hostsOfDip(dipId).map(({ name }) => name)) : (state.host(hostId)?.name ?? "");
}

function noCarrierText({ ref, spec }: PoolObject, { dip }: PoolMember, state: StateMachine): string {
  const others = state.ableHosts(ref.tenant, dip).filter(({ server }) => !server?.addresses.includes(dip));
  const named = others.filter(({ name }) => !spec.carriers?.length || spec.carriers.includes(name));
  const lack = spec.carriers?.length ? "none of the pool's carriers can carry it" : "no host can carry it";
  return (
    state.addressRefusal(ref.tenant, dip) ??
    (named.length > 0 ? "the tables of its carriers are full" : `${lack}; ${CARRIER_NEEDS}`)
  );
}

function lastRunOf({ poolId, spec }: PoolObject, dipId: DipId, state: StateMachine): Pick<Member, "lastRun"> {
  const run = spec.commands && state.lastRun(poolId, dipId);
  if (run === undefined) return {};
  const { command, role, epoch, reason, durationMs } = run;
  return { lastRun: { command, role, epoch, reason, durationMs } };
}

function healthOf(
  pool: PoolObject,
  { adminState, weight }: PoolMember,
  dip: PlacedDip,
  drain: Drain | null,
  state: StateMachine,
): Health {
  const host = state.host(dip.hostId!)!; // the caller has checked that the DIP has a host
  const is = (health: MemberHealth, reason: string): Health => ({ health, reason });
  if (adminState === "down") return is("down", "adminState is down");
  if (weight === 0) return draining("its weight is 0", drain, state.clusterTimeMs);
  if (host.isExpired) return is("silent", silentText(state.silentSinceMs(host.hostId)));
  if (host.drain !== undefined) return is("draining", `host ${host.name} is drained: ${host.drain.reason}`);
  const down = adminState === "none" && pool.spec.probe !== null ? state.memberHealth(pool.poolId, dip.dipId) : null;
  if (down === null) return is("up", "");
  if (down.verdict === "pending")
    return state.isHealthChecked(pool, dip.dipId)
      ? is("pending", isSilentText(down.reason) ? NOT_CHECKED : down.reason)
      : is("up", "");
  if (!isSilentText(down.reason)) return { ...is("down", down.reason), verdict: down.verdict ?? "" };
  return host.registeredIndex > down.index
    ? is("down", "its host is back; it waits for its first good health check")
    : is("silent", down.reason);
}

const noRouteText = (prefix: string): string =>
  prefix.endsWith("/0")
    ? "its host has lost its default route, or the link of it"
    : `its host has no route to clients in ${prefix}, or no link there`;

/** Health of a draining member. `drain` is null if there is no drain timeout, or the drain has not begun. */
function draining(why: string, drain: Drain | null, nowMs: number): Health {
  if (drain === null) return { health: "draining", reason: `${why}; its flows end by themselves` };
  if (drain.isOver) return { health: "drained", reason: `${why}; its flows have ended` };
  const drainSecondsLeft = Math.ceil((drain.endsMs - nowMs) / 1_000);
  return { health: "draining", reason: `${why}; ${drainSecondsLeft} s left`, drainSecondsLeft };
}

/** For each of `members` (from `memberStatus`), the reason why it does not serve; null if it serves without a fault. */
export const memberCauses = ({ spec }: PoolObject, members: readonly Member[]): readonly (MemberCause | null)[] =>
  members.map((member, at) => memberCause(knownFacts(spec, member, at)));

/** The first fault of a member, with all members that share it; null: each serves, or is meant not to. */
export function memberFault(pool: PoolObject, members: readonly Member[]): PoolFault | null {
  const causes = memberCauses(pool, members);
  const first = causes.find((cause) => cause?.isIntended === false);
  if (!first) return null;
  const dips = members.filter((_, at) => causes[at]?.text === first.text).map(memberName);
  return { reason: first.code, message: `${listed(dips)}: ${first.text}; ${first.remedy}` };
}

export interface PoolFault {
  /** Machine-readable code, such as "AllDown". */
  readonly reason: string;
  readonly message: string;
}

/** Returns the pool's worst fault, or null. Draining members and standbys do not count as down. */
export function poolFault(pool: PoolObject, members: readonly Member[], state: StateMachine): PoolFault | null {
  const fault = (reason: string, message: string): PoolFault => ({ reason, message });
  const wanted = members.filter(({ health, standby }) => health !== "draining" && health !== "drained" && !standby);
  const up = wanted.filter(({ health }) => health === "up").length;
  const withoutHost = wanted.filter(({ health }) => health === "no-host");
  if (members.length === 0) return fault("NoMembers", "the pool has no members");
  if (withoutHost.length > 0)
    return fault(
      "MembersWithoutHost",
      `no host ${withoutHost.some(({ agentless }) => agentless) ? "runs or carries" : "runs"} ${listed(withoutHost.map(({ dip }) => dip))}: they get no traffic`,
    );
  if (wanted.length === 0) return fault("AllDraining", "every member drains: none takes new flows");
  if (up === 0) return fault("AllDown", `no member is up${failOpenText(pool, state)}`);
  if (itemOf(pool, state)?.active?.waiting) return fault("Switching", "the active member waits for its predecessor");
  return up < wanted.length ? fault("MembersDown", `${wanted.length - up} of ${wanted.length} are not up`) : null;
}

const LIKELY_CAUSES: Readonly<Record<BadVerdict, string>> = {
  pending: "their first health checks are under way",
  failing: "the service runs, so check what the health check asks and expects",
  unanswered: "a firewall may drop the health checks",
  closed: "nothing listens on the checked port, or a firewall rejects the health checks",
};

const FAILED_LOGIN = "the health check cannot log in, or a firewall drops it";
const CAUSES_OF_SILENCE: Partial<Record<HealthCheckProtocol, string>> = {
  command: "the health check's command does not start or end",
  mysql: FAILED_LOGIN,
  redis: FAILED_LOGIN,
};

/** Message suffix saying that the pool fails open, with the likely cause; "" if it does not fail open. */
export function failOpenText(pool: PoolObject, state: StateMachine): string {
  const item = itemOf(pool, state);
  if (item === null || !failsOpen(item)) return "";
  const serving = servingMembers(item);
  const { verdict, silent } = serving[0]!; // `failsOpen` has found one
  const ofProtocol = verdict === "unanswered" && pool.spec.probe && CAUSES_OF_SILENCE[pool.spec.probe.protocol];
  const ofHealthCheck = ofProtocol || (verdict && LIKELY_CAUSES[verdict]);
  const cause = silent ? ": no host of the pool answers" : ofHealthCheck ? `: ${ofHealthCheck}` : "";
  return `; it fails open, to ${countOf(serving)} of ${pool.spec.members.length} members${cause}`;
}
