/**
 * Explains why a pool member gets no new connections, for `expose`, `status`, `scope`, the API and the metrics.
 * `serving-members.ts` makes the decision itself. All callers use the Managers' state. `expose` and `scope` also ask
 * the member's host to try a connection, and so find faults that no health check looks for.
 */

/** The values of `MemberStatus.health`, which `proto/ananta/v1/operator.proto` explains. */
const HEALTHS = ["up", "down", "pending", "silent", "draining", "drained", "no-host"] as const;
export type MemberHealth = (typeof HEALTHS)[number];

/** A member's state as the Managers know it. */
export interface KnownFacts {
  readonly health: MemberHealth;
  /** The Managers' reason for a health other than "up". */
  readonly reason: string;
  /** True if the member gets new flows. Absent: the Managers are of an older build. */
  readonly serving?: boolean;
  /** The member is not up, and that is intended: another member is the primary. */
  readonly isStandby?: true;
  /** An operator has set the member's `adminState` to down. */
  readonly isSetDown: boolean;
  /** The health check goes to the service's own port, and that port is closed. */
  readonly isRefusing?: true;
  /** The member is down because its host has no route to the clients. */
  readonly lacksRoute?: true;
  /** The pool has `coldStandby`: the service runs only on the active member. */
  readonly isCold?: true;
  /** The member is down because a pool command has failed, or the service that the command has started. */
  readonly hasFailedRole?: true;
  /** The member is agentless: other hosts (carriers) forward its connections. */
  readonly isCarried?: true;
  /** The member's health is ignored, as for an inbound NAT port. Only the host's findings count. */
  readonly ignoresHealth?: true;
}

/** Result of a test connection that the member's host has tried. */
export interface HostFindings {
  readonly host: string;
  /** False: the host did not respond, and the fields below are empty. */
  readonly answered: boolean;
  /** Port of the backend that the service's packets get; 0: none. */
  readonly port: number;
  /** Reason for which the host drops a new connection of the client; "": it delivers it. */
  readonly drop: string;
  /** Ports of the backend that the host tried, the service's port first. */
  readonly ports: readonly { readonly port: number; readonly result: string }[];
  /** Length of the service's accept queue. `queueFull`: connections dropped during the test because it was full. */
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
  /** True if the operator intends this state: the member drains, is set down, or is a standby. */
  readonly isIntended: boolean;
}

const cause = (code: MemberCode, text: string, isIntended = false): MemberCause => {
  return { code, text, remedy: REMEDIES[code], isIntended };
};

/** Returns null for a member that serves without a fault. Of several causes, the first on a packet's path wins. */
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

/** `shouldServe` false: a `not_active` drop is expected, and is no fault. */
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

/** Number of tested ports to consider: only the service's own port if it is open on some member, otherwise all. */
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

/** Hosts through which a member serves: its own or, if it is agentless, the carriers that report the same health. */
export const workingHosts = ({ host, health, agentless, carriers }: PlacedStatus): readonly string[] =>
  agentless ? carriers.flatMap((one) => (one.health === health ? one.host : [])) : [host];

interface PlacedStatus extends MemberStatus {
  readonly host: string;
  readonly carriers: readonly { readonly host: string; readonly health: string }[];
}

/** True if the failure reason comes from a role change (`agent/health/role-changes.ts`). */
const isOfRole = (reason: string): boolean => /^(command |its check fail)/.test(reason);

/** `at` is the member's index in the pool's status. An unknown health, from a later build, counts as "down". */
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
