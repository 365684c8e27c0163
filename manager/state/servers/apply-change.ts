/** Applies the changes of servers and tokens. */
import { assertNever } from "../../../lib/core/assert.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { fenceHost } from "../apply/fence.js";
import { removeHost, removeMux } from "../apply/forget.js";
import { leaveMux } from "../apply/muxes.js";
import { type ApplyContext, refuse, succeed } from "../apply/outcome.js";
import type { CommandResult } from "../commands/results.js";
import { admit, lastManagerError, removedError } from "./admission.js";
import type { ChangeServersCommand, Join, ServerChange } from "./server-changes.js";
import { type ServerTable, tokenState } from "./server-table.js";

/** Maximum number of tokens. Those that are no longer valid stay until there is no room, to say why they fail. */
const TOKENS_MAX = 256;

/** Name of the server or token that has changed; null: all was as asked already. */
type Outcome = string | null | AnantaError;

export function changeServers(context: ApplyContext, { change }: ChangeServersCommand): CommandResult {
  const outcome = outcomeOf(context, change);
  if (outcome instanceof AnantaError) return refuse(context, outcome.code, outcome.message, outcome.facts);
  return succeed(context, { kind: "servers-changed", changed: outcome !== null, name: outcome ?? "" });
}

/**
 * Refuses the MUX or host of a removed server. A replica that has just started, or is behind, does not yet refuse the
 * server's key, and passes its hello on.
 */
export function refuseRemoved(context: ApplyContext, name: string): CommandResult | null {
  const server = context.state.servers.named(name);
  if (server === null || server.phase === "member") return null;
  const { code, message, facts } = removedError(server);
  return refuse(context, code, message, facts);
}

function outcomeOf(context: ApplyContext, change: ServerChange): Outcome {
  const { servers } = context.state;
  switch (change.kind) {
    case "create-token":
      return createToken(servers, change);
    case "revoke-token":
      return revokeToken(servers, change.id);
    case "join":
      return join(context, change);
    case "remove":
      return remove(servers, change.publicKey);
    case "forget":
      return forget(context, change.publicKey);
    case "retire-manager": {
      const server = servers.members().find(({ nodeId }) => nodeId === change.nodeId);
      if (server !== undefined) servers.put({ ...server, nodeId: 0 });
      return server?.name ?? null;
    }
    default:
      return assertNever(change);
  }
}

function createToken(
  servers: ServerTable,
  { token, nowMs }: ServerChange & { readonly kind: "create-token" },
): Outcome {
  const known = servers.token(token.id);
  if (known?.secretHash === token.secretHash) return null;
  if (known !== null) return new AnantaError("ALREADY_EXISTS", `another token has the id ${token.id}; try again`);
  if (servers.tokens().length >= TOKENS_MAX) {
    const oldest = servers.tokens().find((one) => tokenState(one, nowMs) !== "valid");
    if (oldest === undefined)
      return new AnantaError("FAILED_PRECONDITION", `${TOKENS_MAX} tokens are valid; first: ananta token revoke ID`);
    servers.deleteToken(oldest.id);
  }
  servers.putToken({ ...token, uses: 0, isRevoked: false });
  return token.id;
}

function revokeToken(servers: ServerTable, id: string): Outcome {
  const token = servers.token(id);
  if (token === null) return new AnantaError("NOT_FOUND", `no token has the id ${id}; ananta token list shows them`);
  servers.putToken({ ...token, isRevoked: true });
  return token.isRevoked ? null : id;
}

function join({ state: { servers, hosts, muxes } }: ApplyContext, change: Join): Outcome {
  const isProcessName = (name: string): boolean => hosts.named(name) !== null || muxes.named(name) !== null;
  const admitted = admit({ servers, isProcessName }, change);
  if (admitted instanceof AnantaError) return admitted;
  const { server, token } = admitted;
  if (server === servers.withKey(server.publicKey)) return null;
  servers.put(server);
  if (token !== null) servers.putToken({ ...token, uses: token.uses + 1 });
  return server.name;
}

function remove(servers: ServerTable, publicKey: string): Outcome {
  const server = servers.withKey(publicKey);
  if (server?.phase !== "member") return null;
  const refusal = lastManagerError(servers, server);
  if (refusal === null) servers.put({ ...server, phase: "leaving" });
  return refusal ?? server.name;
}

/** A server may have no MUX or no host. The functions for them then refuse, and change nothing. */
function forget(context: ApplyContext, publicKey: string): Outcome {
  const { servers, muxes } = context.state;
  const server = servers.withKey(publicKey);
  if (server?.phase !== "leaving") return null;
  const { name } = server;
  const mux = muxes.named(name);
  if (mux !== null) leaveMux(context, { kind: "leave-mux", muxId: mux.muxId, incarnation: mux.incarnation });
  removeMux(context, { kind: "remove-mux", name });
  fenceHost(context, { kind: "fence-host", name, reason: "its server was removed" });
  removeHost(context, { kind: "remove-host", name });
  servers.put({ ...server, phase: "removed" });
  return name;
}
