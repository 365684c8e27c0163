/**
 * [pure] The status that the controller writes on a Service: its addresses and one condition. The condition also
 * marks the Service as this controller's, because a change of its type erases its class.
 */
import { type AddressFamily, parseIpAddress } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import { listed } from "../../lib/core/listed.js";
import type { BackendChoice } from "./backends.js";
import { readBalancing } from "./balancing.js";
import { isSupported } from "./frontend.js";
import type { Notice } from "./ignored-fields.js";
import { entryOf, type Problem, requestOf } from "./placement.js";
import { ANNOTATIONS, type Condition, type Ingress, type Service, wantsEgress } from "./resources.js";

/** Finalizer that release 0.3.0 added. It is removed, because after an uninstall it would block the deletion. */
export const FINALIZER = "service.kubernetes.io/load-balancer-cleanup";

/** Result for a Service in one family. */
export interface Outcome {
  readonly family: AddressFamily;
  /** The address for its status, also one that cannot be served (P6 in `placement.ts`). Null: it has none. */
  readonly address: string | null;
  /** "served": a Vip has the Service's ports. "taken": another Service has the address. "unused": it has no Vip. */
  readonly use: "served" | "taken" | "unused";
  readonly problem: Problem | null;
  /** True if the Service has changed its sharing key, and cannot leave the address yet. */
  readonly isGuest?: boolean;
}

/**
 * Facts that programs read from a status, and that the reason of its condition does not show. While one holds, it is a
 * further condition, such as "ananta/SharingKeyChanged".
 */
const DETAILS = {
  // Without this record, a rebuilt site could not tell which Service has to leave a shared address.
  SharingKeyChanged: "the Service keeps its address only until it gets another one",
  // `migrate --wait` accepts this cause of CannotAnnounce.
  NoBgpSession: "no MUX has a session with the routers that the address's pool names",
} as const;
type Detail = keyof typeof DETAILS;

/** The status that a Service should have. */
export interface Report {
  readonly ingress: readonly Ingress[];
  /** Null: the controller no longer serves the Service, and removes its condition. */
  readonly condition: (Problem & { readonly status: "True" | "False" }) | null;
  readonly details?: readonly Detail[];
  readonly notices?: readonly Notice[];
}

/** "ananta/Ready" for the class "ananta". Controllers of different classes thus tell their Services apart. */
export const conditionType = (loadBalancerClass: string): string => `${loadBalancerClass.replace("/", ".")}/Ready`;

export const conditionOf = (service: Service, type: string): Condition | null =>
  service.conditions.find((condition) => condition.type === type) ?? null;

export const detailType = (readyType: string, detail: string): string => readyType.replace(/Ready$/, detail);

export const hasDetail = (service: Service, loadBalancerClass: string, detail: Detail): boolean =>
  conditionOf(service, detailType(conditionType(loadBalancerClass), detail)) !== null;

/** A missing BGP session ranks last: it is expected during a migration, and must not hide other problems. */
export const firstProblem = (problems: readonly (Problem | null)[]): Problem | null =>
  problems.find((one) => one && !one.lacksSession) ?? problems.find(Boolean) ?? null;

/** Builds a Service's status from `all`, one outcome per family in order. The problems in `others` rank last. */
export function reportOf(
  service: Service,
  choice: BackendChoice,
  all: readonly Outcome[],
  others: readonly (Problem | null)[],
): Report {
  const missing = all.find((one) => isDispensable(service, one) && all.some(({ address }) => address !== null));
  const outcomes = all.filter((one) => one !== missing);
  const addresses = outcomes.flatMap(({ address }) => address ?? []);
  const further = outcomes.flatMap((one) => furtherAddresses(service, one));
  const modeProblem = ipModeProblem(service);
  const ipMode = modeProblem === null ? service.ipMode : "VIP";
  const ports = service.ports.map((each) => ({
    port: each.port,
    protocol: each.protocol,
    ...(isSupported(each) ? {} : { error: "UnsupportedProtocol" }),
  }));
  const problems = [
    // The next pass reads SharingConflict as a right to leave each taken address, so it must hold for all of them.
    ...outcomes.map(({ use, problem }) => (use === "taken" && problem?.reason !== "SharingConflict" ? problem : null)),
    ...outcomes.map(({ problem }) => problem),
    requestProblem(service, further),
    protocolProblem(service),
    modeProblem,
    choice.problem,
    egressProblem(service),
    readBalancing(service).problem,
    ...others,
  ];
  const problem = firstProblem(problems);
  const way = choice.kind === "pods" ? "to its pods" : "through the nodes";
  const because = choice.because ? `, because ${choice.because}` : "";
  const lack = missing ? `; no ${missing.family === "ipv4" ? "IPv4" : "IPv6"} address is available to it` : "";
  const message = `all MUXes send ${addresses.join(" and ")} ${way}${because}${lack}`;
  const entries = outcomes.flatMap(({ family, address: ip, use }): Ingress | [] => {
    if (ip === null) return [];
    if (use === "served") return { ip, ipMode, ports };
    // ipMode Proxy keeps kube-proxy from sending traffic for another Service's address to this Service.
    return use === "taken" ? { ip, ipMode: "Proxy" } : unusedEntry(ip, entryOf(service, family));
  });
  return {
    ingress: [...entries, ...further],
    condition: problem
      ? { status: "False", reason: problem.reason, message: problem.message }
      : { status: "True", reason: "InForce", message },
    details: [
      ...(outcomes.some(({ isGuest }) => isGuest) ? (["SharingKeyChanged"] as const) : []),
      ...(problem?.reason === "CannotAnnounce" && problem.lacksSession ? (["NoBgpSession"] as const) : []),
    ],
  };
}

/** An entry without a Vip keeps its mode and ports, because they decide who gets the address and the ports back. */
const unusedEntry = (ip: string, { ipMode = "VIP", ports }: Ingress = {}): Ingress => ({
  ip,
  ipMode,
  ...(ports && { ports: ports.map((port) => ({ ...port, error: "NotServed" })) }),
});

/** True if the status shows a port that is served in this family. */
export const isServedIn = (service: Service, family: AddressFamily): boolean =>
  entryOf(service, family)?.ports?.some(({ error }) => error === undefined) === true;

/** True if a PreferDualStack Service can do without this family. With egress it cannot: its pods would be blocked. */
function isDispensable(service: Service, { family, address, problem }: Outcome): boolean {
  const request = requestOf(service, family);
  const isRequested = "reason" in request || request.address !== "";
  return (
    service.needsOneFamily && !wantsEgress(service) && !isRequested && address === null && problem?.reason === "Refused"
  );
}

/** Returns the status's other addresses of the outcome's family. They stay until the Service requests an address. */
function furtherAddresses(service: Service, { family, address }: Outcome): readonly Ingress[] {
  const ofFamily = service.ingress.filter(({ ip }) => ip?.includes(":") === (family === "ipv6"));
  const others = ofFamily.filter(({ ip = "" }) => parseIpAddress(ip) !== address);
  return service.addresses.length === 0 && others.length < ofFamily.length ? others : [];
}

function requestProblem({ staleRequest: stale }: Service, further: readonly Ingress[]): Problem | null {
  const conflict = (text: string): Problem => ({
    reason: "AddressConflict",
    message: `${text}; name one in ${ANNOTATIONS.addresses}`,
  });
  if (stale?.isOverruled === false)
    return conflict(`${stale.annotation} requests ${stale.address}, and the Service has another address`);
  const others = listed(further.map(({ ip = "" }) => ip));
  return further.length === 0
    ? null
    : conflict(`${others} is not served, because the Service has another address of that family`);
}

/** Final status of a Service that is no longer served. If it has another class now, its addresses stay. */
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
 * Returns the merge patch that gives the Service this status, or null if nothing changes. The patch replaces whole
 * lists, so it is conditional on the resource version. `now` is a time in RFC 3339.
 */
export function patchOf(service: Service, report: Report, type: string, now: string): object | null {
  const { ingress, condition, details = [] } = report;
  const types = [type, ...Object.keys(DETAILS).map((detail) => detailType(type, detail))];
  const before = service.conditions.filter((one) => types.includes(one.type));
  const after = [
    ...(condition === null ? [] : [{ type, ...condition }]),
    ...details.map((reason) => ({ type: detailType(type, reason), status: "True", reason, message: DETAILS[reason] })),
  ].map((one) => {
    const former = conditionOf(service, one.type);
    return { ...one, lastTransitionTime: former?.status === one.status ? former.lastTransitionTime : now };
  });
  const finalizers = service.finalizers.filter((name) => name !== FINALIZER);
  if (isEqual([before, service.ingress, service.finalizers], [after, ingress, finalizers])) return null;
  const conditions = [...service.conditions.filter((other) => !before.includes(other)), ...after];
  return {
    metadata: { resourceVersion: service.resourceVersion, finalizers },
    status: { loadBalancer: { ingress }, conditions },
  };
}
