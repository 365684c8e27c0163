/**
 * Reads of the replicated state: linearizable by ReadIndex (Raft dissertation §6.4), or stale from the entries applied
 * here, with the age of this replica's last contact with a quorum.
 */
import { parseIpAddress } from "../../lib/core/address.js";
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";

export interface ReadPoint {
  readonly index: LogIndex;
  /** Age in ms; 0 for a linearizable read. */
  readonly ageMs: number;
}

/**
 * Resolves when the state may be read. Rejects with UNAVAILABLE when no quorum answers in time, and with BEHIND when
 * committed entries are not applied here in time.
 */
export async function readPoint(replica: ReplicaView, stale: boolean, deadlineMs: number): Promise<ReadPoint> {
  if (!stale) {
    const { clock } = replica.env;
    const untilMs = clock.nowMs() + deadlineMs;
    await replica.raft().readIndex(deadlineMs);
    await replica.whenCaughtUp(Math.max(0, untilMs - clock.nowMs()));
    // The first leader of a new cluster answers reads before the entry with its identity and level is committed.
    // After a restore, a leader answers before the new epoch has begun, when objects have the backup's generations.
    while (replica.state.site === null || replica.state.clusterEpoch < replica.config.clusterEpoch)
      await replica.whenApplied((replica.state.appliedIndex + 1) as LogIndex, Math.max(0, untilMs - clock.nowMs()));
  }
  return { index: replica.state.appliedIndex, ageMs: stale ? replica.quorumAgeMs() : 0 };
}

/** Maximum time in ms to read the newest state after a look-up has failed. */
const LOOK_AGAIN_MS = 1_000;

/**
 * Calls `answer`, which reads the state applied here. If it finds no such object, this replica may be behind: it reads
 * the newest state and calls `answer` again. Without a quorum it rejects with UNAVAILABLE, and the caller asks another
 * replica.
 */
export async function onNewestState<Answer>(
  replica: ReplicaView,
  call: Pick<CallContext, "deadlineMs">,
  answer: () => Promise<Answer>,
): Promise<Answer> {
  try {
    return await answer();
  } catch (caught) {
    if (AnantaError.from(caught).code !== "NOT_FOUND") throw caught;
    await readPoint(replica, false, Math.min(LOOK_AGAIN_MS, call.deadlineMs / 2));
    return answer();
  }
}

/**
 * Calls `answer`, after waiting for the newest state if the destination of the flow is no VIP here: this replica may be
 * behind. Without a quorum, it uses the local state.
 */
export async function onceVipIsKnown<Answer>(
  replica: ReplicaView,
  call: Pick<CallContext, "deadlineMs">,
  answer: () => Promise<Answer>,
  { flow }: { readonly flow?: { readonly destination?: string | null } | null },
): Promise<Answer> {
  const address = parseIpAddress(flow?.destination ?? "");
  if (address !== null && replica.state.vipAt(address) === null)
    await readPoint(replica, false, Math.min(LOOK_AGAIN_MS, call.deadlineMs / 2)).catch((caught: unknown) => {
      if (AnantaError.from(caught).code === "UNAUTHENTICATED") throw caught; // the newest state refuses the caller
    });
  return answer();
}
