/** Changes of servers and tokens: one command, with a row for each change. All are idempotent, and need no origin. */
import { AnantaError } from "../../../lib/core/errors.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { given } from "../../../lib/core/present.js";
import { FENCE_HOST } from "../apply/fence.js";
import { REMOVE_HOST, REMOVE_MUX } from "../apply/forget.js";
import { LEAVE_MUX } from "../apply/muxes.js";
import { refuse, succeed } from "../apply/outcome.js";
import * as field from "../commands/command-fields.js";
import { commandTable, defineCommand } from "../commands/command-table.js";
import { admit, JOIN, lastManagerError, moveError, removedError, ROLES } from "./admission.js";
import { defineChange } from "./change-row.js";
import { endedError, hasEnded, KEY_CHANGES, madeWith, MAKER } from "./key-changes.js";
import { isIdentityOf, tokenState } from "./server-table.js";

/** Maximum number of tokens. Those that are no longer valid stay until there is no room, to say why they fail. */
const TOKENS_MAX = 256;

const CREATE_TOKEN = defineChange({
  kind: "create-token",
  fields: {
    token: field.inline({
      id: field.text,
      secretHash: field.text,
      roles: ROLES,
      expiresAtMs: field.count,
      usesMax: field.count,
    }),
    nowMs: field.count,
    createdBy: field.optional(field.text, LEVEL_OF.tokenBounds),
    managersMax: field.optional(field.count, LEVEL_OF.tokenBounds),
    maker: MAKER,
    tenant: field.optional(field.label, LEVEL_OF.tenantTokens),
  },
  apply({ state }, { token, nowMs, createdBy, managersMax, maker, tenant }) {
    const { servers } = state;
    // The request may have been in flight when the removal began.
    const leaving = servers.all().find((server) => server.phase === "leaving" && isIdentityOf(server, createdBy));
    if (leaving !== undefined) return removedError(leaving);
    if (hasEnded(servers, maker)) return endedError();
    const known = servers.token(token.id);
    if (known?.secretHash === token.secretHash) return null;
    if (known !== null) return new AnantaError("ALREADY_EXISTS", `another token has the id ${token.id}; try again`);
    if (servers.tokens().length >= TOKENS_MAX) {
      const oldest = servers.tokens().find((one) => tokenState(one, nowMs) !== "valid");
      if (oldest === undefined)
        return new AnantaError("FAILED_PRECONDITION", `${TOKENS_MAX} tokens are valid; first: ananta token revoke ID`);
      servers.deleteToken(oldest.id);
    }
    servers.putToken({
      ...token,
      uses: 0,
      isRevoked: false,
      ...given({ createdBy, managersLeft: managersMax, tenant }),
      ...madeWith(state, maker),
    });
    return token.id;
  },
});

const REVOKE_TOKEN = defineChange({
  kind: "revoke-token",
  fields: { id: field.text },
  apply({ state: { servers } }, { id }) {
    const token = servers.token(id);
    if (token === null) return new AnantaError("NOT_FOUND", `no token has the id ${id}; ananta token list shows them`);
    servers.putToken({ ...token, isRevoked: true });
    return token.isRevoked ? null : id;
  },
});

const JOIN_SERVER = defineChange({
  kind: "join",
  fields: JOIN,
  apply({ state }, join) {
    const { servers, hosts, muxes } = state;
    const isProcessName = (name: string): boolean => hosts.named(name) !== null || muxes.named(name) !== null;
    const admitted = admit({ servers, isProcessName }, join);
    if (admitted instanceof AnantaError) return admitted;
    const { server, token } = admitted;
    if (server === servers.withKey(server.publicKey)) return null;
    servers.put(token !== null && state.has("tokenBounds") ? { ...server, tokenId: token.id } : server);
    if (token === null) return server.name;
    const managersLeft = token.managersLeft && token.managersLeft - Number(server.roles.includes("manager"));
    servers.putToken({ ...token, uses: token.uses + 1, ...given({ managersLeft }) });
    return server.name;
  },
});

const MOVE_SERVER = defineChange({
  kind: "move",
  level: LEVEL_OF.serverMoves,
  noun: "another address of a server",
  fields: { publicKey: field.text, address: field.address },
  apply({ state: { servers } }, { publicKey, address }) {
    const server = servers.withKey(publicKey);
    if (server?.phase !== "member" || server.address === address) return null;
    const refusal = moveError(servers, { ...server, address });
    if (refusal === null) servers.put({ ...server, address });
    return refusal ?? server.name;
  },
});

/** Begins the removal of a server, and revokes the tokens that it has created. */
const REMOVE_SERVER = defineChange({
  kind: "remove",
  fields: { publicKey: field.text },
  apply({ state: { servers } }, { publicKey }) {
    const server = servers.withKey(publicKey);
    if (server?.phase !== "member") return null;
    const refusal = lastManagerError(servers, server);
    if (refusal !== null) return refusal;
    servers.put({ ...server, phase: "leaving" });
    servers.revokeTokens(({ createdBy }) => isIdentityOf(server, createdBy));
    // Credentials created on a Manager's server stay valid: if that server is stolen, the CA must be rotated anyway.
    if (isIdentityOf(server, `operator/${server.name}`) && !server.roles.includes("manager"))
      servers.revokeMadeBy(`operator/${server.name}`);
    return server.name;
  },
});

/** Ends the removal, once the server is cut off. It may have no MUX or no host, whose commands then change nothing. */
const FORGET_SERVER = defineChange({
  kind: "forget",
  fields: { publicKey: field.text },
  apply(context, { publicKey }) {
    const { servers, muxes } = context.state;
    const server = servers.withKey(publicKey);
    if (server?.phase !== "leaving") return null;
    const { name } = server;
    const mux = muxes.named(name);
    if (mux !== null) LEAVE_MUX.apply(context, mux);
    REMOVE_MUX.apply(context, { name });
    FENCE_HOST.apply(context, { name, reason: "its server was removed" });
    REMOVE_HOST.apply(context, { name });
    servers.put({ ...server, phase: "removed" });
    return name;
  },
});

/** Records that an operator has removed the server's replica from the cluster. */
const RETIRE_MANAGER = defineChange({
  kind: "retire-manager",
  fields: { nodeId: field.integer(1, 65_535) },
  apply({ state: { servers } }, change) {
    const server = servers.members().find(({ nodeId }) => nodeId === change.nodeId);
    if (server !== undefined) servers.put({ ...server, nodeId: 0 });
    servers.revokeTokens(({ createdBy }) => createdBy === `manager/${change.nodeId}`);
    return server?.name ?? null;
  },
});

const CHANGES = commandTable([
  CREATE_TOKEN,
  REVOKE_TOKEN,
  JOIN_SERVER,
  MOVE_SERVER,
  REMOVE_SERVER,
  FORGET_SERVER,
  RETIRE_MANAGER,
  ...KEY_CHANGES,
]);

export type ServerChange = field.ValueOf<typeof CHANGES>;

export const CHANGE_SERVERS = defineCommand({
  kind: "change-servers",
  level: LEVEL_OF.servers,
  noun: "a change of servers or tokens",
  fields: { change: CHANGES },
  apply(context, { change }) {
    const outcome = CHANGES.rowOf(change).apply(context, change);
    if (outcome instanceof AnantaError) return refuse(context, outcome.code, outcome.message, outcome.facts);
    return succeed(context, { kind: "servers-changed", changed: outcome !== null, name: outcome ?? "" });
  },
});
