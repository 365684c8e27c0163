/** Servers that have joined the site, the tokens with which further ones may join, and its other keys. */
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
  /** `leaving`: the leader is removing its replica, MUX and host. `removed`: only the refusal of its key remains. */
  readonly phase: "member" | "leaving" | "removed";
  /** Id of the token with which it has joined. Absent: the site's first server, or it joined below feature level 9. */
  readonly tokenId?: string;
  /** Tenant to which its join token has bound the server. Absent: none. */
  readonly tenant?: string;
  /** Generation of the newest CA whose certificates it has fetched. Absent: 1. */
  readonly generation?: number;
  /** True: its MUX and Host Agent have keys of their own. */
  readonly hasRoleKeys?: true;
  /** Wall clock in ms at which the server was last allowed to restart its MUX and Host Agent with their own keys. */
  readonly turnAtMs?: number;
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
  /** Identity of its maker, such as "operator/web1". Absent: it was made below feature level 9. */
  readonly createdBy?: string;
  /** Public key of its maker. Absent: it had none, or made it below feature level 10. */
  readonly madeWith?: string;
  /** Number of further servers that may get the role manager with it. Absent: any number. */
  readonly managersLeft?: number;
  /** Servers that join with this token may operate only this tenant, and run only its backends. Absent: any tenant. */
  readonly tenant?: string;
}

/** The last rotation of the CA. Its only secret, the CA's key, is encrypted with the keys of servers. */
export interface Rotation {
  readonly generation: number;
  /** Certificate of the new CA, as PEM. */
  readonly certificate: string;
  /** Wall clock in ms since 1970. */
  readonly atMs: number;
  /** Key of the CA, encrypted for each server that ran a Manager. */
  readonly sealedKeys: readonly { readonly publicKey: string; readonly sealed: string }[];
  /** Chain of CA rotations as `Successor` of servers.proto, with base64 for bytes. The last item is the new CA. */
  readonly successors: readonly { readonly pin: string; readonly publicKey: string; readonly signature: string }[];
  readonly hasFormerMuxKey: boolean;
}

/** Certificate of a person or a program. */
export interface Credential {
  readonly id: string;
  readonly publicKey: string;
  /** Such as "viewer/grafana". */
  readonly identity: string;
  readonly createdBy: string;
  /** Public key of its maker. Absent: it had none, or made it below feature level 10. */
  readonly madeWith?: string;
  /** Wall clock in ms since 1970. */
  readonly expiresAtMs: number;
  readonly isRevoked: boolean;
}

export const credentialState = ({ isRevoked, expiresAtMs }: Credential, nowMs: number) =>
  isRevoked ? "revoked" : nowMs >= expiresAtMs ? "expired" : "valid";

/** True if the credential may have created the item. Without `madeWith`, any credential of that identity matches. */
const isMadeWith = ({ createdBy, madeWith }: Token | Credential, { identity, publicKey }: Credential): boolean =>
  createdBy === identity && (madeWith ?? publicKey) === publicKey;

/** Returns the roles that the token still grants. */
export const rolesOf = ({ roles, managersLeft }: Token): readonly ServerRole[] =>
  managersLeft === 0 ? roles.filter((role) => role !== "manager") : roles;

/** True if `actor` is one of the server's identities that may make tokens. */
export const isIdentityOf = ({ name, nodeId, roles, tenant }: Server, actor: string | undefined): boolean =>
  actor === `manager/${nodeId}` ||
  (actor === `operator/${name}` && tenant === undefined && (roles.includes("manager") || roles.includes("operator")));

export function tokenState(token: Token, nowMs: number): "valid" | "revoked" | "used" | "expired" {
  if (token.isRevoked) return "revoked";
  if (token.usesMax !== 0 && token.uses >= token.usesMax) return "used";
  if (rolesOf(token).length === 0) return "used";
  return nowMs >= token.expiresAtMs ? "expired" : "valid";
}

export type ServerView = Pick<
  ServerTable,
  | "isEmpty"
  | "all"
  | "members"
  | "withKey"
  | "named"
  | "tokens"
  | "token"
  | "rotation"
  | "generation"
  | "hasFormerAuthority"
  | "credentials"
  | "credential"
  | "madeBy"
>;

/** Servers, tokens and credentials, each in order of first insertion. Records are never changed in place. */
export class ServerTable {
  readonly #servers = new Map<string, Server>();
  readonly #tokens = new Map<string, Token>();
  readonly #credentials = new Map<string, Credential>();
  rotation: Rotation | null = null;

  /** Generation of the site's CA. */
  get generation(): number {
    return this.rotation?.generation ?? 1;
  }

  hasFormerAuthority({ generation = 1 }: Server): boolean {
    return generation < this.generation;
  }

  get isEmpty(): boolean {
    return this.#servers.size === 0;
  }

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

  /** The latest server of this name. All earlier ones are in the phase `removed`. */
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

  revokeTokens(isConcerned: (token: Token) => boolean): void {
    for (const token of this.tokens()) if (isConcerned(token)) this.putToken({ ...token, isRevoked: true });
  }

  deleteToken(id: string): void {
    this.#tokens.delete(id);
  }

  credentials(): readonly Credential[] {
    return [...this.#credentials.values()];
  }

  credential(publicKey: string): Credential | null {
    return this.#credentials.get(publicKey) ?? null;
  }

  putCredential(credential: Credential): void {
    this.#credentials.set(credential.publicKey, credential);
  }

  revokeCredentials(isConcerned: (credential: Credential) => boolean): void {
    for (const one of this.credentials()) if (isConcerned(one)) this.putCredential({ ...one, isRevoked: true });
  }

  /** Returns the tokens and credentials that an identity has made, and what was made with those. */
  madeBy(identity: string): { readonly tokens: readonly Token[]; readonly credentials: readonly Credential[] } {
    const all = this.credentials();
    const made = new Set(all.filter(({ createdBy }) => createdBy === identity));
    for (const maker of made) for (const one of all) if (isMadeWith(one, maker)) made.add(one);
    const credentials = [...made];
    const isMade = (token: Token): boolean =>
      token.createdBy === identity || credentials.some((maker) => isMadeWith(token, maker));
    return { tokens: this.tokens().filter(isMade), credentials };
  }

  revokeMadeBy(identity: string): void {
    const { tokens, credentials } = this.madeBy(identity);
    for (const token of tokens) this.putToken({ ...token, isRevoked: true });
    for (const one of credentials) this.putCredential({ ...one, isRevoked: true });
  }

  deleteCredential(publicKey: string): void {
    this.#credentials.delete(publicKey);
  }
}
