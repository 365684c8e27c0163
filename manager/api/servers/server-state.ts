/** Reads and changes of the servers in the state, for the handlers in this folder. */
import { AnantaError } from "../../../lib/core/errors.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import type { CallContext } from "../../../lib/runtime/env.js";
import { type ProofPurpose, provenKey } from "../../../lib/tls/key-proof.js";
import { isKeyedRole } from "../../../lib/tls/role-keys.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { ReplicaView } from "../../replica-view.js";
import type { SiteCa } from "../../servers/site-ca.js";
import type { ServerChange } from "../../state/servers/server-changes.js";
import type { Server } from "../../state/servers/server-table.js";
import { budget, throwIfRefused } from "../commit.js";
import type { Parts } from "../parts.js";
import { readPoint } from "../read-state.js";

/** Time limit in ms for a read. It is shorter than the client's timeout, so that the client gets the reason. */
const READ_MS = 1_500;
/** Time in ms without a majority after which waiting for an election is pointless. */
const NO_MAJORITY_MS = 5_000;

export function caOf({ ca }: Parts): SiteCa {
  if (ca !== undefined) return ca;
  const message = "this site was not created by ananta init; its servers get their certificates from ananta certs";
  throw new AnantaError("FAILED_PRECONDITION", message);
}

/** Verifies the proof, and returns its public key as text. Throws UNAUTHENTICATED for an invalid proof. */
export function keyOf(parts: Parts, proof: ananta.v1.KeyProof | null | undefined, purpose: ProofPurpose): string {
  const { pin } = caOf(parts);
  const publicKey = proof ? provenKey(proof, purpose, pin) : null;
  if (publicKey !== null) return publicKey;
  throw new AnantaError("UNAUTHENTICATED", "proof: is not a signature of this request by a key on P-256");
}

/** Resolves when this replica has the newest state. */
export async function newestState({ replica, startedAtMs }: Parts, call: CallContext): Promise<void> {
  try {
    await readPoint(replica, false, Math.min(READ_MS, budget(call)));
  } catch (cause) {
    if (Math.min(replica.quorumAgeMs(), replica.env.clock.nowMs() - startedAtMs) < NO_MAJORITY_MS) throw cause;
    const voters = replica.members().filter(({ role }) => role === "voter");
    const message =
      `the Managers have no majority; start most of ${voters.map(({ apiAddress }) => apiAddress).join(", ")} again, ` +
      "or if they are gone for good: ananta recover";
    throw new AnantaError("FAILED_PRECONDITION", message, {}, { cause });
  }
}

/** Resolves when the change is applied here. */
export async function commitChange(
  replica: ReplicaView,
  call: CallContext,
  actor: string,
  change: ServerChange,
): Promise<void> {
  const result = await replica.submit(
    { origin: null, actor, command: { kind: "change-servers", change } },
    budget(call),
  );
  throwIfRefused(result);
  await replica.whenApplied(result.index, budget(call));
}

/** Returns the field `maker` of a change; none for a caller without a certificate. */
export const makerOf = ({ identity }: CallContext) =>
  identity?.key === undefined ? {} : { maker: { publicKey: identity.key, generation: identity.generation ?? 1 } };

export const wallMsOf = ({ env }: ReplicaView): number => Math.floor(env.clock.wallMs());

export function serverMessage(replica: ReplicaView, server: Server): ananta.v1.Server.$Properties {
  const { name, address, roles, nodeId, joinedAtMs, publicKey, phase } = server;
  return {
    name,
    address,
    nodeId,
    joinedAtMs,
    roles: [...roles],
    tenant: server.tenant ?? "",
    publicKey: Buffer.from(publicKey, "base64"),
    replica: replica.members().find((member) => member.nodeId === nodeId)?.role ?? "",
    leaving: phase === "leaving",
    hasFormerAuthority: replica.state.servers.hasFormerAuthority(server),
    sharesKey:
      replica.state.featureLevel >= LEVEL_OF.keys && !server.hasRoleKeys && roles.length > 1 && roles.some(isKeyedRole),
  };
}
