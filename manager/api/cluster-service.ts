/**
 * Service for the members of the Manager cluster and their changes (proto/ananta/v1/cluster.proto). Only the leader can
 * change them. Another replica forwards the call to it, once.
 */
import { type LogIndex, nodeId, type NodeId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { CallContext, MessageStream, Method } from "../../lib/runtime/env.js";
import { historyFrames } from "../history/history-backup.js";
import { snapshotFileParts, type MembershipChange } from "../raft/index.js";
import type { ReplicaView } from "../replica-view.js";
import { actorOf, recordAction } from "./audit.js";
import { budget, throwIfRefused } from "./commit.js";
import { cluster } from "./methods.js";
import { askReplica } from "./other-replicas.js";
import type { ClusterHandlers, Parts } from "./parts.js";
import { readPoint } from "./read-state.js";

type SnapshotStream = MessageStream<ananta.v1.SnapshotFilePart.$Properties, never>;
type PassedOn = Pick<ananta.v1.AddReplicaRequest.$Properties, "passedOn" | "passedOnBy">;
type Members = ananta.v1.MembersResponse.$Properties;

/** Time limit in ms for the read that determines which index the snapshot must include. */
const SNAPSHOT_READ_MS = 5_000;
/** Host name or address, with IPv6 in brackets, and a port. */
const HOST_PORT = /^(\[[0-9a-fA-F:]+\]|[^\s:[\]]+):([0-9]{1,5})$/;
const ADDRESS_LENGTH_MAX = 255;

export const listMembers: ClusterHandlers["members"] = async ({ replica }, request, call) => {
  await readPoint(replica, request.stale, budget(call));
  return membersNow(replica);
};

export const addReplica: ClusterHandlers["addReplica"] = (parts, request, call) => {
  const member = {
    id: checkNode(request.nodeId, "node_id"),
    address: checkAddress(request.raftAddress, "raft_address"),
    service: checkAddress(request.apiAddress, "api_address"),
  };
  if (member.address === member.service)
    throw new AnantaError("INVALID_ARGUMENT", `raft_address and api_address are both ${member.address}`);
  const change = { kind: "add-learner", member } as const;
  return changeMembers(parts, cluster.addReplica, request, call, { change, id: member.id, action: "added" });
};

export const promoteReplica: ClusterHandlers["promoteReplica"] = (parts, request, call) => {
  const id = checkNode(request.nodeId, "node_id");
  const replacing = request.replacing === 0 ? null : checkNode(request.replacing, "replacing");
  if (replacing === id) throw new AnantaError("INVALID_ARGUMENT", `replacing: node ${id} cannot replace itself`);
  const action = replacing === null ? "promoted" : `promoted in place of ${replacing}`;
  const change = { kind: "promote", id, replacing } as const;
  return changeMembers(parts, cluster.promoteReplica, request, call, { change, id, action });
};

export const removeReplica: ClusterHandlers["removeReplica"] = (parts, request, call) => {
  const id = checkNode(request.nodeId, "node_id");
  const change = { kind: "remove", id } as const;
  return changeMembers(parts, cluster.removeReplica, request, call, { change, id, action: "removed" });
};

export const transferLeadership: ClusterHandlers["transferLeadership"] = (parts, request, call) => {
  const target = request.nodeId === 0 ? null : checkNode(request.nodeId, "node_id");
  return atLeader(parts, cluster.transferLeadership, request, call, {
    action: "made leader",
    idOf: (answer) => answer?.leader ?? target ?? 0,
    work: async () => {
      const raft = parts.replica.raft();
      const before = raft.status().leader ?? 0;
      await raft.transferLeadership(target);
      return { leader: raft.status().leader ?? 0, before };
    },
  });
};

export const raiseFeatureLevel: ClusterHandlers["raiseFeatureLevel"] = async ({ replica }, request, call) => {
  const level = request.featureLevel;
  if (level < 1 || level > FEATURE_LEVEL_MAX) {
    const message = `feature_level: this build supports levels 1 to ${FEATURE_LEVEL_MAX}, not ${level}`;
    throw new AnantaError("INVALID_ARGUMENT", message);
  }
  const { state } = replica;
  if (state.site === null) await readPoint(replica, false, budget(call));
  if (state.featureLevel < level) {
    const submitted = { origin: null, command: { kind: "raise-level", level }, actor: actorOf(call) } as const;
    const result = await replica.submit(submitted, budget(call));
    throwIfRefused(result);
    await replica.whenApplied(result.index, budget(call));
  }
  return { featureLevel: state.featureLevel };
};

/** Sends the bytes of a snapshot file as fast as the caller reads them. */
export function saveSnapshot({ replica }: Parts, request: ananta.v1.SaveSnapshotRequest, stream: SnapshotStream): void {
  sendSnapshot(replica, request, stream).then(
    () => stream.end(),
    (error: unknown) => stream.end(AnantaError.from(error)),
  );
}

async function sendSnapshot(
  replica: ReplicaView,
  { stale, withHistory }: ananta.v1.SaveSnapshotRequest,
  stream: SnapshotStream,
): Promise<void> {
  const sender = new PartSender(stream);
  const { config } = replica;
  if (!stale) await readPoint(replica, false, SNAPSHOT_READ_MS);
  else if (replica.state.site === null) throw new AnantaError("UNAVAILABLE", "this replica holds no state yet");
  const { snapshot, chunks } = await replica.raft().exportSnapshot();
  const facts = {
    clusterId: config.clusterId,
    // After a restore the state has the previous epoch until the new one has begun.
    clusterEpoch: Math.max(replica.state.site?.clusterEpoch ?? 0, config.clusterEpoch),
    snapshot,
  };
  const history = withHistory ? historyUpTo(replica, snapshot.meta.index) : null;
  let doubts = stale ? doubtsAbout(replica, snapshot.meta.index) : [];
  // The audit record comes first, because a caller could disconnect as soon as it has the site's keys. It is not
  // awaited, because without a quorum it takes seconds to fail.
  const subject = { kind: "Cluster", tenant: "", name: config.clusterId };
  void recordAction(replica, stream, { action: "saved as a snapshot", subject });
  for await (const data of snapshotFileParts(facts, chunks, history)) {
    if (!(await sender.send({ data, doubts }))) return;
    doubts = [];
  }
}

async function* historyUpTo(replica: ReplicaView, index: LogIndex): AsyncGenerator<Uint8Array, void> {
  const [changes, ownership] = [replica.changes(), replica.history()];
  if (changes !== null) yield* historyFrames("changes", changes.records(), index);
  if (ownership !== null) yield* historyFrames("ownership", ownership.records(), index);
}

/** Returns warnings about the changes that a stale snapshot, taken without a majority, may lack. */
function doubtsAbout(replica: ReplicaView, index: LogIndex): string[] {
  const raft = replica.raft();
  const { id, lastIndex } = raft.status();
  const ageMs = replica.env.clock.nowMs() - raft.quorumSeenAtMs();
  const seen =
    ageMs === Infinity
      ? "has seen no majority since its start"
      : `last saw a majority ${Math.ceil(ageMs / 1_000)} s ago`;
  const later = `its log goes on to index ${lastIndex}; to include that, stop it and save with --config`;
  return [`replica ${id} ${seen}: changes after index ${index} are missing`, ...(lastIndex > index ? [later] : [])];
}

function changeMembers<Request extends PassedOn>(
  parts: Parts,
  method: Method<Request, Members>,
  request: Request,
  call: CallContext,
  { change, id, action }: { readonly change: MembershipChange; readonly id: NodeId; readonly action: string },
): Promise<Members> {
  const { replica } = parts;
  const leaving = change.kind === "remove" ? id : change.kind === "promote" ? change.replacing : null;
  const work = async (): Promise<Members> => {
    await replica.raft().changeMembership(change);
    return membersNow(replica);
  };
  if (leaving !== replica.config.nodeId || replica.raft().status().role !== "leader")
    return atLeader(parts, method, request, call, { action, idOf: () => id, work });
  // The audit record comes first, because a leader that has left the cluster cannot write to the log.
  const told = leaving === id ? "told to leave" : `told to leave for ${id}`;
  return atLeader(parts, method, request, call, { action: told, idOf: () => leaving, recordsFirst: true, work });
}

function membersNow(replica: ReplicaView): Members {
  const { leader, membershipIndex, changing } = replica.raft().status();
  return { members: [...replica.members()], membershipIndex, changing, leader: leader ?? 0 };
}

interface LeaderAction<Response> {
  /** Past participle for the audit log. */
  readonly action: string;
  /** Returns the node id for the audit record. `answer` is null before the work, or if its outcome is unknown. */
  readonly idOf: (answer: Response | null) => number;
  readonly recordsFirst?: boolean;
  readonly work: () => Promise<Response>;
}

/** Runs `work` on the leader, forwarding if needed. The replica that the client called writes the audit record. */
async function atLeader<Request extends PassedOn, Response>(
  { replica, tickets }: Parts,
  method: Method<Request, Response>,
  request: Request,
  call: CallContext,
  { action, idOf, recordsFirst = false, work }: LeaderAction<Response>,
): Promise<Response> {
  const isPassedOn = request.passedOn === true && (await tickets.isFromReplica(call, request.passedOnBy ?? ""));
  const { role, leader } = replica.raft().status();
  const at = replica.members().find((member) => member.nodeId === leader)?.apiAddress;
  const passOn = (address: string) => () =>
    tickets.during((passedOnBy) =>
      askReplica(replica, address, method, { ...request, passedOn: true, passedOnBy }, budget(call)),
    );
  const run = role === "leader" ? work : at && !isPassedOn ? passOn(at) : null;
  if (run === null)
    throw new AnantaError("NOT_LEADER", "this replica does not lead", { leaderHint: leader ?? undefined });
  if (isPassedOn) return run();
  const record = (done: string, answer: Response | null): Promise<void> =>
    recordAction(replica, call, { action: done, subject: { kind: "Replica", tenant: "", name: String(idOf(answer)) } });
  if (recordsFirst) return record(action, null).then(run);
  const answer = await run().catch(async (caught: unknown) => {
    // The leader may still complete the change after the caller's deadline.
    if (AnantaError.from(caught).outcomeUnknown) await record(`perhaps ${action}`, null);
    throw caught;
  });
  await record(action, answer);
  return answer;
}

/** Sends parts, and waits while the caller reads slowly. */
class PartSender {
  readonly #stream: SnapshotStream;
  #over = false;
  #mayContinue: PromiseWithResolvers<void> = Promise.withResolvers();

  constructor(stream: SnapshotStream) {
    this.#stream = stream;
    const closed = (): void => {
      this.#over = true;
      this.#mayContinue.resolve();
    };
    stream.listen({ message: () => undefined, closed, drained: () => this.#mayContinue.resolve() });
  }

  /** Returns false when the stream has ended. */
  async send(part: ananta.v1.SnapshotFilePart.$Properties): Promise<boolean> {
    this.#mayContinue = Promise.withResolvers();
    if (!this.#over && !this.#stream.send(part)) await this.#mayContinue.promise;
    return !this.#over;
  }
}

function checkNode(value: number | null | undefined, field: string): NodeId {
  const id = value ?? 0;
  if (id < 1 || id > 65_535) throw new AnantaError("INVALID_ARGUMENT", `${field}: ${id} is not a node id, 1 to 65535`);
  return nodeId(id);
}

function checkAddress(value: string | null | undefined, field: string): string {
  const text = value ?? "";
  const port = Number(HOST_PORT.exec(text)?.[2] ?? 0);
  if (port < 1 || port > 65_535 || text.length > ADDRESS_LENGTH_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `${field}: "${text.slice(0, 64)}" is not of the form host:port`);
  return text;
}
