/** [pure] Decides from the answers of the Managers whether this server may recover the site, and lists what is lost. */
import type { Survey } from "../../lib/client/client.js";
import { AnantaError } from "../../lib/core/errors.js";
import { listed } from "../../lib/core/listed.js";
import type { ReplicaRow } from "../status/cluster-rows.js";
import { clusterView } from "../status/cluster-view.js";
import { formatDuration } from "../terminal/durations.js";

export interface Situation {
  readonly name: string;
  readonly nodeId: number;
  readonly surveys: readonly Survey[];
  /** Empty if no Manager answers. */
  readonly servers: readonly { readonly name: string; readonly nodeId: number }[];
  /** Backup to restore; null: the data of this server's Manager is used. */
  readonly backup: { readonly path: string; readonly index: number; readonly clusterEpoch: number } | null;
  /** Epoch of this server's Manager. */
  readonly clusterEpoch: number;
  /** Epochs that this server's MUX and Host Agent have seen. They may know of a recovery that its Manager missed. */
  readonly heardEpochs: readonly number[];
  /** The new epoch, if the operator has chosen it. */
  readonly epoch?: number | undefined;
}

export interface RecoveryPlan {
  /** The new epoch. It exceeds all known epochs, because log indexes and generations derive from it (decision 227). */
  readonly clusterEpoch: number;
  /** Names of the other servers with a Manager that seem dead: they neither answer nor refuse the connection. */
  readonly lost: readonly string[];
  readonly lines: readonly string[];
}

/** An epoch from a MUX or agent is trusted only this far ahead, so that a faulty one cannot use up all epochs. */
const HEARD_LEAD_MAX = 100;

/**
 * Returns the replica with the most up-to-date log (Raft §5.4.1). The commit index is a weaker test: a follower may
 * hold a committed entry without knowing that. Release 0.4.0 and older report only the commit index.
 */
function bestSurvivor(replicas: readonly ReplicaRow[]): ReplicaRow | undefined {
  const isLogKnown = replicas.every(({ answer }) => !answer?.commitIndex || answer.lastIndex > 0);
  const ahead = (field: "lastTerm" | "lastIndex" | "commitIndex", a: ReplicaRow, b: ReplicaRow): number =>
    (b.answer?.[field] ?? 0) - (a.answer?.[field] ?? 0);
  return replicas.toSorted((a, b) =>
    isLogKnown ? ahead("lastTerm", a, b) || ahead("lastIndex", a, b) : ahead("commitIndex", a, b),
  )[0];
}

/** Returns the highest epoch that the site is known to have had. Throws if the next one would not be above it. */
function lastEpochOf({ heardEpochs, epoch }: Situation, stateEpoch: number): number {
  const heard = Math.max(stateEpoch, ...heardEpochs);
  if (epoch === undefined && heard > stateEpoch + HEARD_LEAD_MAX)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `this server's MUX or Host Agent has followed epoch ${heard}, and its state is of epoch ${stateEpoch}; ` +
        "name an epoch above all that the site has had, with --epoch",
    );
  const last = Math.max(stateEpoch, ...heardEpochs.filter((one) => one <= stateEpoch + HEARD_LEAD_MAX));
  if (epoch !== undefined && epoch <= last)
    throw new AnantaError("FAILED_PRECONDITION", `the site has had epoch ${last}; --epoch must be above that`);
  return last;
}

/** Throws FAILED_PRECONDITION if the site needs no recovery, or another server should perform it. */
export function recoveryPlan(situation: Situation): RecoveryPlan {
  const { name, nodeId, surveys, servers, backup } = situation;
  const { replicas, leader } = clusterView(surveys, 0);
  const nameOf = (id: number | null): string =>
    servers.find((one) => one.nodeId === id)?.name ?? `replica ${id ?? "?"}`;
  const refusal = surveys.find(({ error }) => error?.code === "UNAUTHENTICATED")?.error;
  if (refusal) throw refusal; // that Manager runs, and may have a majority
  const voters = replicas.filter(({ membership }) => membership === "voter");
  if (leader !== null || voters.filter(({ answer }) => answer?.notVoting === "").length * 2 > voters.length)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "the Managers have a majority, so there is nothing to recover; take a dead server out with: ananta server remove NAME",
    );
  const own = replicas.find((row) => row.nodeId === nodeId)?.answer;
  if (backup === null && !own?.commitIndex && !own?.lastIndex)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "the Manager of this server does not answer, or has no state; start it, or name a backup with --from",
    );
  // All survivors choose the same replica, so that no two begin the same epoch. Ties go to the lowest node id.
  const best = bestSurvivor(replicas);
  if (backup === null && best !== undefined && best.nodeId !== nodeId)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `the state of ${nameOf(best.nodeId)} is at least as new; run this command there first, and then here`,
    );
  const runs = (server: { readonly nodeId: number }): boolean => {
    const address = replicas.find((row) => row.nodeId === server.nodeId)?.address;
    return surveys.some(({ endpoint, error }) => endpoint === address && (!error || error.facts["refused"] === true));
  };
  const others = servers.filter((one) => one.nodeId !== 0 && one.nodeId !== nodeId);
  const lost = others.filter((one) => !runs(one)).map((one) => one.name);
  const running = others.filter(runs).map((one) => one.name);
  const age = own && own.ageMs < 2 ** 31 - 1 ? `${formatDuration(own.ageMs)} ago` : "before its Manager started";
  const stateEpoch = Math.max(situation.clusterEpoch, backup?.clusterEpoch ?? 0);
  const lastEpoch = lastEpochOf(situation, stateEpoch);
  const clusterEpoch = situation.epoch ?? lastEpoch + 1;
  const lines = [
    `The Managers have no majority. This makes ${name} the only Manager of the site.`,
    backup === null
      ? `- Changes after index ${own?.commitIndex ?? 0} may be lost. ${name} last heard from a majority ${age}.`
      : `- All changes after ${backup.path} (index ${backup.index}) are lost.`,
    ...(lastEpoch > stateEpoch
      ? [`- Another server has recovered the site before, as epoch ${lastEpoch}. Its changes are lost, too.`]
      : []),
    ...(lost.length > 0 ? [`- Removed from the site, as gone for good: ${lost.join(", ")}.`] : []),
    ...(running.length > 0 ? [`- Still running, and left without a Manager: ${listed(running)}.`] : []),
    "- Traffic goes on. No new SNAT ports are granted for 2 minutes.",
    `- Epoch ${clusterEpoch} begins. If the site has been recovered while this server was away, add a higher --epoch.`,
    ...situation.heardEpochs
      .filter((heard) => heard >= clusterEpoch)
      .map((heard) => `- A MUX or Host Agent of this server has followed epoch ${heard}, and will refuse this one.`),
    "Make sure that the missing Managers are off. If they are only cut off, there will be two sites with the same VIPs.",
  ];
  return { clusterEpoch, lost, lines };
}
