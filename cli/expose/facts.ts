/** Determines which backends serve an exposed port, from the pool's status and a port check by each host. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { addressOf } from "../../lib/objects/chosen-address.js";
import {
  type HostFindings,
  type KnownFacts,
  knownFacts,
  memberCause,
  triedPorts,
  workingHosts,
} from "../../lib/objects/member-cause.js";
import { protocolNumber } from "../../lib/objects/vip.js";
import { memberName } from "../../lib/objects/member-names.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ClusterView } from "../status/cluster-view.js";
import type { Stored } from "../objects/updating.js";
import { poolSpecIn } from "../objects/written.js";
import { type ExposedPort, isSeveral } from "./ports.js";

/** Time limits of the request for a port check. Hosts answer within 5 s. */
const CHECK_LIMITS = { timeoutMs: 10_000, hedgeMs: 5_000 };
/** Hypothetical clients, from the documentation prefixes. Hosts only report what they would do with them. */
const CLIENTS = { ipv4: "192.0.2.200", ipv6: "2001:db8::200" };
/** Port checked for an all-ports rule. Hosts send nothing to UDP ports, and 9 (discard) rarely has a rule. */
const ANY_PORT = { protocol: "udp", port: 9 } as const;

export interface Backend {
  readonly dip: string;
  /** Name of the backend's host; empty: no host has registered the backend. */
  readonly host: string;
  /** Present for an agentless member: the carrier hosts through which it is served. */
  readonly carriers?: readonly string[];
  /**
   *   serving      it gets new flows, and its port was found open
   *   unchecked    it gets new flows, and nothing shows whether its service runs
   *   standby      it is meant to get no new flows until it takes over: a backup, a replica, or not the active member
   *   draining     an operator keeps new flows from it
   *   out          it cannot serve
   *   unsettled    its first health check is pending, or MUXes and host disagree, as just after a failure
   */
  readonly state: "serving" | "unchecked" | "standby" | "draining" | "out" | "unsettled";
  /** Why the backend is in this state; empty for "serving" and "unchecked". */
  readonly reason: string;
  /** Advice for the operator. Absent: the backend has no fault, or `reason` says what to do. */
  readonly remedy?: string;
  /** True if the backend serves although it is not up: its pool fails open, and its port was found open. */
  readonly servesAnyway?: boolean;
}

/** Returns the state of each member. `port` is null for outbound flows, which need no listening service. */
export async function backendsAt(
  client: Client,
  view: ClusterView,
  pool: Stored,
  target: { readonly address: IpAddress; readonly port: ExposedPort | null },
): Promise<readonly Backend[]> {
  const { address, port } = target;
  const findings = port === null ? null : await askHosts(client, pool, address, port);
  const spec = poolSpecIn(pool);
  if (spec === null) return [];
  const hosts = new Map(view.hosts.map(({ host }) => [host.name, host]));
  return pool.status.members.slice(0, spec.members.length).map((member, at): Backend => {
    const [dip, host] = [memberName(member), member.host];
    const known = knownFacts(spec, member, at);
    if (member.agentless) {
      const carried = stateOf(
        known,
        known.health === "no-host" ? null : (findings?.get(dip) ?? null),
        spec.probe !== null,
      );
      // Carriers cannot list the backend's sockets, but a reply to a DNS or UDP health check proves it listens.
      const answers =
        carried.state === "unchecked" &&
        port?.protocol === "udp" &&
        ["dns", "udp"].includes(spec.probe?.protocol ?? "");
      return { dip, host, carriers: workingHosts(member), ...carried, ...(answers && { state: "serving" }) };
    }
    if (known.health === "no-host" || known.health === "silent") return { dip, host, ...stateOf(known, null, false) };
    const trouble = troubleOf(hosts.get(host), port === null ? member.dip : null);
    if (trouble !== "") return { dip, host, state: "unsettled", reason: trouble };
    if (findings === null) return { dip, host, state: "serving", reason: "" };
    return { dip, host, ...stateOf(known, findings.get(dip) ?? null, spec.probe !== null) };
  });
}

function stateOf(
  known: KnownFacts,
  found: HostFindings | null,
  hasHealthCheck: boolean,
): Omit<Backend, "dip" | "host"> {
  const cause = memberCause(known, found);
  const isOpen = found?.ports[0]?.result === "open";
  if (cause === null) return { state: isOpen ? "serving" : "unchecked", reason: "" };
  const { code, text, remedy, isIntended } = cause;
  if (isIntended) return { state: code === "standby" ? "standby" : "draining", reason: text };
  if (known.isStandby) return { state: "out", reason: text, remedy };
  if (known.health === "up") return { state: hasHealthCheck ? "unsettled" : "out", reason: text, remedy };
  const state = known.health === "pending" || isOpen ? "unsettled" : "out";
  return { state, reason: known.reason, remedy, servesAnyway: known.serving === true && isOpen };
}

/** Marks backends "out" if their host has no reply path to the Vip's network. Draining ones are skipped. */
export function withReturnPaths(backends: readonly Backend[], { status }: Stored): readonly Backend[] {
  const reason = status.conditions.find(({ type }) => type === "ReturnPath")?.message ?? "";
  return backends.map((one) =>
    one.state !== "draining" && status.unroutedHosts.includes(one.host)
      ? { dip: one.dip, host: one.host, state: "out", reason }
      : one,
  );
}

/** Returns a message if the pool fails open, with the likely cause if the Managers report one; else null. */
export function failingOpen({ status }: Stored): string | null {
  if (!status.members.some(({ health, serving }) => serving === true && ["down", "pending"].includes(health)))
    return null;
  return status.conditions.find(({ reason }) => reason === "AllDown")?.message ?? "no member is up; it fails open";
}

/** Returns the host's problem, or "". If `dip` is given, its shortage of SNAT ports counts too. */
function troubleOf(host: ananta.v1.HostStatus | undefined, dip: string | null): string {
  return host?.problem || host?.unreached || host?.portShortages.find((one) => one.dip === dip)?.text || "";
}

/** Has the hosts check the port. Returns results by member name, for at most 64 members (the Managers' limit). */
async function askHosts(
  client: Client,
  { ref: { tenant } }: Stored,
  destination: IpAddress,
  ports: ExposedPort,
): Promise<ReadonlyMap<string, HostFindings>> {
  const { protocol, port } = ports.protocol === "all" ? ANY_PORT : { protocol: ports.protocol, port: ports.port };
  const source = { source: CLIENTS[familyOf(destination)], sourcePort: 40_000 };
  const flow = { protocol: protocolNumber(protocol), ...source, destination, destinationPort: port };
  const { response } = await client.read(operator.checkMembers, { flow }, CHECK_LIMITS);
  const findingsOf = async (member: ananta.v1.MemberCheck): Promise<HostFindings> => {
    const { host, answered, waiting, queueFull } = member;
    // Ignore drops by security groups and `reach`: they may refuse the hypothetical client but not real ones.
    const drop = ["security_group", "outside_region"].includes(member.drop) ? "" : member.drop;
    const found = { host, answered, port: member.port, drop, waiting, queueFull, ports: [] };
    if (!answered || isSeveral(ports)) return found;
    if (protocol === "udp") return { ...found, ports: await udpPorts(client, tenant, member) };
    return { ...found, ports: member.ports.slice(0, triedPorts(response.members)) };
  };
  return new Map(
    await Promise.all(
      response.members.map(
        async (one) => [memberName({ dip: one.dip, port: one.memberPort }), await findingsOf(one)] as const,
      ),
    ),
  );
}

/** Checks a UDP port in the backend's socket list, as hosts send nothing to it. Empty: no list is available. */
async function udpPorts(
  client: Client,
  tenant: string,
  { dip, port }: ananta.v1.MemberCheck,
): Promise<HostFindings["ports"]> {
  const { sockets } = (await client.read(operator.dipSockets, { tenant, dip }, CHECK_LIMITS)).response;
  if (!sockets || sockets.hiddenBecause !== "") return [];
  const listens = sockets.sockets.some(
    (one) => one.protocol === protocolNumber("udp") && one.port === port && ["*", dip].includes(one.address),
  );
  return [{ port, result: listens ? "open" : "refused" }];
}

const announcing = ({ muxes }: ClusterView) =>
  muxes.map(({ mux }) => mux).filter(({ state, drain }) => state === "live" && !drain);

/** MAC address of another device that answers ARP or NDP for the address; null: there is none. */
export const rivalOf = (address: string, view: ClusterView): string | null =>
  announcing(view)
    .map(({ counters }) => counters?.doubtedVips[address])
    .find(Boolean) ?? null;

/** Reason why packets for the Vip do not arrive at a MUX; null: they do. */
export function unreachable(vip: Stored, view: ClusterView): string | null {
  const failed = vip.status.conditions.find(
    // Skip NoBgpSession: the MUXes' `notReady` reasons below are more specific.
    ({ type, status, reason }) =>
      !status && ["Ready", "Announced", "RulesInForce"].includes(type) && reason !== "NoBgpSession",
  );
  if (failed !== undefined) return failed.message;
  const address = addressOf(vip) ?? "";
  const rival = rivalOf(address, view);
  if (rival !== null)
    return `the device ${rival} has ${address} too; if that is your former balancer, stop it now, or else choose another address`;
  const lacks = announcing(view).map(({ name, counters }) =>
    (counters?.notReady ?? []).map((why) => `MUX ${name}: ${why}`),
  );
  return lacks.length > 0 && lacks.every(({ length }) => length > 0) ? lacks.flat().join("; ") : null;
}

/** True while a MUX runs duplicate address detection for the address on its local network. */
export const isInDoubt = (address: IpAddress, view: ClusterView): boolean =>
  view.muxes.some(({ mux }) => mux.state === "live" && mux.counters?.doubtedVips[address] === "");
