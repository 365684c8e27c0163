/** Handlers for what operators do to servers and tokens (proto/ananta/v1/servers.proto). */
import type { IpAddress } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { checkRoles, isTokenId, SERVER_ROLES } from "../../../lib/core/join-token.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { checkName } from "../../projection/registration.js";
import type { ReplicaView } from "../../replica-view.js";
import { isIdentityOf, type Server, type Token, tokenState } from "../../state/servers/server-table.js";
import { actorOf } from "../audit.js";
import type { ServerHandlers } from "../parts.js";
import { caStatus } from "./rotation.js";
import { remove } from "./removal.js";
import { caOf, commitChange, makerOf, newestState, serverMessage, wallMsOf } from "./server-state.js";

const TOKEN_SECONDS_MAX = 365 * 86_400;

/** This replica's addresses in its configuration. They exist, because a replica does not start without them. */
const ownAddresses = ({ config }: ReplicaView) => config.replicas.find(({ nodeId }) => nodeId === config.nodeId)!;

const portOf = (address: string): number => Number(address.slice(address.lastIndexOf(":") + 1));

export const registerFounder: ServerHandlers["registerFounder"] = async (parts, _request, call) => {
  const { replica } = parts;
  const { publicKey, name, address, roles } = caOf(parts).own;
  const { nodeId, raftAddress, apiAddress } = ownAddresses(replica);
  const ports = { raftPort: portOf(raftAddress), apiPort: portOf(apiAddress) };
  const server = { publicKey, name, address: address as IpAddress, roles, ...ports };
  await newestState(parts, call);
  const change = { kind: "join", server, token: null, nodeIdMin: nodeId, nowMs: wallMsOf(replica) } as const;
  if (replica.state.servers.withKey(publicKey) === null) await commitChange(replica, call, actorOf(call), change);
  return { server: serverMessage(replica, replica.state.servers.withKey(publicKey)!) }; // servers are never deleted
};

export const listServers: ServerHandlers["listServers"] = async (parts, { stale }, call) => {
  const { replica } = parts;
  if (!stale) await newestState(parts, call);
  const present = replica.state.servers.all().filter(({ phase }) => phase !== "removed");
  return {
    servers: present.map((server) => serverMessage(replica, server)),
    authority: parts.ca === undefined ? null : await caStatus(parts),
  };
};

export const removeServer: ServerHandlers["removeServer"] = async (parts, request, call) => {
  const { replica } = parts;
  const { name, dryRun, passedOn, keepToken } = request;
  checkName(name, "name");
  await newestState(parts, call);
  const server = replica.state.servers.named(name);
  if (server === null) throw new AnantaError("NOT_FOUND", `no server is named ${name}; ananta server list shows them`);
  const tokens = tokensKnownTo(server, replica, keepToken);
  const ownToken = tokens.revokedTokens.find((id) => id === server.tokenId);
  return { ...(await remove(replica, call, { server, actor: actorOf(call), dryRun, passedOn, ownToken })), ...tokens };
};

/** Lists the tokens with which a removed server could rejoin. Revoked ones count, so a retry gets the same answer. */
function tokensKnownTo(server: Server, replica: ReplicaView, keepsOwn: boolean) {
  const nowMs = wallMsOf(replica);
  const [revokedTokens, keptTokens]: [string[], string[]] = [[], []];
  for (const token of replica.state.servers.tokens()) {
    if (tokenState({ ...token, isRevoked: false }, nowMs) !== "valid") continue;
    const { id, createdBy, isRevoked } = token;
    const isOwn = id === server.tokenId;
    if (isIdentityOf(server, createdBy) || (isOwn && !keepsOwn)) revokedTokens.push(id);
    else if (!isRevoked && (isOwn || createdBy === undefined)) keptTokens.push(id);
  }
  return { revokedTokens, keptTokens };
}

export const createToken: ServerHandlers["createToken"] = async (
  parts,
  { id, secretHash, roles, lifeSeconds, usesMax, managersMax, tenant },
  call,
) => {
  const { replica } = parts;
  const { pin } = caOf(parts);
  if (!/^[0-9a-f]{64}$/.test(secretHash))
    throw new AnantaError("INVALID_ARGUMENT", "secret_hash: is not 64 hex digits");
  if (lifeSeconds < 1 || lifeSeconds > TOKEN_SECONDS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `life_seconds: ${lifeSeconds} is out of bounds; use 1 s to 365 days`);
  const nowMs = wallMsOf(replica);
  const token = {
    id: checkTokenId(id),
    secretHash,
    usesMax,
    roles: roles.length === 0 ? SERVER_ROLES : checkRoles(roles),
    expiresAtMs: nowMs + lifeSeconds * 1_000,
  };
  const ofTenant = tenant !== "" && { tenant: checkName(tenant, "tenant") };
  if (ofTenant && token.roles.some((role) => role === "manager" || role === "mux"))
    throw new AnantaError("INVALID_ARGUMENT", "roles: a token of a tenant grants only operator and host");
  await newestState(parts, call);
  const bounds = replica.state.has("tokenBounds") && {
    createdBy: actorOf(call),
    ...makerOf(call),
    ...(managersMax > 0 && { managersMax }),
  };
  await commitChange(replica, call, actorOf(call), { kind: "create-token", token, nowMs, ...bounds, ...ofTenant });
  return {
    token: tokenMessage(replica, replica.state.servers.token(id)),
    pin,
    apiAddress: ownAddresses(replica).apiAddress,
  };
};

export const listTokens: ServerHandlers["listTokens"] = async (parts, _request, call) => {
  const { replica } = parts;
  await newestState(parts, call);
  return { tokens: replica.state.servers.tokens().flatMap((token) => tokenMessage(replica, token) ?? []) };
};

export const revokeToken: ServerHandlers["revokeToken"] = async (parts, { id }, call) => {
  const { replica } = parts;
  checkTokenId(id);
  await newestState(parts, call);
  await commitChange(replica, call, actorOf(call), { kind: "revoke-token", id });
  return { token: tokenMessage(replica, replica.state.servers.token(id)) };
};

function checkTokenId(id: string): string {
  if (isTokenId(id)) return id;
  throw new AnantaError("INVALID_ARGUMENT", "id: is not the first 6 hex digits of a token");
}

export function tokenMessage(replica: ReplicaView, token: Token | null): ananta.v1.JoinToken.$Properties | null {
  if (token === null) return null;
  const { id, roles, expiresAtMs, usesMax, uses, createdBy = "", managersLeft = null, tenant = "" } = token;
  return {
    id,
    roles: [...roles],
    expiresAtMs,
    usesMax,
    uses,
    createdBy,
    managersLeft,
    tenant,
    state: tokenState(token, wallMsOf(replica)),
  };
}
