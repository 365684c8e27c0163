/**
 * Says why a member of a pool does not take new connections. `serving-members.ts` decides who does; this file explains
 * it for `expose`, `status`, `scope`, the API and the metrics. All of them know what the Managers know. `expose` and
 * `scope` also ask the member's host to try a connection, and so find faults that no health check looks for.
 */

/** The values of `MemberStatus.health`, which `proto/ananta/v1/operator.proto` explains. */
const HEALTHS = ["up", "down", "pending", "silent", "draining", "drained", "no-host"] as const;
export type MemberHealth = (typeof HEALTHS)[number];

/** A member's state as the Managers know it. */
export interface KnownFacts {
  readonly health: MemberHealth;
  /** The Managers' reason for a health other than "up". */
  readonly reason: string;
  /** True if it gets new flows. Absent: the Managers are of an older build. */
  readonly serving?: boolean;
  /** Another member is the primary, as the pool is meant to be. Absent: no. */
  readonly isStandby?: true;
  /** An operator has set its `adminState` to down. */
  readonly isSetDown: boolean;
  /** Its health check goes to the port of the service, and is refused. Absent: no. */
  readonly isRefusing?: true;
  /** It is down because its host cannot reach the clients. Absent: no. */
  readonly lacksRoute?: true;
  /** Its service runs only while it is the active member. Absent: no. */
  readonly isCold?: true;
  /** It is out because one of the pool's commands has failed, or the service that it has started. Absent: no. */
  readonly hasFailedRole?: true;
  /** It is agentless, and no agent runs it. Absent: no. */
  readonly isCarried?: true;
  /** Only the host's findings count, as for a port of inbound NAT. Absent: no. */
  readonly ignoresHealth?: true;
}

/** Findings of the member's host about one connection. */
export interface HostFindings {
  readonly host: string;
  /** False: the host did not answer the question, and the fields below are empty. */
  readonly answered: boolean;
  /** Port of the backend that the service's packets get; 0: none. */
  readonly port: number;
  /** Reason for which the host drops a new connection of the client; "": it delivers it. */
  readonly drop: string;
  /** Ports of the backend that the host tried, the service's port first. */
  readonly ports: readonly { readonly port: number; readonly result: string }[];
  /** Connections that wait for the service to accept them, and those dropped during the test because too many did. */
  readonly waiting: number;
  readonly queueFull: number;
}

export const REMEDIES = {
  "no-host": "start the agent of the backend's host, or remove the member: `ananta get hosts`",
  "no-carrier": "correct the pool's `carriers` or the tenant's `agentlessNetworks`, or remove the member",
  "host-silent":
    "`ananta get hosts` shows the host. New connections go to other members 1 s after its death, and 12 s after a stop of its agent",
  "out-of-service": "an operator has taken the member out: `ananta pool health` has the reason",
  "own-member":
    "test from a machine outside the pool; if members must reach their own VIP, set `hairpin: snat` in the VIP",
  "security-group": "allow this client in the security groups of the pool or the VIP",
  "wrong-backend-port":
    "set `backendPort` of the rule to the port of the service; it must not listen on localhost alone",
  "not-listening": "start the service, or set `backendPort` to its port; it must not listen on localhost alone",
  "probe-blocked": "add a rule with `peer: probe` to the security groups of the pool",
  "accept-queue-full": "the service accepts connections too slowly, or not at all: look at its load and its threads",
  "machine-silent":
    "look at the backend: its own firewall, a hung system, or a full accept queue (`ss -lnt`: Recv-Q above Send-Q)",
  "probe-down": "make the health check succeed, or correct the pool's `probe`",
  "no-route": "repair the link of its host, or give the host a route to the clients",
  "probe-pending": "wait for its first health check, or for its promotion",
  "command-failed": "mend the command or its service on the backend's host; it is tried again within a minute",
  standby: "it takes over when it is needed",
} as const;

export type MemberCode = keyof typeof REMEDIES;

export interface MemberCause {
  readonly code: MemberCode;
  /** Says what is wrong, without the member's name: "nothing listens on port 8080". */
  readonly text: string;
  readonly remedy: string;
  /** True if the operator wants it so: the member drains, is set down, or stands by. */
  readonly isIntended: boolean;
}

const cause = (code: MemberCode, text: string, isIntended = false): MemberCause => {
  return { code, text, remedy: REMEDIES[code], isIntended };
};

/** Returns null for a member that serves without a fault. The first cause on a packet's way decides. */
export function memberCause(known: KnownFacts, found: HostFindings | null = null): MemberCause | null {
  const { health, reason, ignoresHealth } = known;
  if (health === "no-host" && known.isCarried) return cause("no-carrier", reason);
  if (health === "no-host") return cause("no-host", "no host runs the backend");
  if (health === "silent") return cause("host-silent", reason);
  const isTakenOut = known.isSetDown || health === "draining" || health === "drained";
  if (isTakenOut && !ignoresHealth) return cause("out-of-service", reason, true);
  if (known.hasFailedRole && !ignoresHealth) return cause("command-failed", reason);
  const standsBy = known.isStandby === true || (health === "up" && known.serving === false);
  const isOff = known.isCold === true && known.serving === false;
  const fault = found && (dropCause(found, health === "up" && !standsBy) ?? (isOff ? null : portCause(found, known)));
  if (fault !== null || ignoresHealth) return fault;
  if (standsBy) return cause("standby", reason === "" ? "stands by" : `stands by (${reason})`, true);
  if (health === "up") return null;
  if (health === "pending") return cause("probe-pending", reason);
  if (known.lacksRoute) return cause("no-route", reason);
  const isClosed = known.isRefusing && found?.ports[0]?.result !== "open";
  return cause(isClosed ? "not-listening" : "probe-down", `the health check fails: ${reason}`);
}

/** `shouldServe` false: the host is right if it keeps packets from a member that is not the active one. */
function dropCause({ host, answered, drop }: HostFindings, shouldServe: boolean): MemberCause | null {
  if (!answered) return cause("host-silent", `host ${host} did not answer the Managers in time`);
  if (drop === "" || (drop === "not_active" && !shouldServe)) return null;
  if (drop === "hairpin")
    return cause("own-member", "the VIP leads back to the client itself, and the host drops that");
  if (drop === "security_group") return cause("security-group", "a security group does not allow this client");
  if (drop === "outside_region")
    return cause("security-group", "the VIP is bound to its region, and the client is in another one");
  return cause("out-of-service", `its host drops new connections (${drop})`);
}

function portCause({ port, ports, waiting, queueFull }: HostFindings, known: KnownFacts): MemberCause | null {
  const [service, ...others] = ports;
  if (service?.result === "refused") {
    const open = others.filter(({ result }) => result === "open").map((one) => one.port);
    if (open.length === 0) return cause("not-listening", `nothing listens on port ${port}`);
    return cause("wrong-backend-port", `nothing listens on port ${port}, but port ${open.join(" and ")} answers`);
  }
  if (service?.result === "blocked" && known.health === "down" && !known.isStandby)
    return cause("probe-blocked", `a security group drops the health check (${known.reason})`);
  if (queueFull > 0)
    return cause("accept-queue-full", `${waiting} connections wait at port ${port}, and its accept queue is full`);
  return service?.result === "silent" ? cause("machine-silent", `port ${port} does not answer`) : null;
}

/** Other ports show a wrong one in the rule only if no member serves that of the rule. */
export const triedPorts = (all: readonly Pick<HostFindings, "ports">[]): number =>
  all.some(({ ports }) => ports[0]?.result === "open") ? 1 : Infinity;

/** The part of a pool's spec that `knownFacts` reads, in the form of the state or of the API. */
interface PoolSpec {
  readonly members: readonly { readonly adminState: string }[];
  readonly probe?: { readonly port: number } | null;
  readonly commands?: { readonly coldStandby?: boolean | null } | null;
}

interface MemberStatus {
  readonly health: string;
  readonly reason: string;
  readonly serving?: boolean | null;
  readonly standby?: boolean;
  readonly verdict?: string;
  readonly agentless?: boolean | null;
}

/** Hosts on which a member works: its own, or those of its carriers that are as healthy as it is. */
export const workingHosts = ({ host, health, agentless, carriers }: PlacedStatus): readonly string[] =>
  agentless ? carriers.flatMap((one) => (one.health === health ? one.host : [])) : [host];

interface PlacedStatus extends MemberStatus {
  readonly host: string;
  readonly carriers: readonly { readonly host: string; readonly health: string }[];
}

/** True for the reasons of `agent/health/role-changes.ts`. */
const isOfRole = (reason: string): boolean => /^(command |its check fail)/.test(reason);

/** `at` is the member's index in the pool's status. A health that only a later build knows counts as "down". */
export function knownFacts(spec: PoolSpec, member: MemberStatus, at: number): KnownFacts {
  const { health, reason, serving, standby, verdict } = member;
  return {
    health: HEALTHS.find((one) => one === health) ?? "down",
    reason,
    isSetDown: spec.members[at]?.adminState === "down",
    ...(typeof serving === "boolean" && { serving }),
    ...(member.agentless === true && { isCarried: true }),
    ...(standby === true && { isStandby: true }),
    ...(verdict === "closed" && spec.probe?.port === 0 && { isRefusing: true }),
    ...(verdict === "no-route" && { lacksRoute: true }),
    ...(spec.commands?.coldStandby === true && { isCold: true }),
    ...(spec.commands && verdict === "unanswered" && isOfRole(reason) && { hasFailedRole: true }),
  };
}
