/** Handlers that replace the CA and the key of the MUXes (decision 174). `KeyWatch` takes the further steps. */
import { AnantaError } from "../../../lib/core/errors.js";
import { newMuxKey } from "../../servers/key-watch.js";
import { actorOf } from "../audit.js";
import type { EnrolmentHandlers, Parts, ServerHandlers } from "../parts.js";
import { caOf, commitChange, newestState, wallMsOf } from "./server-state.js";

const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64");
const bytesOf = (text: string): Uint8Array => Buffer.from(text, "base64");

/** Resolves with `AuthorityStatus` of servers.proto, once this Manager uses the CA that its state names. */
export async function caStatus(parts: Parts) {
  await parts.keyWatch?.follow();
  const { servers } = parts.replica.state;
  const { pin, generation } = caOf(parts);
  const oldestVouching = servers.generation - (servers.rotation?.successors.length ?? 0);
  const stranded = servers.members().filter((server) => (server.generation ?? 1) < oldestVouching);
  return {
    pin,
    generation,
    rotatedAtMs: servers.rotation?.atMs ?? 0,
    needToken: stranded.map(({ name }) => name),
    hasFormerMuxKey: servers.rotation?.hasFormerMuxKey === true,
    isAheadOfState: generation > servers.generation,
  };
}

export const getAuthority: EnrolmentHandlers["getAuthority"] = async (parts) => {
  await parts.keyWatch?.follow();
  const successors = (parts.replica.state.servers.rotation?.successors ?? []).map(({ pin, publicKey, signature }) => ({
    pin,
    proof: { publicKey: bytesOf(publicKey), signature: bytesOf(signature) },
  }));
  return { certificate: caOf(parts).certificate, successors };
};

export const rotateAuthority: ServerHandlers["rotateAuthority"] = async (parts, request, call) => {
  const { replica } = parts;
  const ca = caOf(parts);
  if (!/^[0-9a-f]{32}$/.test(request.pin)) throw new AnantaError("INVALID_ARGUMENT", "pin: is not 32 hex digits");
  await newestState(parts, call);
  const callerKey = call.identity?.key;
  if (callerKey !== undefined && replica.state.servers.withKey(callerKey)?.roles.includes("manager") !== true)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "a new CA would lock this program out; run this on a server with the role manager",
    );
  // If the key was stolen, a concurrent routine rotation is not enough: the old CA would vouch for the new one.
  const isDone = (pin: string): boolean =>
    pin !== request.pin && (!request.stolen || (replica.state.servers.rotation?.successors.length ?? 0) === 0);
  while (!isDone((await caStatus(parts)).pin)) {
    const managers = replica.state.servers.members().filter(({ nodeId }) => nodeId !== 0);
    const { pin, proof, ...next } = await ca.makeSuccessor(managers.map(({ publicKey }) => publicKey));
    const successor = request.stolen
      ? null
      : { pin, publicKey: textOf(proof.publicKey), signature: textOf(proof.signature) };
    await commitChange(replica, call, actorOf(call), {
      kind: "rotate-authority",
      next: { ...next, atMs: wallMsOf(replica) },
      successor,
    });
    if (!managers.some(({ publicKey }) => publicKey === ca.own.publicKey)) break; // this Manager does not get the key
  }
  return { authority: await caStatus(parts) };
};

export const rotateMuxKey: ServerHandlers["rotateMuxKey"] = async (parts, _request, call) => {
  const { replica } = parts;
  await newestState(parts, call);
  await commitChange(replica, call, actorOf(call), {
    kind: "rotate-mux-key",
    muxKey: newMuxKey(replica),
    completes: 0,
  });
  return {};
};
