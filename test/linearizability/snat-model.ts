/**
 * [pure] Model of the ownership of SNAT port ranges: each (VIP, protocol, range) is a separate object.
 *
 *     free ── granted to D ──> owned by D ── released ──> quarantined (last owner D) ── quarantine over ──> free
 *
 * A history is linearizable only if the part for each range is (locality, Herlihy and Wing 1990), so each range is
 * checked by itself. An operation on several ranges becomes one step in each of them. This never reports an error in a
 * correct system, but it cannot detect whether several ranges changed at the same moment.
 *
 * A restore undoes nothing that a client relies on: a declared range keeps its owner, and a released one completes its
 * quarantine. Only the listings may then be wrong about who has released a range, and when.
 */
import type { Interval, Model } from "./checker.js";
import { vipOf, type History, type Operation, type RangeName, type RangeOwner } from "./history.js";

export interface RangeState {
  readonly owner: string | null;
  /** Last owner; null: none so far. */
  readonly last: string | null;
  /** Earliest start of the quarantine: when the release was called. */
  readonly restsFromMs: number;
  /** True from a restore until the next grant, for a range without an owner. */
  readonly isForgotten?: true;
}

export type RangeStep = { readonly operation: Operation } & (
  | { readonly kind: "grant"; readonly dip: string; readonly returnMs: number | null }
  | { readonly kind: "release"; readonly dip: string; readonly callMs: number }
  | { readonly kind: "read"; readonly owner: RangeOwner | null; readonly returnMs: number }
  | { readonly kind: "restore"; readonly isDeclared: boolean }
);

export function rangeModel(quarantineMs: number): Model<RangeState, RangeStep> {
  /** Assumes that the release took effect when it was called and the grant when it was answered. */
  const restIsOver = (state: RangeState, atMs: number | null): boolean =>
    state.last === null || atMs === null || atMs - state.restsFromMs >= quarantineMs;
  return {
    initial: { owner: null, last: null, restsFromMs: 0 },
    keyOf: ({ owner, last, restsFromMs, isForgotten }) => `${owner ?? ""} ${last ?? ""} ${restsFromMs} ${isForgotten}`,
    apply(state, step) {
      switch (step.kind) {
        case "grant":
          if (state.owner !== null) return null;
          if (state.last !== step.dip && !restIsOver(state, step.returnMs)) return null;
          return { owner: step.dip, last: null, restsFromMs: 0 };
        case "release":
          return state.owner === step.dip ? { owner: null, last: step.dip, restsFromMs: step.callMs } : null;
        case "restore":
          if (step.isDeclared) return state.owner === null ? null : state;
          if (state.owner === null) return { ...state, isForgotten: true };
          return { owner: null, last: state.owner, restsFromMs: step.operation.callMs, isForgotten: true };
        case "read": {
          const { owner } = step;
          if (owner?.state === "owned") return state.owner === owner.dip ? state : null;
          if (state.owner !== null) return null;
          if (state.isForgotten === true) return state;
          if (owner === null) return restIsOver(state, step.returnMs) ? state : null;
          return state.last === owner.dip ? state : null;
        }
      }
    },
  };
}

/**
 * Steps on each range that a client was granted, released, may have been granted, or that a listing shows with a
 * client's DIP. An allocation with an unknown outcome and unknown ranges may explain any range on which its DIP is
 * seen: there it becomes a pending grant.
 *
 * Each listing is a read of every range. Those of half an hour are millions, so they are made for one range at a time.
 */
export function* rangePartitions({ operations }: History): Generator<[RangeName, readonly Interval<RangeStep>[]]> {
  const { changes, seenWith } = changesOf(operations);
  const wild = operations.flatMap((operation) => {
    const { action, outcome } = operation;
    const isWild = action.kind === "snat-allocate" && outcome.kind === "unknown" && outcome.ranges === undefined;
    return isWild ? [{ kind: "grant", dip: action.dip, returnMs: null, operation } as const] : [];
  });
  const restores = operations.flatMap((operation) =>
    operation.action.kind === "restore" ? [{ operation, declared: new Set(operation.action.ranges) }] : [],
  );
  const listings = operations.flatMap((operation) => {
    const { action, outcome, returnMs } = operation;
    const isListing = action.kind === "snat-list" && outcome.kind === "listed" && returnMs !== null;
    return isListing ? [{ operation, returnMs, vips: new Set(action.vips), owners: outcome.owners }] : [];
  });
  for (const [range, dips] of seenWith) {
    const vip = vipOf(range);
    const steps = [...(changes.get(range) ?? []), ...wild.filter(({ dip }) => dips.has(dip))];
    for (const { operation, declared } of restores)
      steps.push({ kind: "restore", isDeclared: declared.has(range), operation });
    for (const { operation, returnMs, vips, owners } of listings)
      if (vips.has(vip)) steps.push({ kind: "read", owner: owners.get(range) ?? null, returnMs, operation });
    yield [range, steps.map(intervalOf).sort((a, b) => a.callMs - b.callMs)];
  }
}

/** Returns the grants and releases of each range, and the clients' DIPs that answers show with it. */
function changesOf(operations: readonly Operation[]) {
  const changes = new Map<RangeName, RangeStep[]>();
  const seenWith = new Map<RangeName, Set<string>>();
  const add = (range: RangeName, step: RangeStep & { readonly dip: string }): void => {
    const steps = changes.get(range) ?? [];
    if (steps.length === 0) changes.set(range, steps);
    steps.push(step);
    see(seenWith, range, step.dip);
  };
  const clients = new Set(operations.flatMap(({ action }) => ("dip" in action ? [action.dip] : [])));
  for (const operation of operations) {
    const { action, outcome, callMs, returnMs } = operation;
    if (outcome.kind === "refused") continue;
    if (action.kind === "snat-allocate" && "ranges" in outcome)
      for (const range of outcome.ranges ?? []) add(range, { kind: "grant", dip: action.dip, returnMs, operation });
    if (action.kind === "snat-release")
      for (const range of action.ranges) add(range, { kind: "release", dip: action.dip, callMs, operation });
    if (outcome.kind === "listed")
      for (const [range, { dip }] of outcome.owners) if (clients.has(dip)) see(seenWith, range, dip);
  }
  return { changes, seenWith };
}

function see(seenWith: Map<RangeName, Set<string>>, range: RangeName, dip: string): void {
  const dips = seenWith.get(range) ?? new Set();
  if (dips.size === 0) seenWith.set(range, dips);
  dips.add(dip);
}

function intervalOf(step: RangeStep): Interval<RangeStep> {
  const { callMs, returnMs, outcome } = step.operation;
  return { callMs, returnMs: outcome.kind === "unknown" ? null : returnMs, step };
}
