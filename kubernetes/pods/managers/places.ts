/** [pure] The nodes on which the scheduler may put a Manager, as far as labels and taints decide. */
import { matches, type Requirement } from "../../translate/selectors.js";
import type { ClusterNode, Nodes, Taint } from "../resources.js";

interface Term {
  readonly matchExpressions?: readonly Requirement[];
  readonly matchFields?: readonly Requirement[];
}

export interface Placement {
  readonly nodeSelector?: Readonly<Record<string, string>>;
  readonly affinity?: {
    readonly nodeAffinity?: {
      readonly requiredDuringSchedulingIgnoredDuringExecution?: { readonly nodeSelectorTerms: readonly Term[] };
      readonly preferredDuringSchedulingIgnoredDuringExecution?: readonly object[];
    };
  };
  readonly tolerations?: readonly (Partial<Taint> & { readonly operator?: string })[];
}

const fits = ({ matchExpressions, matchFields }: Term, { name, labels }: ClusterNode): boolean =>
  matches({ matchExpressions }, labels) && matches({ matchExpressions: matchFields }, { "metadata.name": name });

export function eligibleNodesOf(
  { nodeSelector = {}, affinity, tolerations = [] }: Placement,
  nodes: Nodes,
): readonly string[] {
  const terms = affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms ?? [{}];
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
    .filter((node) => matches({ matchLabels: nodeSelector }, node.labels) && terms.some((term) => fits(term, node)))
    .map(({ name }) => name);
}

/** Nodes that are cordoned or not ready. The scheduler would still use them for a pod that tolerates every taint. */
export const closedNodes = (nodes: Nodes): readonly string[] =>
  [...nodes.values()].flatMap(({ name, isReady, isCordoned }) => (isReady && !isCordoned ? [] : name));
