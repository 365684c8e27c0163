/**
 * [pure] The status that the controller writes on a Service: its addresses and one condition. The condition also
 * marks the Service as this controller's, because a change of its type erases its class.
 */
import { isEqual } from "../../lib/core/equal.js";
import type { Choice } from "./backends.js";
import { readBalancing } from "./balancing.js";
import { isSupported } from "./frontend.js";
import type { Problem } from "./placement.js";
import { ANNOTATIONS, type Condition, type Ingress, type Service } from "./resources.js";

/** Release 0.3.0 has set it. It is removed, because it would hold a Service for ever after an uninstall. */
export const FINALIZER = "service.kubernetes.io/load-balancer-cleanup";

/** Result for a Service in one family. */
export interface Outcome {
  /** Null: the Service is not served in this family. */
  readonly address: string | null;
  readonly problem: Problem | null;
}

/** The status that a Service should have. */
export interface Report {
  readonly ingress: readonly Ingress[];
  /** Null: the controller lets go of the Service. */
  readonly condition: (Problem & { readonly status: "True" | "False" }) | null;
}

/** "ananta/Ready" for the class "ananta". Controllers of different classes thus tell their Services apart. */
export const conditionType = (loadBalancerClass: string): string => `${loadBalancerClass.replace("/", ".")}/Ready`;

export const conditionOf = (service: Service, type: string): Condition | null =>
  service.conditions.find((condition) => condition.type === type) ?? null;

/** `outcomes` are in the order of the Service's families. `others` count if the Service itself is right. */
export function reportOf(
  service: Service,
  choice: Choice,
  outcomes: readonly Outcome[],
  others: readonly (Problem | null)[],
): Report {
  const addresses = outcomes.flatMap(({ address }) => address ?? []);
  const modeProblem = ipModeProblem(service);
  const ipMode = modeProblem === null ? service.ipMode : "VIP";
  const ports = service.ports.map((each) => ({
    port: each.port,
    protocol: each.protocol,
    ...(isSupported(each) ? {} : { error: "UnsupportedProtocol" }),
  }));
  const problems = [
    ...outcomes.map(({ problem }) => problem),
    protocolProblem(service),
    modeProblem,
    choice.problem,
    egressProblem(service),
    readBalancing(service).problem,
    ...others,
  ];
  const problem = problems.find(Boolean);
  const way = choice.kind === "pods" ? "to its pods" : "through the nodes";
  const message = `all MUXes send ${addresses.join(" and ")} ${way}${choice.because ? `, because ${choice.because}` : ""}`;
  return {
    ingress: addresses.map((ip) => ({ ip, ipMode, ports })),
    condition: problem ? { status: "False", ...problem } : { status: "True", reason: "InForce", message },
  };
}

/** A Service that has moved on to another class keeps the addresses that its new controller has written. */
export const releaseOf = ({ wantsLoadBalancer, loadBalancerClass, ingress }: Service): Report => ({
  ingress: wantsLoadBalancer && loadBalancerClass !== null ? ingress : [],
  condition: null,
});

function protocolProblem({ ports }: Service): Problem | null {
  const numbers = ports.filter((port) => !isSupported(port)).map(({ port }) => port);
  const message = `SCTP port ${numbers.join(", ")} is not served; Ananta balances TCP and UDP`;
  return numbers.length === 0 ? null : { reason: "UnsupportedProtocol", message };
}

function egressProblem({ egress, selector }: Service): Problem | null {
  const invalid = (why: string): Problem => ({ reason: "InvalidEgress", message: `${ANNOTATIONS.egress} ${why}` });
  if (egress === "true") return selector === null ? invalid("needs a selector") : null;
  return egress === null || egress === "false" ? null : invalid(`is true or false, not "${egress}"`);
}

function ipModeProblem({ ipMode, ports }: Service): Problem | null {
  const invalid = (why: string): Problem => ({ reason: "InvalidIpMode", message: `${ANNOTATIONS.ipMode} ${why}` });
  if (ipMode === "VIP") return null;
  if (ipMode !== "Proxy") return invalid(`is VIP or Proxy, not "${ipMode}"`);
  // With Proxy, kube-proxy has no rules for the VIP.
  return ports.some(({ nodePort }) => nodePort === null) ? invalid("Proxy needs node ports") : null;
}

/**
 * Returns the merge patch that gives the Service this status, or null if it has it. The patch replaces whole lists, so
 * it names the version that they come from. `now` is a time in RFC 3339.
 */
export function patchOf(service: Service, { ingress, condition }: Report, type: string, now: string): object | null {
  const before = conditionOf(service, type);
  const lastTransitionTime = before?.status === condition?.status ? before?.lastTransitionTime : now;
  const after = condition === null ? null : { type, ...condition, lastTransitionTime };
  const finalizers = service.finalizers.filter((name) => name !== FINALIZER);
  if (isEqual([before, service.ingress, service.finalizers], [after, ingress, finalizers])) return null;
  const conditions = [...service.conditions.filter((other) => other !== before), ...(after === null ? [] : [after])];
  return {
    metadata: { resourceVersion: service.resourceVersion, finalizers },
    status: { loadBalancer: { ingress }, conditions },
  };
}
