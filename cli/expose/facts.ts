/** Finds out which machines serve an exposed port. The Managers say who gets new flows, and hosts try the port. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { addressOf } from "../../lib/objects/chosen-address.js";
import { protocolNumber } from "../../lib/objects/vip.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ClusterView } from "../status/cluster-view.js";
import type { Stored } from "../objects/updating.js";
import { poolSpecIn } from "../objects/written.js";
import { type ExposedPort, isSeveral } from "./ports.js";

/** Hosts answer within 5 s. */
const CHECK_LIMITS = { timeoutMs: 10_000, hedgeMs: 5_000 };
/** Clients from the ranges for documentation. Hosts only say what they would do with their packets. */
const CLIENTS = { ipv4: "192.0.2.200", ipv6: "2001:db8::200" };
/** Stands for all ports. Hosts send nothing to a UDP port, and the discard service has hardly a rule of its own. */
const ANY_PORT = { protocol: "udp", port: 9 } as const;

export interface Machine {
  readonly dip: string;
  /** Empty: no host runs it. */
  readonly host: string;
  /**
   *   serving      it gets new flows, and its service was seen to take them
   *   unchecked    it gets new flows, and nothing shows whether its service runs
   *   standby      it is meant to get no new flows until it takes over: a backup, a replica, or not the active member
   *   draining     an operator keeps new flows from it
   *   out          it cannot serve
   *   unsettled    its first probe is under way, or MUXes and host disagree, as before a probe has noticed a failure
   */
  readonly state: "serving" | "unchecked" | "standby" | "draining" | "out" | "unsettled";
  /** Empty if it is "serving" or "unchecked". */
  readonly reason: string;
  /** True if it is not up, and serves all the same: its pool fails open, and its service was seen to take new flows. */
  readonly servesAnyway?: boolean;
}

/** Answer of a host about its machine. */
type Finding = "serving" | "unchecked" | { readonly fault: string };

/** State of each member. `port` null: for outbound flows, which need no service. */
export async function machinesAt(
  client: Client,
  view: ClusterView,
  pool: Stored,
  target: { readonly address: IpAddress; readonly port: ExposedPort | null },
): Promise<readonly Machine[]> {
  const { address, port } = target;
  const findings = port === null ? null : await askHosts(client, pool, address, port);
  const spec = poolSpecIn(pool);
  const members = new Set<string>(spec?.members.map(({ dip }) => dip));
  const setDown = new Set<string>(
    spec?.members.filter(({ adminState }) => adminState === "down").map(({ dip }) => dip),
  );
  const hosts = new Map(view.hosts.map(({ host }) => [host.name, host]));
  return pool.status.members
    .filter(({ dip }) => members.has(dip))
    .map(({ dip, host, health, reason, serving, standby }): Machine => {
      const is = (state: Machine["state"], why = ""): Machine => ({ dip, host, state, reason: why });
      if (health === "no-host" || health === "silent") return is("out", reason);
      const trouble = troubleOf(hosts.get(host), port === null ? dip : null);
      if (trouble !== "") return is("unsettled", trouble);
      if (findings === null) return is("serving");
      if (health === "draining" || health === "drained" || setDown.has(dip)) return is("draining", reason);
      const finding = findings.get(dip) ?? "unchecked";
      if (health !== "up" && !standby) {
        const state = health === "pending" || finding === "serving" ? "unsettled" : "out";
        return { ...is(state, reason), servesAnyway: serving === true && finding === "serving" };
      }
      if (typeof finding === "object") return is(spec?.probe && !standby ? "unsettled" : "out", finding.fault);
      // Managers of older builds do not say who serves.
      return serving === false ? is("standby", reason === "" ? "stands by" : `stands by (${reason})`) : is(finding);
    });
}

/** Marks the machines that get new flows, and whose hosts cannot answer the clients on the Vip's network. */
export function withReturnPaths(machines: readonly Machine[], { status }: Stored): readonly Machine[] {
  const reason = status.conditions.find(({ type }) => type === "ReturnPath")?.message ?? "";
  return machines.map((one) =>
    one.state !== "draining" && status.unroutedHosts.includes(one.host)
      ? { ...one, state: "out", reason, servesAnyway: false }
      : one,
  );
}

/** Says that the pool fails open, with the likely cause if the Managers name one; null: it does not. */
export function failingOpen({ status }: Stored): string | null {
  if (!status.members.some(({ health, serving }) => serving === true && ["down", "pending"].includes(health)))
    return null;
  return status.conditions.find(({ reason }) => reason === "AllDown")?.message ?? "no member is up; it fails open";
}

/** `dip`: a machine that needs SNAT ports, or null. */
function troubleOf(host: ananta.v1.HostStatus | undefined, dip: string | null): string {
  return host?.problem || host?.unreached || host?.portShortages.find((one) => one.dip === dip)?.text || "";
}

/** Findings by DIP, for the first 64 members: the Managers check no more. */
async function askHosts(
  client: Client,
  { ref: { tenant }, status }: Stored,
  destination: IpAddress,
  ports: ExposedPort,
): Promise<ReadonlyMap<string, Finding>> {
  const { protocol, port } = ports.protocol === "all" ? ANY_PORT : { protocol: ports.protocol, port: ports.port };
  const source = { source: CLIENTS[familyOf(destination)], sourcePort: 40_000 };
  const flow = { protocol: protocolNumber(protocol), ...source, destination, destinationPort: port };
  const { response } = await client.read(operator.checkMembers, { flow }, CHECK_LIMITS);
  const serving = new Set(status.members.flatMap((member) => (member.serving ? member.dip : [])));
  const findingOf = async (member: ananta.v1.MemberCheck): Promise<Finding> => {
    if (!member.answered) return { fault: "its host does not answer" };
    const isExpected = member.drop === "not_active" && !serving.has(member.dip);
    // Security groups and `reach` may well refuse the imagined client, and let the real ones in.
    if (!isExpected && !["", "security_group", "outside_region"].includes(member.drop))
      return { fault: `its host drops new flows: ${member.drop}` };
    if (isSeveral(ports)) return "unchecked";
    return protocol === "tcp" ? tcpFinding(member) : udpFinding(client, tenant, member);
  };
  return new Map(await Promise.all(response.members.map(async (one) => [one.dip, await findingOf(one)] as const)));
}

function tcpFinding({ port, ports: [connection] }: ananta.v1.MemberCheck): Finding {
  if (connection?.result === "refused") return { fault: `nothing listens on port ${port}` };
  if (connection?.result === "silent") return { fault: `port ${port} does not answer` };
  return connection?.result === "open" ? "serving" : "unchecked";
}

async function udpFinding(client: Client, tenant: string, { dip, port }: ananta.v1.MemberCheck): Promise<Finding> {
  const { sockets } = (await client.read(operator.dipSockets, { tenant, dip }, CHECK_LIMITS)).response;
  if (!sockets || sockets.hiddenBecause !== "") return "unchecked";
  const listens = sockets.sockets.some(
    (one) => one.protocol === protocolNumber("udp") && one.port === port && ["*", dip].includes(one.address),
  );
  return listens ? "serving" : { fault: `nothing listens on port ${port}` };
}

const announcing = ({ muxes }: ClusterView) =>
  muxes.map(({ mux }) => mux).filter(({ state, drain }) => state === "live" && !drain);

/** Hardware address of another device that answers for the address; null: there is none. */
export const rivalOf = (address: string, view: ClusterView): string | null =>
  announcing(view)
    .map(({ counters }) => counters?.doubtedVips[address])
    .find(Boolean) ?? null;

/** Reason why packets for the Vip do not arrive at a MUX; null: they do. */
export function unreachable(vip: Stored, view: ClusterView): string | null {
  const failed = vip.status.conditions.find(
    ({ type, status }) => !status && ["Ready", "Announced", "RulesInForce"].includes(type),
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

/** True while a MUX asks its local network whether another machine has the address. */
export const isInDoubt = (address: IpAddress, view: ClusterView): boolean =>
  view.muxes.some(({ mux }) => mux.state === "live" && mux.counters?.doubtedVips[address] === "");
