/** Answers questions of operators about new flows to this host's backends, for `ananta scope`. */
import { parseIpAddress } from "../../lib/core/address.js";
import type { DipId } from "../../lib/core/brands.js";
import type { SocketView } from "../kernel/network/backend-sockets.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import { ananta } from "../../proto/gen/wire.js";
import type { InboundAdmission } from "../dataplane/inbound-admission.js";
import type { PortAnswer } from "../dataplane/health-check-host.js";
import type { HealthHistoryEntry } from "../health/health.js";

type Check = ananta.v1.FlowCheck;
type Answer = ananta.v1.FlowCheckAnswer.$Properties;

/** Maximum numbers of checks per request and of ports per check. Every port costs a SYN to a backend. */
const CHECKS_MAX = 64;
const PORTS_MAX = 8;
/** Maximum number of listening sockets in an answer. */
const SOCKETS_MAX = 1_024;

export interface CheckedHost {
  admissionOf(dipId: DipId, tuple: FiveTuple): InboundAdmission;
  packetsOf(tuple: FiveTuple, dipId: DipId): { readonly packetsIn: number; readonly packetsOut: number };
  /** Newest changes of the backend's health, oldest first. */
  healthHistoryOf(dipId: DipId): readonly HealthHistoryEntry[];
  /** Number of packets to the backend and from it since the start. */
  packetsOfDip(dipId: DipId): number;
  /** Tests a backend's TCP port with a SYN. The service sees no connection. */
  checkPort(dipId: DipId, port: number): Promise<PortAnswer>;
  /** Listening sockets of a backend. */
  socketsOf(dipId: DipId): Promise<SocketView>;
  /** TCP ports of the backend that IPv4 VIPs lead to. */
  ipv4PortsOf(dipId: DipId): ReadonlySet<number>;
}

/** Resolves after at most 1.5 s, with one answer for each check. */
export function answerChecks(host: CheckedHost, checks: readonly Check[]): Promise<readonly Answer[]> {
  return Promise.all(
    checks.slice(0, CHECKS_MAX).map(async (check): Promise<Answer> => {
      const dipId = check.dipId as DipId;
      const tuple = check.flow ? tupleOf(check.flow) : null;
      if (tuple === null) return { port: 0, drop: "bad_ip_address" };
      const { port, drop } = host.admissionOf(dipId, tuple);
      const ports = check.connectPorts.slice(0, PORTS_MAX);
      const before = await host.socketsOf(dipId);
      const connected = await Promise.all(ports.map((one) => host.checkPort(dipId, one)));
      const after = connected.includes("silent") ? await host.socketsOf(dipId) : before;
      // A service may have several sockets at one port, such as one for each family.
      const services = after.sockets.filter((socket) => socket.protocol === "tcp" && socket.port === port);
      return {
        port,
        drop: drop ?? "",
        connected,
        ...host.packetsOf(tuple, dipId),
        dipPackets: host.packetsOfDip(dipId),
        probeChanges: host.healthHistoryOf(dipId).map((change) => ({ ...change })),
        waiting: services.reduce((sum, { waiting }) => sum + waiting, 0),
        queueFull: Math.max(0, after.listenOverflows - before.listenOverflows),
      };
    }),
  );
}

export async function backendSockets(host: CheckedHost, dipId: DipId): Promise<ananta.v1.MachineSockets.$Properties> {
  const { hiddenBecause, sockets: all } = await host.socketsOf(dipId);
  const unreachable = await ipv6OnlyPorts(host, dipId, all);
  const sockets = all.filter(({ protocol, port, isIpv6 }) => !(protocol === "tcp" && isIpv6 && unreachable.has(port)));
  const { PROTOCOL_TCP, PROTOCOL_UDP } = ananta.v1.Protocol;
  return {
    hiddenBecause: hiddenBecause ?? "",
    sockets: sockets.slice(0, SOCKETS_MAX).map(({ protocol, address, port, waiting }) => {
      return { address, port, waiting, protocol: protocol === "tcp" ? PROTOCOL_TCP : PROTOCOL_UDP };
    }),
  };
}

/** Returns the ports behind IPv4 VIPs that have only an IPv6 listener, and that refuse a test connection. */
async function ipv6OnlyPorts(
  host: CheckedHost,
  dipId: DipId,
  sockets: SocketView["sockets"],
): Promise<ReadonlySet<number>> {
  const served = host.ipv4PortsOf(dipId);
  const open = sockets.filter(
    ({ protocol, address, port }) => protocol === "tcp" && address === "*" && served.has(port),
  );
  const takesIpv4 = new Set(open.filter(({ isIpv6 }) => !isIpv6).map(({ port }) => port));
  const doubtful = [...new Set(open.map(({ port }) => port))].filter((port) => !takesIpv4.has(port));
  const answers = await Promise.all(
    doubtful.slice(0, CHECKS_MAX).map(async (port) => ({ port, answer: await host.checkPort(dipId, port) })),
  );
  return new Set(answers.filter(({ answer }) => answer === "refused").map(({ port }) => port));
}

function tupleOf(flow: ananta.v1.FiveTuple): FiveTuple | null {
  const source = parseIpAddress(flow.source);
  const destination = parseIpAddress(flow.destination);
  if (source === null || destination === null) return null;
  const { protocol, sourcePort, destinationPort } = flow;
  return { protocol, source, sourcePort, destination, destinationPort };
}
