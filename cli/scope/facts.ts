/** Facts about one service that `ananta scope` reads from the Managers, in the types of this folder. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { nullIf } from "../../lib/core/errors.js";
import { pick } from "../../lib/core/present.js";
import { portsText } from "../../lib/core/rule-ports.js";
import { type HostFindings, type KnownFacts, knownFacts, triedPorts } from "../../lib/objects/member-cause.js";
import { ananta } from "../../proto/gen/wire.js";
import { readObjects } from "../objects/read-objects.js";
import { clusterView, muxProblem } from "../status/cluster-view.js";
import type { Flow } from "../flows/five-tuple.js";
import { hostFault } from "../status/host-problems.js";
import { vipRefOf } from "../objects/vip-address.js";
import { metadataOf, poolSpecOf, statusOf, vipSpecOf } from "../../lib/client/message-parts.js";

/** A member of the pool, as the Managers and its host see it. */
export interface MemberFacts extends KnownFacts, HostFindings {
  readonly dip: string;
  /** Present if another member has the same address. */
  readonly memberPort?: number;
  /** Packets of the tested flow to the backend and from it. */
  readonly packetsIn: number;
  readonly packetsOut: number;
  /** Packets to the backend and from it since the start of the agent. */
  readonly dipPackets: number;
  /** The member's latest health check transitions, oldest first. */
  readonly probeChanges: readonly { readonly ageMs: number; readonly healthy: boolean; readonly reason: string }[];
}

export interface ServiceFacts {
  /** Name of the VIP; null: the address is no VIP. */
  readonly vip: { readonly tenant: string; readonly name: string } | null;
  /** Why the VIP is not announced; "": it is. */
  readonly notAnnounced: string;
  /** True if `notAnnounced` is due to missing BGP sessions. Routers may still have a stale or static route. */
  readonly lacksSessions?: boolean;
  /** Ports of the VIP, one text for each protocol that has some: "TCP port 80, 443". */
  readonly ports: readonly string[];
  /** Name of the rule that matches the port; "": none does. */
  readonly rule: string;
  readonly pool: string;
  readonly members: readonly MemberFacts[];
  /** True if a load-balancing rule matches the port and its pool fails open. Inbound NAT ignores health. */
  readonly isAllDown: boolean;
  /** Number of members that were not checked. */
  readonly leftOut: number;
}

/** Problems of the site that concern all services, one sentence each. */
export interface SiteFacts {
  readonly muxes: readonly string[];
  /** Backends that lack SNAT ports for outbound connections; at most ten per host. */
  readonly withoutPorts: readonly { readonly host: string; readonly dip: string; readonly text: string }[];
  readonly hosts: readonly HostFacts[];
}

export interface HostFacts {
  readonly name: string;
  /** Sentence that says since when the host has been unresponsive; "": it responds. */
  readonly silent: string;
  /** Present if the host answers the Managers, but packets do not get through it. */
  readonly fault?: { readonly isOfTunnel: boolean; readonly text: string };
  /** The host's backends. `tenant` is null if the replica is too old to report it. */
  readonly backends: readonly { readonly tenant: string | null; readonly dip: string }[];
}

export async function readSite(client: Client): Promise<SiteFacts> {
  const { replicas, muxes, hosts } = clusterView(await client.survey(), client.clock.wallMs());
  const allAnswer = replicas.every(({ answer }) => answer !== null);
  return {
    muxes: muxes.flatMap((row) => muxProblem(row, allAnswer)),
    withoutPorts: hosts.flatMap(({ host }) =>
      host.portShortages.map(({ dip, text }) => ({ host: host.name, dip, text })),
    ),
    hosts: hosts.map(({ host }) => ({
      name: host.name,
      silent: host.silent,
      ...(host.problem || host.unreached ? { fault: { isOfTunnel: !host.problem, text: hostFault(host) } } : {}),
      backends: host.dips.map((dip, at) => ({ tenant: host.dipTenants[at] ?? null, dip })),
    })),
  };
}

/** Path of one flow, as the MUXes see it. */
export interface FlowFacts {
  /** Backend that gets the flow; "": none. */
  readonly dip: string;
  readonly muxes: readonly {
    readonly mux: string;
    readonly answered: boolean;
    readonly inFlowTable: boolean;
    /** Packets to the VIP since the start of the MUX. */
    readonly vipPackets: number;
  }[];
}

/** Timeout in ms for the hosts' checks of members, which wait for unresponsive backends. */
const CHECK_TIMEOUT_MS = 14_000;

/** DIPs of all pools that the VIP's rules name. */
export async function membersOfVip(client: Client, vip: DecodedObject): Promise<readonly string[]> {
  const names = new Set(vipSpecOf(vip).rules.map(({ pool }) => pool));
  const pools = await readObjects(client, { kind: "BackendPool", tenant: metadataOf(vip).tenant });
  return pools
    .filter((pool) => names.has(metadataOf(pool).name))
    .flatMap((pool) => poolSpecOf(pool).members.map(({ dip }) => dip));
}

export async function readService(client: Client, flow: Flow): Promise<ServiceFacts> {
  const vip = await vipAt(client, flow.destination);
  const nothing = { notAnnounced: "", ports: [], rule: "", pool: "", members: [], isAllDown: false, leftOut: 0 };
  if (vip === null) return { vip: null, ...nothing };
  const { response } = await client.read(
    operator.checkMembers,
    { flow },
    { timeoutMs: Math.max(CHECK_TIMEOUT_MS, client.timeoutMs), hedgeMs: CHECK_TIMEOUT_MS / 2 },
  );
  const { tenant, pool, rule } = response;
  const stored = pool === "" ? new ananta.v1.Object() : await readPool(client, { tenant, name: pool });
  const status = statusOf(stored).members;
  const announced = vip.status?.conditions?.find(({ type }) => type === "Announced");
  const isBalanced = vipSpecOf(vip).rules.some(({ name }) => name === rule);
  const portCount = triedPorts(response.members);
  const isNoneUp = status.every(({ health }) => health === "down"); // older Managers omit `serving`
  return {
    vip: { tenant: metadataOf(vip).tenant, name: metadataOf(vip).name },
    notAnnounced: announced === undefined || announced.status ? "" : announced.message,
    ...(announced?.reason === "NoBgpSession" && { lacksSessions: true }),
    ports: [...portsOf(vip, "tcp"), ...portsOf(vip, "udp")],
    rule,
    pool,
    leftOut: response.leftOut,
    isAllDown: isBalanced && status.some(({ health, serving }) => health === "down" && (serving ?? isNoneUp)),
    members: response.members.map((member) => memberFacts(member, stored, { isBalanced, portCount })),
  };
}

/** Asks which backend the flow gets, and which MUXes have seen it. */
export async function readFlow(client: Client, flow: Flow): Promise<FlowFacts> {
  const { response } = await client.read(operator.explainFlow, { flow });
  // The pool may have changed since the MUX chose the backend.
  const chosen = response.muxes.find(({ inFlowTable, dip }) => inFlowTable && dip);
  return {
    dip: chosen?.dip ?? response.dip,
    muxes: response.muxes.map(({ mux, answered, inFlowTable, vipPackets }) => ({
      mux,
      answered,
      inFlowTable,
      vipPackets,
    })),
  };
}

/** VIP with this address, or null. */
export async function vipAt(client: Client, address: string): Promise<DecodedObject | null> {
  const ref = await vipRefOf(client, { vip: address }).catch(nullIf("NOT_FOUND"));
  if (ref === null) return null;
  const { response } = await client.read(operator.get, { ref: { kind: "Vip", ...ref } });
  return response.object ?? null;
}

async function readPool(
  client: Client,
  ref: { readonly tenant: string; readonly name: string },
): Promise<DecodedObject> {
  const { response } = await client.read(operator.get, { ref: { kind: "BackendPool", ...ref } });
  return response.object ?? new ananta.v1.Object();
}

/** Placeholder status for a member that has left the pool since its host checked it. */
const GONE = { health: "drained", reason: "it has left the pool" };

function memberFacts(
  member: ananta.v1.MemberCheck,
  pool: DecodedObject,
  { isBalanced, portCount }: { readonly isBalanced: boolean; readonly portCount: number },
): MemberFacts {
  const { members } = statusOf(pool);
  const at = members.findIndex(({ dip, port }) => dip === member.dip && (port === member.memberPort || !isBalanced));
  const known = knownFacts(poolSpecOf(pool), members[at] ?? GONE, at);
  const waits = known.health === "up" && known.serving === false && member.drop === "not_active";
  return {
    dip: member.dip,
    ...(member.memberPort > 0 && { memberPort: member.memberPort }),
    host: member.host,
    ...known,
    ...(waits && { isStandby: true }),
    ...((!isBalanced || at < 0) && { ignoresHealth: true }),
    ...pick(member, "answered", "port", "drop"),
    ports: member.ports.slice(0, portCount).map(({ port, result }) => ({ port, result })),
    ...pick(member, "packetsIn", "packetsOut", "dipPackets"),
    probeChanges: member.probeChanges.map((change) => pick(change, "ageMs", "healthy", "reason")),
    waiting: member.waiting,
    queueFull: member.queueFull,
  };
}

function portsOf(object: DecodedObject, protocol: "tcp" | "udp"): readonly string[] {
  const { RULE_PROTOCOL_TCP, RULE_PROTOCOL_UDP, RULE_PROTOCOL_TCP_UDP, RULE_PROTOCOL_ALL } = ananta.v1.RuleProtocol;
  const own = protocol === "tcp" ? RULE_PROTOCOL_TCP : RULE_PROTOCOL_UDP;
  const takes = new Set<number>([own, RULE_PROTOCOL_TCP_UDP, RULE_PROTOCOL_ALL]);
  const vip = vipSpecOf(object);
  const rules = vip.rules.filter((rule) => takes.has(rule.protocol));
  const natPorts = vip.inboundNat.filter((nat) => (nat.protocol === "udp") === (protocol === "udp"));
  const ports = [...rules.map((rule) => (rule.port ? portsText(rule) : "all")), ...natPorts.map((nat) => nat.ports)];
  return ports.length === 0 ? [] : [`${protocol.toUpperCase()} port ${ports.join(", ")}`];
}
