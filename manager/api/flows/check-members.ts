/** `ananta scope`: asks the hosts of a rule's members what they do with a new flow, and whether its service answers. */
import { groupBy } from "../../../lib/core/group-by.js";
import { pick } from "../../../lib/core/present.js";
import { hasPort } from "../../../lib/core/rule-ports.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { StateMachine } from "../../state/state-machine.js";
import type { PoolObject, VipObject } from "../../state/objects.js";
import { protocolsOf } from "../../../lib/objects/vip.js";
import { memberName, sharedAddresses } from "../../../lib/objects/member-names.js";
import { operator } from "../methods.js";
import { memberStatus } from "../objects/pool-status.js";
import { gather, type Question } from "../other-replicas.js";
import type { OperatorHandlers, Parts } from "../parts.js";
import { checkFlow } from "./explain-flow.js";
import { type FlowTuple, vipAt } from "./flow-decision.js";
import { natTarget, poolOf, type PoolPort, portsOfRule } from "./served-ports.js";

type Member = ananta.v1.MemberCheck.$Properties;
type FlowCheck = ananta.v1.FlowCheck.$Properties;

/** Maximum number of members in one answer. Each costs SYNs to its backend. */
const MEMBERS_MAX = 64;

const PROTOCOL_TCP = 6;

/** Members that may get a flow, and the rule that selects them. */
interface Target {
  readonly rule: string;
  readonly pool: PoolObject;
  readonly members: readonly PoolPort[];
}

const nameOf = ({ dip, memberPort }: Member): string => memberName({ dip, port: memberPort });

const CHECKS: Question<typeof operator.checkMembers, Member> = {
  method: operator.checkMembers,
  deadlineMs: 6_000, // a host answers within 5 s
  answersIn: ({ members }) => (members ?? []).filter(({ answered }) => answered).map((one) => [nameOf(one), one]),
  merge: better,
};

/** Picks between two carriers' answers. Prefers one that has seen the flow, then an open port, then no drop. */
function better(first: Member, second: Member): Member {
  const meritOf = ({ answered, packetsIn, drop, ports }: Member): number =>
    answered ? 1 + Number(!drop) + 2 * Number(ports?.[0]?.result === "open") + 4 * Number(Boolean(packetsIn)) : 0;
  return meritOf(second) > meritOf(first) ? second : first;
}

export const checkMembers: OperatorHandlers["checkMembers"] = async (parts, request) => {
  const flow = checkFlow(request.flow ?? {});
  const target = targetOf(parts.replica.state, flow);
  if (target === null) return {};
  const asked = askHosts(parts, flow, target);
  const here = asked.then((members) => new Map(CHECKS.answersIn({ members })));
  const answers = await gather(parts.replica, CHECKS, request, { here });
  const { ref } = target.pool;
  return {
    rule: target.rule,
    tenant: ref.tenant,
    pool: ref.name,
    members: (await asked).map((member) => answers.get(nameOf(member)) ?? member),
    leftOut: Math.max(0, target.members.length - MEMBERS_MAX),
  };
};

async function askHosts(
  { replica, agentStreams }: Parts,
  flow: FlowTuple,
  { pool, members }: Target,
): Promise<Member[]> {
  const { state } = replica;
  const others = otherPorts(pool, flow.destinationPort);
  const shared = sharedAddresses(memberStatus(pool, state));
  const asked = members.slice(0, MEMBERS_MAX).flatMap(({ dip, port, member }) => {
    const record = member === undefined ? state.dipAt(pool.ref.tenant, dip) : state.memberDip(pool, member);
    const ports = flow.protocol === PROTOCOL_TCP ? [...new Set([port, ...others])] : [];
    const name = { dip, ...(member && shared.has(dip) && { memberPort: member.port }) };
    const carriers = record?.hostId === null ? state.carriers(pool, record.dipId) : [];
    const alive = carriers.filter(({ hostId }) => hostId !== null && state.host(hostId)?.isExpired === false);
    return (alive.length > 0 ? alive : [carriers[0] ?? record]).map((place) => {
      const check: FlowCheck = { dipId: place?.dipId ?? 0, flow, connectPorts: ports };
      return { name, hostId: place?.hostId ?? null, ports, check };
    });
  });
  const answers = new Map<FlowCheck, ananta.v1.FlowCheckAnswer>();
  const hosts = new Set(asked.flatMap(({ hostId }) => hostId ?? []));
  await Promise.all(
    [...hosts].map(async (host) => {
      const checks = asked.filter(({ hostId }) => hostId === host).map(({ check }) => check);
      const done = await agentStreams.checkFlows(host, checks);
      for (const [at, answer] of (done ?? []).entries()) answers.set(checks[at] ?? {}, answer);
    }),
  );
  const all = asked.map(({ name, hostId, ports, check }): Member => {
    const answer = answers.get(check);
    const host = hostId === null ? "" : (state.host(hostId)?.name ?? "");
    if (answer === undefined) return { ...name, host, answered: false };
    const connected = answer.connected;
    return {
      ...name,
      host,
      answered: true,
      ...pick(answer, "port", "drop", "packetsIn", "packetsOut", "dipPackets", "probeChanges", "waiting", "queueFull"),
      ports: ports.map((port, at) => ({ port, result: connected[at] ?? "" })),
    };
  });
  return [...groupBy(all, nameOf).values()].map((ofMember) => ofMember.reduce(better));
}

/** Finds the rule or inbound NAT port in the same order as MUXes do. SNAT ranges have no members. */
function targetOf(state: StateMachine, flow: FlowTuple): Target | null {
  const vip = vipAt(state, flow.destination);
  if (vip === null) return null;
  const { protocol, destinationPort } = flow;
  const rules = vip.spec.rules.filter((rule) =>
    protocolsOf(rule.protocol).some((one) => one === protocol || one === 0),
  );
  const exact = rules.find((rule) => hasPort(rule, destinationPort));
  if (exact !== undefined) return ruleTarget(state, vip, exact, destinationPort);
  const nat = natTarget(vip, vip.spec.inboundNat, flow);
  if (nat !== null) {
    const pool = poolOf(state, vip, nat.rule.pool);
    return pool && { rule: nat.rule.name, pool, members: [{ dip: nat.dip, port: nat.rule.backendPort }] };
  }
  const all = rules.find(({ port }) => port === 0);
  return all === undefined ? null : ruleTarget(state, vip, all, destinationPort);
}

function ruleTarget(
  state: StateMachine,
  vip: VipObject,
  rule: VipObject["spec"]["rules"][number],
  destinationPort: number,
): Target | null {
  const pool = poolOf(state, vip, rule.pool);
  return pool && { rule: rule.name, pool, members: portsOfRule(rule, pool, destinationPort) };
}

/** Other ports to try on a backend. If one of them is open and the rule's port is not, the rule has a wrong port. */
const otherPorts = ({ spec }: PoolObject, destinationPort: number): readonly number[] =>
  [spec.probe?.port ?? 0, destinationPort].filter((port) => port !== 0);
