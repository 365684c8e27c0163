/**
 * [pure] The next step towards the wanted Managers (docs/internals/decisions/0181-the-keeper-runs-the-managers.md).
 *
 * (M1) One Manager begins an epoch. All others join it, one at a time, so no change bootstraps a second site.
 * (M2) A voter is replaced only when its successor has the state.
 * (M3) Only lost disks lead to a rebuild. Managers that only fail to answer never do.
 */
import { isEqual } from "../../../lib/core/equal.js";
import type { ManagerRecord, Member } from "./record.js";

/** Time in ms after which a voter that is not ready is replaced. With a PVC, it may be waiting for its volume. */
const DOWN_MS = { plain: 30_000, withClaim: 300_000 };
/** Time in ms after which a new Manager that has started, but has not become a voter, is replaced. */
const JOIN_MS = 600_000;
/** Maximum time in ms for which the drain of a node is blocked until a Manager's successor is ready. */
const DRAIN_MS = 120_000;
/** Time in ms without a majority before a rebuild, in which survivors can start and a change of voters can end. */
const REBUILD_MS = 10_000;

/** A Manager of the record, with the state that the API server shows for it. */
export interface ObservedMember extends Member {
  readonly node: string | null;
  /** True if its container has passed the kubelet's startup probe. */
  readonly isStarted: boolean;
  /** Time in ms for which it has not been a ready voter; null: it is one. */
  readonly downMs: number | null;
  /** True if its pod differs from the chart's template. */
  readonly isOutdated: boolean;
}

export interface Quorum {
  readonly voters: readonly number[];
  readonly learners: readonly number[];
  readonly isChanging: boolean;
}

export interface Situation {
  readonly record: ManagerRecord;
  readonly members: readonly ObservedMember[];
  readonly replicas: number;
  /** True if new Managers get PersistentVolumeClaims. */
  readonly volumes: boolean;
  /** Nodes on which a new Manager can be scheduled. */
  readonly eligibleNodes: readonly string[];
  /** False if the scheduler has recently put a Manager beside another one, although an emptier node existed. */
  readonly maySpread: boolean;
}

export type Step =
  | { readonly kind: "rest" | "rebuild" }
  | { readonly kind: "wait"; readonly reason: string }
  | { readonly kind: "note"; readonly record: ManagerRecord }
  | { readonly kind: "create"; readonly reason: string }
  | { readonly kind: "add" | "remove" | "restart"; readonly id: number }
  | { readonly kind: "promote"; readonly id: number; readonly replacing: number | null; readonly isSpreading: boolean };

export const hasMajority = (voters: readonly number[], counts: (id: number) => boolean): boolean =>
  2 * voters.filter(counts).length > voters.length;

export const voterSetsOf = ({ voters, proposed }: ManagerRecord) => (proposed === null ? [voters] : [voters, proposed]);

const votersIn = ({ members, record }: Situation) => members.filter(({ id }) => record.voters.includes(id));
const joinerIn = ({ members, record }: Situation) => members.find(({ id }) => !record.voters.includes(id));
const countOn = (node: string | null, members: readonly ObservedMember[]) =>
  members.filter((one) => one.node === node).length;
const isMisplaced = ({ node }: ObservedMember, { eligibleNodes }: Situation): boolean =>
  node !== null && !eligibleNodes.includes(node);
const wait = (reason: string): Step => ({ kind: "wait", reason });

/** `silentMs` is the time since a majority last answered. */
export function stepWithoutQuorum({ record, members }: Situation, silentMs: number): Step {
  const survivors = members.filter(({ isLost }) => !isLost);
  const survives = (id: number): boolean => survivors.some((one) => one.id === id);
  const isHopeless = voterSetsOf(record).some((voters) => !hasMajority(voters, survives)); // (M3)
  if (isHopeless)
    return survivors.length === 0 || silentMs >= REBUILD_MS ? { kind: "rebuild" } : wait("the majority is lost");
  // Restart a Manager that is down and outdated: the new template may fix the image or setting that broke it.
  const broken = survivors.findLast(
    (one) => one.isOutdated && one.downMs !== null && (one.hasClaim || !record.hasServed),
  );
  return broken === undefined ? wait("no majority of the Managers answers") : { kind: "restart", id: broken.id };
}

export function stepWithQuorum(situation: Situation, quorum: Quorum): Step {
  const { record, replicas, eligibleNodes } = situation;
  if (quorum.isChanging) return wait("the voters change");
  const inRaft = [...quorum.voters, ...quorum.learners];
  const members = record.members.filter(({ id }) => inRaft.includes(id) || !record.voters.includes(id));
  const noted = { ...record, members, voters: quorum.voters, proposed: null, former: [], hasServed: true };
  if (!isEqual(noted, record)) return { kind: "note", record: noted };
  const unknownId = inRaft.find((id) => !members.some((one) => one.id === id));
  if (unknownId !== undefined) return { kind: "remove", id: unknownId };

  const voters = votersIn(situation);
  const joiner = joinerIn(situation);
  const fault = worstFault(situation);
  const need =
    voters.length > replicas ? null : (fault?.reason ?? (voters.length < replicas ? "one is missing" : null));
  if (joiner !== undefined) {
    const { id, isLost, isOutdated, disk, downMs } = joiner;
    const isStuck = disk !== null && (downMs ?? 0) >= JOIN_MS;
    if (need === null || isLost || isOutdated || isStuck || isMisplaced(joiner, situation))
      return { kind: "note", record: { ...record, members: members.filter((one) => one.id !== id) } };
    if (!joiner.isStarted) return wait(`Manager ${id} has not started yet`);
    if (!inRaft.includes(id)) return { kind: "add", id };
    return { kind: "promote", id, replacing: fault?.id ?? null, isSpreading: fault?.isCrowded === true }; // (M2)
  }
  const down = voters.find(({ downMs }) => downMs !== null);
  if (voters.length > replicas) return { kind: "remove", id: (down ?? fault ?? mostCrowded(voters)).id };
  const outdated = voters.findLast((one) => one.hasClaim && one.isOutdated && (down ?? one) === one);
  if (outdated !== undefined && !outdated.isLost) return { kind: "restart", id: outdated.id };
  if (need !== null && eligibleNodes.length > 0) return { kind: "create", reason: need }; // (M1)
  if (down !== undefined) return wait(`Manager ${down.id} is not ready`);
  return need === null ? { kind: "rest" } : wait(`no node takes a Manager, and ${need}`);
}

/** The newest voter on the node with the most voters. `voters` is never empty. */
const mostCrowded = (voters: readonly ObservedMember[]): ObservedMember =>
  voters.reduce((most, one) => (countOn(one.node, voters) >= countOn(most.node, voters) ? one : most));

/** Returns the voter that most needs a successor. */
function worstFault(situation: Situation) {
  const { eligibleNodes, volumes } = situation;
  const voters = votersIn(situation);
  const fewest = Math.min(...eligibleNodes.map((node) => countOn(node, voters)));
  const maySpread = situation.maySpread && voters.every(({ downMs }) => downMs === null);
  // A Manager with a PVC is not moved for spreading if its successor would get none.
  const isCrowded = (one: ObservedMember) =>
    maySpread && (volumes || !one.hasClaim) && one === mostCrowded(voters) && countOn(one.node, voters) > fewest + 1;
  const faults: Readonly<Record<string, (voter: ObservedMember) => boolean>> = {
    "has lost its disk": ({ isLost }) => isLost,
    "is not ready": ({ downMs, hasClaim }) => (downMs ?? 0) >= (hasClaim ? DOWN_MS.withClaim : DOWN_MS.plain),
    "must leave its node": (one) => one.downMs === null && eligibleNodes.length > 0 && isMisplaced(one, situation),
    "has former values of the chart": ({ hasClaim, isOutdated }) => !hasClaim && (isOutdated || volumes),
    "shares its node": isCrowded,
  };
  for (const [fault, applies] of Object.entries(faults)) {
    const id = voters.find(applies)?.id;
    if (id !== undefined) return { id, reason: `Manager ${id} ${fault}`, isCrowded: applies === isCrowded };
  }
  return null;
}

/** Nodes that the next Manager should avoid: those with more remaining voters than the emptiest node. */
export function crowdedNodes(situation: Situation): readonly string[] {
  const leaving = worstFault(situation)?.id;
  const staying = votersIn(situation).filter(({ id }) => id !== leaving);
  const fewest = Math.min(...situation.eligibleNodes.map((node) => countOn(node, staying)));
  return situation.eligibleNodes.filter((node) => countOn(node, staying) > fewest);
}

/** `minAvailable` of the PodDisruptionBudget. It is 0 if the Managers have nowhere to go, so that every drain ends. */
export function minAvailable(situation: Situation): number {
  const { members, eligibleNodes } = situation;
  const joiner = joinerIn(situation);
  const isOnlyNode = eligibleNodes.every((eligible) => members.every(({ node }) => node === eligible));
  const isOverdue = (joiner?.downMs ?? 0) >= DRAIN_MS && members.some((one) => isMisplaced(one, situation));
  if (isOnlyNode || isOverdue) return 0;
  return joiner === undefined && members.length >= 3 ? members.length - 1 : members.length;
}
