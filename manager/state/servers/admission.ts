/**
 * Decides whether a server may join, and as what. A Manager checks before it proposes, so that unauthenticated clients
 * cause no log entries. Every replica checks again when it applies the entry, to detect conflicts of concurrent joins.
 */
import { AnantaError, type ErrorCode } from "../../../lib/core/errors.js";
import { isServerRole, type ServerRole } from "../../../lib/core/join-token.js";
import { type ApplyContext, type Refusal, refuse } from "../apply/outcome.js";
import * as field from "../commands/command-fields.js";
import { MANAGERS_MAX, rolesOf, type Server, type ServerView, type Token, tokenState } from "./server-table.js";

const NEW_TOKEN = "make a new one on a server of the site: ananta token create";
const NODE_ID_MAX = 65_535;

export const ROLES = field.list(field.scalar<ServerRole>("a known role", isServerRole));

export const JOIN = {
  server: field.record({
    publicKey: field.text,
    name: field.label,
    address: field.address,
    /** Requested roles. Empty: all that the token grants. */
    roles: ROLES,
    raftPort: field.integer(1, 65_535),
    apiPort: field.integer(1, 65_535),
  }),
  /** Null for the site's first server, whose Manager has the node id `nodeIdMin`. */
  token: field.nullable(field.record({ id: field.text, secretHash: field.text })),
  /** Lowest node id that Raft has never had. */
  nodeIdMin: field.count,
  /** Wall clock of the Manager that received the request. */
  nowMs: field.count,
};

export type Join = field.ValuesOf<typeof JOIN>;

export interface AdmissionFacts {
  readonly servers: ServerView;
  /** True if a MUX or a host has this name. */
  readonly isProcessName: (name: string) => boolean;
}

export interface Admitted {
  readonly server: Server;
  /** Token that the join uses up; null: it needs none. */
  readonly token: Token | null;
}

const refusal = (code: ErrorCode, message: string): AnantaError => new AnantaError(code, message);

/** Returns the refusal instead of throwing it. If the join changes nothing, the result has the stored `Server`. */
export function admit(facts: AdmissionFacts, join: Join): Admitted | AnantaError {
  const { servers } = facts;
  const known = servers.withKey(join.server.publicKey);
  if (known !== null) return admitAgain(servers, known, join);
  const { roles: wanted } = join.server;
  const token = join.token === null ? null : validToken(servers, join.token, wanted, join.nowMs);
  if (token instanceof AnantaError) return token;
  if (token === null && servers.all().length > 0)
    return refusal("FAILED_PRECONDITION", "the site has its founder; further servers need a token");
  const roles = wanted.length > 0 || token === null ? wanted : rolesOf(token);
  const conflict = token === null ? null : conflictOf(servers.all(), facts.isProcessName, { ...join.server, roles });
  if (conflict !== null) return conflict;
  const nodeId = token === null ? join.nodeIdMin : nodeIdFor(servers, roles, join);
  if (nodeId === 0 && roles.every((role) => role === "manager"))
    return refusal("FAILED_PRECONDITION", `the site has its ${MANAGERS_MAX} Managers; join with the role mux or host`);
  const ofTenant = token?.tenant === undefined ? {} : { tenant: token.tenant };
  return { server: { ...join.server, ...ofTenant, roles, nodeId, joinedAtMs: join.nowMs, phase: "member" }, token };
}

/** Readmits a known key without a token. A server with the role manager but no Manager gets one if there is room. */
function admitAgain(servers: ServerView, known: Server, join: Join): Admitted | AnantaError {
  if (known.phase !== "member") return removedError(known);
  const { name, address, roles } = join.server;
  if (name !== known.name || address !== known.address || (roles.length > 0 && roles.join() !== known.roles.join())) {
    const joined = `${known.name} at ${known.address} with the roles ${known.roles.join(",")}`;
    return refusal("FAILED_PRECONDITION", `this server has joined as ${joined}; to change that, first: ananta leave`);
  }
  const nodeId = known.nodeId === 0 ? nodeIdFor(servers, known.roles, join) : known.nodeId;
  return { server: nodeId === known.nodeId ? known : { ...known, nodeId }, token: null };
}

export const removedError = ({ name }: Server): AnantaError =>
  new AnantaError(
    "PERMISSION_DENIED",
    `server ${name} was removed from the site; run ananta leave there, and join again`,
    {
      removed: true,
    },
  );

function validToken(
  servers: ServerView,
  { id, secretHash }: NonNullable<Join["token"]>,
  roles: readonly ServerRole[],
  nowMs: number,
): Token | AnantaError {
  const token = servers.token(id);
  // The time of this comparison tells nothing of the secret, because hashes are compared.
  if (token?.secretHash !== secretHash)
    return refusal("PERMISSION_DENIED", `the site does not know this token; copy it again, or ${NEW_TOKEN}`);
  const state = tokenState(token, nowMs);
  if (state !== "valid") {
    const why = { revoked: "was revoked", used: "is used up", expired: "has expired" }[state];
    return refusal("PERMISSION_DENIED", `token ${id} ${why}; ${NEW_TOKEN}`);
  }
  if (roles.every((role) => rolesOf(token).includes(role))) return token;
  const granted = rolesOf(token).join(",");
  return refusal("PERMISSION_DENIED", `token ${id} grants only the roles ${granted}; join with these, or ${NEW_TOKEN}`);
}

/** True if the server needs its address for itself. One with only the role operator listens on no port. */
const holdsAddress = ({ roles }: Join["server"]): boolean => roles.some((role) => role !== "operator");

function conflictOf(
  servers: readonly Server[],
  isProcessName: AdmissionFacts["isProcessName"],
  wanted: Join["server"],
): AnantaError | null {
  const { name, address } = wanted;
  const hasAddress = (one: Server): boolean => one.address === address && holdsAddress(one) && holdsAddress(wanted);
  const other = servers.find((one) => one.phase !== "removed" && (one.name === name || hasAddress(one)));
  if (other === undefined) {
    const message = `a MUX or host of the site is named ${name}; choose another name with --name`;
    return isProcessName(name) ? refusal("ALREADY_EXISTS", message) : null;
  }
  if (other.phase === "leaving")
    return new AnantaError("FAILED_PRECONDITION", `server ${other.name} is still being removed`, { retry: true });
  const remedy = `if that server is gone: ananta server remove ${other.name}`;
  return other.name === name
    ? refusal("ALREADY_EXISTS", `the server at ${other.address} is named ${name}; choose another --name, or ${remedy}`)
    : refusal("ALREADY_EXISTS", `server ${other.name} has the address ${address}; ${remedy}`);
}

/** Returns the refusal if another server has the new address of this one. */
export function moveError(servers: ServerView, moved: Server): AnantaError | null {
  const others = servers.all().filter(({ publicKey }) => publicKey !== moved.publicKey);
  return conflictOf(others, () => false, moved);
}

/** Returns the node id for the joining server's Manager; 0: it gets no Manager. */
function nodeIdFor(servers: ServerView, roles: readonly ServerRole[], { nodeIdMin }: Join): number {
  const managerCount = servers.members().filter(({ nodeId }) => nodeId !== 0).length;
  if (!roles.includes("manager") || managerCount >= MANAGERS_MAX) return 0;
  const next = servers.all().reduce((least, { nodeId }) => Math.max(least, nodeId + 1), nodeIdMin);
  return next <= NODE_ID_MAX ? next : 0;
}

/** Returns the refusal if the site would have no Manager without this server. */
export function lastManagerError(servers: ServerView, { name, nodeId }: Server): AnantaError | null {
  const others = servers.members().filter((one) => one.name !== name);
  if (nodeId === 0 || others.some((one) => one.nodeId !== 0)) return null;
  const message = `${name} runs the only Manager of the site; first let another server join with the role manager`;
  return new AnantaError("FAILED_PRECONDITION", message, { isLast: others.length === 0 });
}

/**
 * Refuses the MUX or host of a removed server. A replica that has just started, or is behind, does not yet refuse the
 * server's key, and forwards the registration to the leader.
 */
export function refuseRemoved(context: ApplyContext, name: string): Refusal | null {
  const server = context.state.servers.named(name);
  if (server === null || server.phase === "member") return null;
  const { code, message, facts } = removedError(server);
  return refuse(context, code, message, facts);
}
