/** [pure] The nodes on which the scheduler may put a Manager, as far as labels and taints decide. */
import type { Nodes, Taint } from "../resources.js";

export interface Placement {
  readonly nodeSelector?: Readonly<Record<string, string>>;
  readonly tolerations?: readonly (Partial<Taint> & { readonly operator?: string })[];
}

export function placesOf({ nodeSelector = {}, tolerations = [] }: Placement, nodes: Nodes): readonly string[] {
  const isTolerated = (taint: Taint): boolean =>
    taint.effect === "PreferNoSchedule" ||
    tolerations.some(
      ({ key, effect, operator, value = "" }) =>
        (!key || key === taint.key) &&
        (!effect || effect === taint.effect) &&
        (operator === "Exists" || value === (taint.value ?? "")),
    );
  return [...nodes.values()]
    .filter(({ isReady, isCordoned, taints }) => isReady && !isCordoned && taints.every(isTolerated))
    .filter(({ labels }) => Object.entries(nodeSelector).every(([key, value]) => labels[key] === value))
    .map(({ name }) => name);
}

/** Nodes that are no places, although the scheduler uses them for a pod that tolerates every taint. */
export const closedNodes = (nodes: Nodes): readonly string[] =>
  [...nodes.values()].flatMap(({ name, isReady, isCordoned }) => (isReady && !isCordoned ? [] : name));
