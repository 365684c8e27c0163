/** Removal of a server: the check and the first step. `ServerWatch` at the leader takes the further steps. */
import { AnantaError } from "../../../lib/core/errors.js";
import { type CallContext, sleep } from "../../../lib/runtime/env.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { ReplicaView } from "../../replica-view.js";
import { isOutOfCluster, leavingNodes } from "../../servers/server-watch.js";
import { ANSWERS_MS, chooseVoters } from "../../servers/voters.js";
import { lastManagerError } from "../../state/servers/admission.js";
import type { Server } from "../../state/servers/server-table.js";
import { budget } from "../commit.js";
import { servers } from "../methods.js";
import { askReplica } from "../other-replicas.js";
import { commitChange, serverMessage } from "./server-state.js";

const POLL_MS = 50;
/** Time in ms that a call waits for the replica's removal. The caller then retries, perhaps at another replica. */
const WAIT_MS = 1_500;

interface Removal {
  readonly server: Server;
  readonly actor: string;
  readonly dryRun: boolean;
  readonly passedOn?: boolean;
  /** Id of the token with which the server has joined, if that is to be revoked. */
  readonly ownToken?: string | undefined;
}

/** Resolves when the server's Manager is no member any more, so that it may stop. The state must be the newest. */
export async function remove(
  replica: ReplicaView,
  call: CallContext,
  { server, actor, dryRun, passedOn = false, ownToken }: Removal,
): Promise<ananta.v1.RemoveServerResponse.$Properties> {
  const before = serverMessage(replica, server);
  const presentVoters = (): string[] => namesOf(replica, replica.raft().status().voters);
  const isMember = server.phase === "member";
  const voters = isMember ? await votersWithout(replica, call, server, passedOn) : presentVoters();
  if (dryRun) return { server: before, voters };
  if (ownToken !== undefined && replica.state.servers.token(ownToken)?.isRevoked === false)
    await commitChange(replica, call, actor, { kind: "revoke-token", id: ownToken });
  if (isMember) await commitChange(replica, call, actor, { kind: "remove", publicKey: server.publicKey });
  await whenOutOfCluster(replica, server);
  return { server: before, voters: presentVoters() };
}

/** Returns the voters after the removal. Only the leader knows which replicas work, so followers send it a dry run. */
async function votersWithout(
  replica: ReplicaView,
  call: CallContext,
  server: Server,
  passedOn: boolean,
): Promise<string[]> {
  const { name, nodeId } = server;
  const status = replica.raft().status();
  const refusal = lastManagerError(replica.state.servers, server);
  if (refusal !== null) throw refusal;
  if (status.voters.every((id) => id !== nodeId)) return namesOf(replica, status.voters);
  if (status.role !== "leader") {
    const leader = replica.members().find((member) => member.nodeId === status.leader);
    if (leader === undefined || passedOn) throw new AnantaError("NOT_LEADER", "this replica does not lead");
    const request = { name, dryRun: true, passedOn: true };
    return (await askReplica(replica, leader.apiAddress, servers.removeServer, request, budget(call))).voters ?? [];
  }
  const leaving = new Set([...leavingNodes(replica.state.servers.all()), nodeId]);
  const voters = chooseVoters(status, { leaving, voterSilenceMs: ANSWERS_MS });
  if (voters !== null) return namesOf(replica, voters);
  const others = replica.state.servers.members().filter((one) => one.nodeId !== 0 && one.name !== name);
  const message =
    `without ${name} no Manager would work; first start ${others.map((one) => one.name).join(" or ")}, ` +
    "or let another server join with the role manager";
  throw new AnantaError("FAILED_PRECONDITION", message);
}

async function whenOutOfCluster(replica: ReplicaView, server: Server): Promise<void> {
  for (let waitedMs = 0; !isOutOfCluster(server, replica.raft().status()); waitedMs += POLL_MS) {
    if (waitedMs >= WAIT_MS)
      throw new AnantaError("UNAVAILABLE", `the Manager of ${server.name} is still a member; the removal goes on`);
    await sleep(replica.env.clock, POLL_MS);
  }
}

function namesOf({ state }: ReplicaView, nodeIds: readonly number[]): string[] {
  return nodeIds.map((id) => state.servers.all().find(({ nodeId }) => nodeId === id)?.name ?? `replica ${id}`);
}
