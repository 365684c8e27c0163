/** Changes of servers and tokens, and their fields in the log. All are idempotent, and so need no origin. */
import { assertNever } from "../../../lib/core/assert.js";
import { LEVEL_OF, needsLevel } from "../../../lib/core/feature-level.js";
import { isServerRole, type ServerRole } from "../../../lib/core/join-token.js";
import { address, count, integer, label, list, malformed, text, tuple } from "../commands/command-fields.js";
import { type Server, type Token } from "./server-table.js";

export interface ChangeServersCommand {
  readonly kind: "change-servers";
  readonly change: ServerChange;
}

export type ServerChange =
  | { readonly kind: "create-token"; readonly token: Omit<Token, "uses" | "isRevoked">; readonly nowMs: number }
  | { readonly kind: "revoke-token"; readonly id: string }
  | Join
  /** Begins the removal of a server. */
  | { readonly kind: "remove"; readonly publicKey: string }
  /** Ends it, once the server is cut off. */
  | { readonly kind: "forget"; readonly publicKey: string }
  /** Notes that an operator has removed the server's replica from the cluster. */
  | { readonly kind: "retire-manager"; readonly nodeId: number };

export interface Join {
  readonly kind: "join";
  /** Empty `roles`: all that the token grants. */
  readonly server: Omit<Server, "nodeId" | "joinedAtMs" | "phase">;
  /** Null: the founder, whose Manager has the node id `nodeIdMin`. */
  readonly token: Pick<Token, "id" | "secretHash"> | null;
  /** Lowest node id that Raft has never had. */
  readonly nodeIdMin: number;
  /** Wall clock of the Manager that took the request. */
  readonly nowMs: number;
}

export function encodeServerChange(change: ServerChange, level: number): readonly unknown[] {
  if (level < LEVEL_OF.servers) needsLevel("a change of servers or tokens", LEVEL_OF.servers, level);
  const { kind } = change;
  switch (kind) {
    case "create-token": {
      const { id, secretHash, roles, expiresAtMs, usesMax } = change.token;
      return [kind, id, secretHash, roles, expiresAtMs, usesMax, change.nowMs];
    }
    case "revoke-token":
      return [kind, change.id];
    case "join": {
      const { server, token } = change;
      const fields = [server.publicKey, server.name, server.address, server.roles, server.raftPort, server.apiPort];
      return [kind, fields, token === null ? null : [token.id, token.secretHash], change.nodeIdMin, change.nowMs];
    }
    case "remove":
    case "forget":
      return [kind, change.publicKey];
    case "retire-manager":
      return [kind, change.nodeId];
    default:
      return assertNever(kind);
  }
}

export function decodeServerChange(value: unknown): ServerChange {
  const [kind] = list(value, "a change of servers", (field) => field);
  const fields = (length: number): readonly unknown[] => tuple(value, 1 + length, String(kind)).slice(1);
  switch (kind) {
    case "create-token": {
      const [id, secretHash, roles, expiresAtMs, usesMax, nowMs] = fields(6);
      const token = {
        ...decodeToken([id, secretHash]),
        roles: list(roles, "roles", role),
        expiresAtMs: count(expiresAtMs, "expiresAtMs"),
        usesMax: count(usesMax, "usesMax"),
      };
      return { kind, token, nowMs: count(nowMs, "nowMs") };
    }
    case "revoke-token":
      return { kind, id: text(fields(1)[0], "id") };
    case "join": {
      const [server, token, nodeIdMin, nowMs] = fields(4);
      return {
        kind,
        server: decodeServer(server),
        token: token === null ? null : decodeToken(token),
        nodeIdMin: count(nodeIdMin, "nodeIdMin"),
        nowMs: count(nowMs, "nowMs"),
      };
    }
    case "remove":
    case "forget":
      return { kind, publicKey: text(fields(1)[0], "publicKey") };
    case "retire-manager":
      return { kind, nodeId: integer(fields(1)[0], 1, 65_535, "nodeId") };
    default:
      return malformed(`unknown change of servers ${JSON.stringify(kind)}`);
  }
}

const role = (value: unknown): ServerRole => (isServerRole(value) ? value : malformed("a role is unknown"));

function decodeToken(value: unknown): Pick<Token, "id" | "secretHash"> {
  const [id, secretHash] = tuple(value, 2, "a token");
  return { id: text(id, "id"), secretHash: text(secretHash, "secretHash") };
}

function decodeServer(value: unknown): Join["server"] {
  const [publicKey, name, at, roles, raftPort, apiPort] = tuple(value, 6, "a server");
  return {
    publicKey: text(publicKey, "publicKey"),
    name: label(name, "name"),
    address: address(at, "address"),
    roles: list(roles, "roles", role),
    raftPort: integer(raftPort, 1, 65_535, "raftPort"),
    apiPort: integer(apiPort, 1, 65_535, "apiPort"),
  };
}
