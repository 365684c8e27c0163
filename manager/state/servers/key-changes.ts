/** Changes of the CA, of the key of the MUXes, of the keys of roles, and of credentials. */
import { AnantaError } from "../../../lib/core/errors.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import type { State } from "../state.js";
import { defineChange } from "./change-row.js";
import { type Credential, credentialState, type Server, type ServerView } from "./server-table.js";

const SUCCESSORS_MAX = 32;
/** Maximum number of credentials. Those that are no longer valid stay until there is no room. */
const CREDENTIALS_MAX = 1_024;
const level = LEVEL_OF.keys;

const again = (message: string): AnantaError => new AnantaError("FAILED_PRECONDITION", message, { retry: true });

/** Refuses a rotation while a server is being removed: it may still be connected, and would receive the new key. */
function removalInProgress(servers: ServerView): AnantaError | null {
  const leaving = servers.all().find(({ phase }) => phase === "leaving");
  return leaving === undefined ? null : again(`server ${leaving.name} is still being removed`);
}

/** Client certificate of the request that creates a token or a credential. */
export const MAKER = field.optional(field.record({ publicKey: field.text, generation: field.count }), level);

/** Returns the field `madeWith` of a token or a credential. */
export const madeWith = (state: Pick<State, "has">, maker: field.ValueOf<typeof MAKER>) =>
  maker !== undefined && state.has("makerKeys") ? { madeWith: maker.publicKey } : {};

/** True if the request's certificate (`MAKER`) has become invalid since the request was authenticated. */
export function hasEnded(servers: ServerView, maker: field.ValueOf<typeof MAKER>): boolean {
  if (maker === undefined) return false;
  const server = servers.withKey(maker.publicKey);
  if (server !== null) return server.phase !== "member";
  return maker.generation < servers.generation || servers.credential(maker.publicKey)?.isRevoked === true;
}

export const endedError = (): AnantaError =>
  new AnantaError("PERMISSION_DENIED", "the certificate of this request is no longer valid");

const ROTATE_AUTHORITY = defineChange({
  kind: "rotate-authority",
  level,
  noun: "a new CA",
  fields: {
    next: field.inline({
      generation: field.count,
      certificate: field.text,
      atMs: field.count,
      sealedKeys: field.list(field.record({ publicKey: field.text, sealed: field.text })),
    }),
    /** Signature with which the former CA endorses the new one. Null: the former CA was stolen. */
    successor: field.nullable(field.record({ pin: field.text, publicKey: field.text, signature: field.text })),
  },
  apply({ state: { servers } }, { next, successor }) {
    if (next.generation <= servers.generation) return null;
    const recipients = servers.members().filter(({ nodeId }) => nodeId !== 0);
    const [wanted, given] = [recipients, next.sealedKeys].map((all) => all.map(({ publicKey }) => publicKey).join());
    const refusal = removalInProgress(servers) ?? (wanted === given ? null : again("the Managers have just changed"));
    if (refusal !== null) return refusal;
    const before = next.generation === servers.generation + 1 ? (servers.rotation?.successors ?? []) : [];
    const successors = successor === null ? [] : [...before, successor].slice(-SUCCESSORS_MAX);
    servers.rotation = { ...next, successors, hasFormerMuxKey: true };
    servers.revokeCredentials(() => true);
    if (successor === null) servers.revokeTokens(() => true);
    return `generation-${next.generation}`;
  },
});

/** Records that servers have fetched certificates of a CA. */
const FOLLOW_AUTHORITY = defineChange({
  kind: "follow-authority",
  level,
  noun: "a new CA",
  fields: { publicKeys: field.list(field.text), generation: field.count },
  apply({ state: { servers } }, { publicKeys, generation }) {
    const behind = publicKeys
      .flatMap((key) => servers.withKey(key) ?? [])
      .filter((one) => (one.generation ?? 1) < generation);
    for (const server of behind) servers.put({ ...server, generation });
    return behind[0]?.name ?? null;
  },
});

const ROTATE_MUX_KEY = defineChange({
  kind: "rotate-mux-key",
  level,
  noun: "a new key of the MUXes",
  fields: {
    muxKey: field.scalar<string>(
      "32 hex digits",
      (stored) => typeof stored === "string" && /^[0-9a-f]{32}$/.test(stored),
    ),
    /** Generation of the CA whose rotation this completes; 0: none. */
    completes: field.count,
  },
  apply({ state }, { muxKey, completes }) {
    const { servers, site } = state;
    if (site === null || site.muxKey === muxKey) return null;
    const refusal = removalInProgress(servers);
    if (refusal !== null) return refusal;
    state.site = { ...site, muxKey };
    state.projection.setSite(state.site);
    if (servers.rotation?.generation === completes) servers.rotation = { ...servers.rotation, hasFormerMuxKey: false };
    return "muxes";
  },
});

/** Time in ms after which a server's exclusive right to restart with role keys expires, in case it never does so. */
const TURN_MS = 300_000;

/** Returns the server that may restart its MUX and Host Agent now. The clocks of the Managers may differ. */
export const turnHolder = (servers: ServerView, nowMs: number): Server | undefined =>
  servers
    .members()
    .find(({ hasRoleKeys, turnAtMs = -Infinity }) => !hasRoleKeys && Math.abs(nowMs - turnAtMs) < TURN_MS);

const TAKE_TURN = defineChange({
  kind: "take-turn",
  level,
  noun: "keys of roles",
  fields: { publicKey: field.text, nowMs: field.count },
  apply({ state: { servers } }, { publicKey, nowMs }) {
    const server = servers.withKey(publicKey);
    if (server?.phase !== "member" || (turnHolder(servers, nowMs) ?? server) !== server) return null;
    servers.put({ ...server, turnAtMs: nowMs });
    return server.name;
  },
});

const SEPARATE_KEYS = defineChange({
  kind: "separate-keys",
  level,
  noun: "keys of roles",
  fields: { publicKey: field.text },
  apply({ state: { servers } }, { publicKey }) {
    const server = servers.withKey(publicKey);
    if (server?.phase !== "member" || server.hasRoleKeys) return null;
    servers.put({ ...server, hasRoleKeys: true });
    return server.name;
  },
});

const CREATE_CREDENTIAL = defineChange({
  kind: "create-credential",
  level,
  noun: "a credential",
  fields: {
    credential: field.inline({
      id: field.text,
      publicKey: field.text,
      identity: field.text,
      createdBy: field.text,
      expiresAtMs: field.count,
    }),
    nowMs: field.count,
    maker: MAKER,
  },
  apply({ state }, { credential, nowMs, maker }) {
    const { servers } = state;
    if (hasEnded(servers, maker)) return endedError();
    const known = servers.credential(credential.publicKey);
    if (known?.identity === credential.identity && credentialState(known, nowMs) === "valid") return null;
    if (known !== null || servers.withKey(credential.publicKey) !== null)
      return new AnantaError("ALREADY_EXISTS", "the site knows this key already; make a new one");
    if (servers.credentials().length >= CREDENTIALS_MAX) {
      // Keep credentials that created other tokens or credentials: a revocation finds those through their creator.
      const makers = new Set(
        [...servers.credentials(), ...servers.tokens()].flatMap((one) => (one.isRevoked ? [] : one.madeWith)),
      );
      const oldest = servers
        .credentials()
        .find((one) => credentialState(one, nowMs) !== "valid" && !makers.has(one.publicKey));
      if (oldest === undefined)
        return new AnantaError(
          "FAILED_PRECONDITION",
          `${CREDENTIALS_MAX} credentials are valid; first: ananta credential revoke ID`,
        );
      servers.deleteCredential(oldest.publicKey);
    }
    servers.putCredential({ ...credential, isRevoked: false, ...madeWith(state, maker) });
    return credential.identity;
  },
});

export const credentialsNamed = (servers: ServerView, name: string): readonly Credential[] =>
  servers.credentials().filter(({ id, identity }) => id === name || identity === name);

export const noCredentialError = (name: string): AnantaError =>
  new AnantaError("NOT_FOUND", `no credential is named "${name}"; ananta credential list shows them`);

const REVOKE_CREDENTIAL = defineChange({
  kind: "revoke-credential",
  level,
  noun: "a credential",
  /** `name`: a credential's id, or an identity, which revokes all its credentials. */
  fields: { name: field.text },
  apply({ state: { servers } }, { name }) {
    const named = credentialsNamed(servers, name);
    if (named[0] === undefined) return noCredentialError(name);
    servers.revokeCredentials((one) => named.includes(one));
    if (name === named[0].identity) servers.revokeMadeBy(name);
    return name;
  },
});

export const KEY_CHANGES = [
  ROTATE_AUTHORITY,
  FOLLOW_AUTHORITY,
  ROTATE_MUX_KEY,
  TAKE_TURN,
  SEPARATE_KEYS,
  CREATE_CREDENTIAL,
  REVOKE_CREDENTIAL,
] as const;
