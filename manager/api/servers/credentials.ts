/** Handlers for the credentials of people and programs (proto/ananta/v1/servers.proto). */
import { AnantaError } from "../../../lib/core/errors.js";
import { type Identity, parseIdentity } from "../../../lib/core/identity.js";
import { keyOfText, pinOf } from "../../../lib/tls/key-proof.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { ReplicaView } from "../../replica-view.js";
import { credentialsNamed, noCredentialError } from "../../state/servers/key-changes.js";
import { type Credential, credentialState, isIdentityOf } from "../../state/servers/server-table.js";
import { actorOf } from "../audit.js";
import type { ServerHandlers } from "../parts.js";
import { tokenMessage } from "./server-service.js";
import { caOf, commitChange, keyOf, makerOf, newestState, wallMsOf } from "./server-state.js";

const LIFE_SECONDS = { min: 60, max: 3_650 * 86_400 };
const NAME_CHARACTERS_MAX = 128;
const ID_DIGITS = 8;

export const createCredential: ServerHandlers["createCredential"] = async (parts, request, call) => {
  const { replica } = parts;
  const { identity, lifeSeconds } = request;
  const ca = caOf(parts);
  const holder = holderOf(identity);
  if (lifeSeconds < LIFE_SECONDS.min || lifeSeconds > LIFE_SECONDS.max)
    throw new AnantaError("INVALID_ARGUMENT", `life_seconds: ${lifeSeconds} is out of bounds; use 60 s to 3650 days`);
  await newestState(parts, call);
  await parts.keyWatch?.follow();
  const publicKey = keyOf(parts, request.proof, "credential");
  if (replica.state.servers.members().some((server) => isIdentityOf(server, identity)))
    throw new AnantaError("ALREADY_EXISTS", `${identity} is the identity of a server; choose another name`);
  const nowMs = wallMsOf(replica);
  const id = pinOf(keyOfText(publicKey)).slice(0, ID_DIGITS);
  const credential = { id, publicKey, identity, createdBy: actorOf(call), expiresAtMs: nowMs + lifeSeconds * 1_000 };
  // Sign before committing, so that the CA that authenticated the caller signs, even if it is rotated meanwhile.
  const signed = {
    authority: ca.certificate,
    certificate: await ca.sign({ ...holder, isCredential: true }, publicKey, lifeSeconds),
  };
  await commitChange(replica, call, actorOf(call), { kind: "create-credential", credential, nowMs, ...makerOf(call) });
  return {
    ...signed,
    credential: listed(replica, (one) => one.publicKey === publicKey)[0] ?? null,
    endpoints: replica.members().map(({ apiAddress }) => apiAddress),
  };
};

export const listCredentials: ServerHandlers["listCredentials"] = async (parts, _request, call) => {
  await newestState(parts, call);
  return { credentials: listed(parts.replica, () => true) };
};

export const revokeCredential: ServerHandlers["revokeCredential"] = async (parts, request, call) => {
  const { replica } = parts;
  const name = request.name.slice(0, NAME_CHARACTERS_MAX + 1);
  await newestState(parts, call);
  await commitChange(replica, call, actorOf(call), { kind: "revoke-credential", name });
  return revocationOf(replica, name);
};

export const checkRevokeCredential: ServerHandlers["checkRevokeCredential"] = async (parts, request, call) => {
  const name = request.name.slice(0, NAME_CHARACTERS_MAX + 1);
  await newestState(parts, call);
  if (credentialsNamed(parts.replica.state.servers, name).length === 0) throw noCredentialError(name);
  return revocationOf(parts.replica, name);
};

function revocationOf(replica: ReplicaView, name: string): ananta.v1.RevokeCredentialResponse.$Properties {
  const { servers } = replica.state;
  const named = credentialsNamed(servers, name);
  const made = named[0]?.identity === name ? servers.madeBy(name) : { tokens: [], credentials: [] };
  const lasts = ({ expiresAtMs }: { readonly expiresAtMs: number }): boolean => expiresAtMs > wallMsOf(replica);
  return {
    credentials: listed(replica, (one) => named.includes(one)),
    madeCredentials: listed(replica, (one) => made.credentials.includes(one) && !named.includes(one) && lasts(one)),
    madeTokens: made.tokens.filter(lasts).flatMap((token) => tokenMessage(replica, token) ?? []),
  };
}

function holderOf(text: string): Identity {
  const holder = text.length > NAME_CHARACTERS_MAX ? null : parseIdentity(`spiffe://site/${text}`);
  if (holder !== null && ["operator", "viewer", "tenant"].includes(holder.role)) return holder;
  const message = `identity: "${text.slice(0, 64)}" is none of operator/NAME, viewer/NAME and tenant/TENANT/NAME`;
  throw new AnantaError("INVALID_ARGUMENT", message);
}

function listed(replica: ReplicaView, isWanted: (one: Credential) => boolean): ananta.v1.Credential.$Properties[] {
  return replica.state.servers
    .credentials()
    .filter(isWanted)
    .map((one) => {
      const { id, identity, expiresAtMs, createdBy } = one;
      return { id, identity, expiresAtMs, createdBy, state: credentialState(one, wallMsOf(replica)) };
    });
}
