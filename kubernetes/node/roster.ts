/** [pure] The roster of a node: its pods, and the destinations that each of them reaches only through a VIP. */
import type { Policy } from "../egress/policy.js";
import { merged, overlapping } from "../egress/prefixes.js";
import type { Pod } from "../translate/pod.js";

interface Hold {
  readonly destinations: readonly string[];
  readonly except: readonly string[];
}

/** The form that the agent reads (`agent/discovery/roster.ts`). */
export interface Roster {
  readonly hold: Hold & { readonly sources: readonly string[] };
  readonly nodes?: readonly string[];
  readonly machines: Readonly<Record<string, { readonly name: string; readonly hold: readonly Hold[] }>>;
}

/** An unlisted pod might match any rule, so the top-level `hold` blocks the destinations of all rules for it. */
export function rosterOf(policy: Policy, pods: Iterable<Pod>, podNetworks: readonly string[]): Roster {
  const destinations = merged(policy.rules.flatMap((rule) => rule.destinations));
  const backends = [...pods].flatMap((pod) => {
    const rules = pod.isHostNetwork ? null : policy.rulesOf(pod);
    if (rules === null) return [];
    const hold = rules.map((rule) => ({ destinations: rule.destinations, except: rule.except }));
    return [[pod.identity, { name: `${pod.namespace}/${pod.name}`, hold }] as const];
  });
  return {
    hold: { sources: merged(podNetworks), destinations, except: overlapping(policy.internal, destinations) },
    ...(policy.nodes === null || destinations.length === 0 ? {} : { nodes: policy.nodes }),
    machines: Object.fromEntries(backends.sort(([a], [b]) => (a < b ? -1 : 1))),
  };
}
