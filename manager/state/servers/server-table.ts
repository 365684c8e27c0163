/** Servers that have joined the site, and the tokens with which further ones may join. */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { ServerRole } from "../../../lib/core/join-token.js";

/** Maximum number of servers that run a Manager. */
export const MANAGERS_MAX = 5;

export interface Server {
  /** SubjectPublicKeyInfo in DER, as base64. It identifies the server, and is never accepted again after a removal. */
  readonly publicKey: string;
  readonly name: string;
  readonly address: IpAddress;
  readonly roles: readonly ServerRole[];
  readonly raftPort: number;
  readonly apiPort: number;
  /** Node id of its Manager; 0: it runs none. */
  readonly nodeId: number;
  /** Wall clock in ms since 1970. */
  readonly joinedAtMs: number;
  /** `leaving`: the leader takes its replica, MUX and host away. `removed`: only the refusal of its key remains. */
  readonly phase: "member" | "leaving" | "removed";
}

export interface Token {
  readonly id: string;
  /** SHA-256 of the secret, as hex digits. The secret has 128 random bits, so the hash needs no salt. */
  readonly secretHash: string;
  readonly roles: readonly ServerRole[];
  /** Wall clock in ms since 1970. Cluster time would not do: it stands still while the site is off. */
  readonly expiresAtMs: number;
  /** Number of servers that may join with it; 0: any number. */
  readonly usesMax: number;
  readonly uses: number;
  readonly isRevoked: boolean;
}

export function tokenState(token: Token, nowMs: number): "valid" | "revoked" | "used" | "expired" {
  if (token.isRevoked) return "revoked";
  if (token.usesMax !== 0 && token.uses >= token.usesMax) return "used";
  return nowMs >= token.expiresAtMs ? "expired" : "valid";
}

export type ServerView = Pick<ServerTable, "all" | "members" | "withKey" | "named" | "tokens" | "token">;

/** Records are never changed in place. Both lists keep the order in which their records first came. */
export class ServerTable {
  readonly #servers = new Map<string, Server>();
  readonly #tokens = new Map<string, Token>();

  /** Servers of all phases. */
  all(): readonly Server[] {
    return [...this.#servers.values()];
  }

  members(): readonly Server[] {
    return this.all().filter(({ phase }) => phase === "member");
  }

  withKey(publicKey: string): Server | null {
    return this.#servers.get(publicKey) ?? null;
  }

  /** The latest server of this name. Only that one can be in another phase than `removed`. */
  named(name: string): Server | null {
    return this.all().findLast((server) => server.name === name) ?? null;
  }

  put(server: Server): void {
    this.#servers.set(server.publicKey, server);
  }

  tokens(): readonly Token[] {
    return [...this.#tokens.values()];
  }

  token(id: string): Token | null {
    return this.#tokens.get(id) ?? null;
  }

  putToken(token: Token): void {
    this.#tokens.set(token.id, token);
  }

  deleteToken(id: string): void {
    this.#tokens.delete(id);
  }
}
