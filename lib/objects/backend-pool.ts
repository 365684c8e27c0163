/** BackendPool: the backends that share the load of a rule, and their health check. */
import { LEVEL_OF } from "../core/feature-level.js";
import { LEASE_MAX_MS, LEASE_MS } from "../core/lease-time.js";
import { IDENTITY_LENGTH_MAX, BACKEND_TEXT } from "../core/backend.js";
import type { Definition, LaterPart, ShownStatus } from "./definition.js";
import {
  address,
  choice,
  flag,
  integer,
  list,
  name,
  nullable,
  port,
  record,
  seconds,
  since,
  text,
  type ValueOf,
} from "./fields.js";
import { probe } from "./health-check.js";
import { checkCommands, memberCommands } from "./member-commands.js";
import { memberName, sharedAddresses } from "./member-names.js";
import type { Complain } from "./problems.js";
import { groupNames } from "./security-group.js";
import { fieldOf, findTwins } from "./unchecked.js";

/** Maximum number of members of a pool. With all fields set, they fill half of the size limit of one request. */
export const POOL_MEMBERS_MAX = 10_000;
/** Maximum number of members below feature level `LEVEL_OF.growingPools`. */
export const FIXED_MEMBERS_MAX = 655;
const MAX_MEMBERS_DEFAULT = 100;
/** Highest value of a member's `maxConnections`. */
export const CONNECTIONS_MAX = 1_000_000;
export const SLOW_START_SECONDS_MAX = 3_600;
/** Default and maximum of session affinity, as in Kubernetes. `ananta expose` has the same default. */
export const AFFINITY_SECONDS = { usual: 10_800, max: 86_400 } as const;
/** Maximum number of hosts that a pool names as carriers. */
export const CARRIERS_MAX = 8;

const DISPATCH_SCOPE = `For TCP rules with one port. Needs feature level ${LEVEL_OF.dispatch} of the cluster.`;

const member = record("a member with a dip", {
  dip: address("10.1.0.4", {
    description:
      "Address of a backend behind the VIPs (its DIP). From feature level 10 on, members with different ports may share it.",
  }),
  port: port({ absent: 0, description: "Port on this DIP, 1 to 65535. Left out: the rule's backend port." }),
  weight: integer("a weight", 0, 1_000, {
    default: 100,
    description: "Share of new flows, 0 to 1000; 0: none, and the member drains.",
  }),
  role: choice("a role", ["primary", "backup"], {
    default: "primary",
    description: "A backup serves only when too few primaries are up, see failoverPercent.",
  }),
  adminState: choice("a state", ["none", "up", "down"], {
    default: "none",
    description: "up or down overrides the health check; none: the health check decides.",
  }),
  identity: since(
    LEVEL_OF.dipIdentity,
    text("an identity", {
      lengthMax: IDENTITY_LENGTH_MAX,
      pattern: BACKEND_TEXT,
      advice: `write at most ${IDENTITY_LENGTH_MAX} ASCII characters without spaces`,
      description: `The member counts only while the DIP has this identity, such as the UID of a pod. Left out: any backend with the address. Needs feature level ${LEVEL_OF.dipIdentity} of the cluster.`,
    }),
  ),
  maxConnections: since(
    LEVEL_OF.dispatch,
    integer("a number of connections", 0, CONNECTIONS_MAX, {
      advice: `use 1 to ${CONNECTIONS_MAX}, or 0 for no limit`,
      default: 0,
      description: `Maximum number of the member's open connections, 1 to ${CONNECTIONS_MAX}; 0: no limit. Further ones go to other members. When all are full, SYNs are dropped and clients repeat them. ${DISPATCH_SCOPE}`,
    }),
  ),
  agentless: since(
    LEVEL_OF.agentlessMembers,
    flag("true lets hosts carry the connections of a backend without an agent", {
      default: false,
      description: `While no agent runs the backend, hosts of the site carry its connections. The backend then sees a carrier's address instead of the client's, replies pass that carrier, and a connection ends with it. Needs feature level ${LEVEL_OF.agentlessMembers} of the cluster.`,
    }),
  ),
});

const SHARED_LOAD = {
  what: "a pool without singleActive",
  isMet: ({ singleActive }: { readonly singleActive?: string }): boolean => singleActive === undefined,
};

const spec = record(
  "a mapping with members and maxMembers",
  {
    members: list("members", member, {
      max: POOL_MEMBERS_MAX,
      check: checkDips,
      default: [],
      isAlwaysShown: true,
      description: `The DIPs that share the load; at most ${POOL_MEMBERS_MAX}.`,
    }),
    maxMembers: integer("a number of members", 1, POOL_MEMBERS_MAX, {
      default: MAX_MEMBERS_DEFAULT,
      description: `Number of members that the hash table and the minPorts of Vips are planned for, 1 to ${POOL_MEMBERS_MAX}. The pool may outgrow it. Below feature level ${LEVEL_OF.growingPools} it is a limit of at most ${FIXED_MEMBERS_MAX}, fixed at creation.`,
    }),
    failoverPercent: integer("a share in percent", 0, 100, {
      default: 0,
      description: "Backups serve when fewer than this share of the primaries is up, in percent; 0: when none is.",
    }),
    backups: since(
      LEVEL_OF.firstBackup,
      choice("a choice of backups", ["all", "first"], {
        default: "all",
        description: `Which backups serve: all that are up, or only the first of them in members, as in HAProxy. Needs feature level ${LEVEL_OF.firstBackup} of the cluster, unless it is the default.`,
      }),
    ),
    allDown: choice("an action", ["failOpen", "drop", "reject"], {
      levels: { reject: LEVEL_OF.allDownReject },
      default: "failOpen",
      description: `When no member is up: new flows go to all members, are dropped, or get a TCP reset or "port unreachable". reject needs feature level ${LEVEL_OF.allDownReject} of the cluster.`,
    }),
    tcpOnDown: choice("an action", ["persist", "reset"], {
      default: "persist",
      description: "TCP flows of a member that goes down: left alone, or reset. UDP flows move to another member.",
    }),
    drainTimeoutSeconds: seconds(0, 3_600, {
      advice: "use 1 to 3600, or 0 to let flows end by themselves",
      default: 0,
      description:
        "How long a member of weight 0, or one that has left the pool, keeps its flows, 1 to 3600 seconds; then both ends of them are reset. 0: until they end by themselves.",
    }),
    probe: nullable(probe),
    securityGroups: groupNames("guard the DIPs"),
    singleActive: since(
      LEVEL_OF.singleActive,
      choice("a promise", ["available", "fenced"], {
        description: `Only one member serves, and traffic does not fail back (nopreempt). The member stays active until it fails, or until "ananta pool switch" names another. available: it fails over also without a majority of the Managers. fenced: two members never get data at the same time, and none does without a majority. Left out: all members that are up share the load. Needs feature level ${LEVEL_OF.singleActive} of the cluster.`,
      }),
    ),
    leaseSeconds: since(
      LEVEL_OF.leaseTimes,
      seconds(LEASE_MS / 1_000, LEASE_MAX_MS / 1_000, {
        default: LEASE_MS / 1_000,
        description: `Time for which the active member of a fenced pool serves without the Managers, ${LEASE_MS / 1_000} to ${LEASE_MAX_MS / 1_000} seconds. When its host dies, the next member waits that long, and a tenth more. Needs feature level ${LEVEL_OF.leaseTimes} of the cluster, unless it is the default.`,
      }),
    ),
    commands: memberCommands,
    redispatch: since(
      LEVEL_OF.dispatch,
      flag("false lets a member's refusal reach the client", {
        default: true,
        description: `A connection that its member refuses or does not answer goes to another member, and the client sees one handshake. ${DISPATCH_SCOPE}`,
      }),
    ),
    balance: since(
      LEVEL_OF.dispatch,
      choice("a method", ["hash", "leastConnections"], {
        default: "hash",
        description: `hash: the flow's hash chooses the member. leastConnections: among up to four members, the one with the fewest open connections for its weight gets it; rules with client affinity keep the hash. ${DISPATCH_SCOPE}`,
      }),
    ),
    slowStartSeconds: since(
      LEVEL_OF.dispatch,
      seconds(0, SLOW_START_SECONDS_MAX, {
        default: 0,
        description: `Time in which the share of a member that has come up rises to its full size, 1 to ${SLOW_START_SECONDS_MAX} seconds; 0: it gets its full share at once. ${DISPATCH_SCOPE}`,
      }),
    ),
    affinitySeconds: since(
      LEVEL_OF.stickyClients,
      seconds(0, AFFINITY_SECONDS.max, {
        default: 0,
        description: `Time after its last new flow for which a client stays at its member although the pool changes, 1 to ${AFFINITY_SECONDS.max} seconds; 0: the hash alone decides. For rules with the distribution clientIp or clientIpProtocol. Needs feature level ${LEVEL_OF.stickyClients} of the cluster.`,
      }),
    ),
    carriers: since(
      LEVEL_OF.agentlessMembers,
      list("names of hosts", name("name a host"), {
        max: CARRIERS_MAX,
        default: [],
        description: `Hosts that carry the connections of agentless members, at most ${CARRIERS_MAX}. A host can carry if its agent serves the server's own address, as after ananta join. Left out: up to 3 such hosts, first those beside a MUX. Needs feature level ${LEVEL_OF.agentlessMembers} of the cluster.`,
      }),
    ),
  },
  {
    check: checkCommands,
    needs: [
      { field: "carriers", what: "an agentless member", isMet: ({ members }) => members.some((one) => one.agentless) },
      { field: "members.maxConnections", ...SHARED_LOAD },
      { field: "redispatch", ...SHARED_LOAD },
      { field: "leaseSeconds", what: "singleActive fenced", isMet: ({ singleActive }) => singleActive === "fenced" },
      { field: "balance", ...SHARED_LOAD },
      { field: "slowStartSeconds", ...SHARED_LOAD },
      { field: "affinitySeconds", ...SHARED_LOAD },
      {
        field: "members.weight",
        what: "a pool without singleActive; there only 0 counts, and drains the member",
        isMet: ({ singleActive }, { value }) => singleActive === undefined || value === 0,
      },
      {
        field: "members.adminState",
        what: "a health check to override; without one, only down counts",
        isMet: ({ probe }, { value }) => probe !== null || value !== "up",
      },
      { field: "backups", ...SHARED_LOAD },
      { field: "backups", what: "a member with role backup", isMet: ({ members }) => members.some(isBackup) },
      { field: "failoverPercent", ...SHARED_LOAD },
      { field: "failoverPercent", what: "a member with role backup", isMet: ({ members }) => members.some(isBackup) },
      {
        field: "failoverPercent",
        what: "to be more than the share of one primary; backups serve anyway when none is up",
        isMet: ({ members, failoverPercent }) => members.filter((one) => !isBackup(one)).length * failoverPercent > 100,
      },
      {
        field: "tcpOnDown",
        what: "a health check, or another way for a member to go down",
        // Below `memberFacts`, a member of an unresponsive host drains instead of going down if the pool fails open.
        isMet: ({ probe, allDown, members }, { level }) =>
          level >= LEVEL_OF.memberFacts ||
          probe !== null ||
          allDown !== "failOpen" ||
          members.some(({ adminState }) => adminState === "down"),
      },
    ],
  },
);

export const POOL_FIELDS = spec.fields;

export type PoolMember = ValueOf<typeof member>;
export type BackendPoolSpec = ValueOf<typeof spec>;

export const BACKEND_POOL: Definition<BackendPoolSpec> = {
  description:
    "The backends (DIPs) that share the load of a rule. With spec.singleActive one serves, and traffic does not fail back.",
  level: 1,
  aliases: ["pools", "pool"],
  spec,
  laterPart: (pool) => sharedAddress(pool) ?? largeSize(pool),
  columns: {
    MEMBERS: ({ members }) => members.length,
    HOSTED: fraction(({ host }) => host !== ""),
    UP: fraction(({ health }) => health === "up"),
    MAX: plannedMembers,
  },
  wideColumns: { DIPS: ({ members }) => members.map(({ dip, port }) => (port === 0 ? dip : `${dip}:${port}`)) },
};

const isBackup = ({ role }: PoolMember): boolean => role === "backup";

/** Cache for `agentlessMembers`. Specs are immutable, so entries never become stale. */
const agentlessOf = new WeakMap<BackendPoolSpec, readonly PoolMember[]>();

/** Cached, because it is needed for every rule that names the pool. */
export function agentlessMembers(pool: BackendPoolSpec): readonly PoolMember[] {
  return agentlessOf.getOrInsertComputed(pool, () => pool.members.filter(({ agentless }) => agentless));
}

/** Number of members for which hash tables and guaranteed SNAT ports are sized. */
export function plannedMembers({ members, maxMembers }: BackendPoolSpec): number {
  return Math.max(maxMembers, members.length);
}

/** Returns a column such as "2/3": members for which `counts` is true, of all. Removed, draining ones are ignored. */
function fraction(counts: (member: ShownStatus["members"][number]) => boolean) {
  return ({ members }: BackendPoolSpec, status: ShownStatus): string => {
    return `${status.members.slice(0, members.length).filter(counts).length}/${members.length}`;
  };
}

function checkDips(members: unknown, complain: Complain): void {
  findTwins(
    members,
    (member) => {
      const [dip, port] = [fieldOf(member, "dip"), fieldOf(member, "port")];
      return dip === null ? null : memberName({ dip: `${dip}`, port: typeof port === "number" ? port : 0 });
    },
    ({ at, first, identity }) =>
      complain(
        [at, "dip"],
        `${identity} is spec.members[${first}] already; list each DIP once, or with different ports`,
      ),
  );
}

function sharedAddress({ members }: BackendPoolSpec): LaterPart | null {
  const [dip] = sharedAddresses(members);
  return dip === undefined
    ? null
    : { path: "spec.members", level: LEVEL_OF.portDips, subject: `${dip} in several members` };
}

function largeSize({ members, maxMembers }: BackendPoolSpec): LaterPart | null {
  const level = LEVEL_OF.growingPools;
  if (members.length > maxMembers)
    return { path: "spec.members", level, subject: `${members.length} members exceed maxMembers ${maxMembers}, which` };
  return maxMembers > FIXED_MEMBERS_MAX
    ? { path: "spec.maxMembers", level, subject: `more than ${FIXED_MEMBERS_MAX}` }
    : null;
}
