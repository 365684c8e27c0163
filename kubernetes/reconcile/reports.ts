/** The last step of a pass: the status that each Service should have after the allocation. It writes nothing. */
import { groupBy } from "../../lib/core/group-by.js";
import { backendProblem, ENDPOINTS_PENDING } from "../translate/backend-problems.js";
import type { BackendChoice } from "../translate/backends.js";
import { noticesOf } from "../translate/notices.js";
import { isShortName } from "../translate/owner.js";
import type { Service } from "../translate/resources.js";
import { conditionOf, conditionType, releaseOf, type Report, reportOf } from "../translate/status.js";
import { type Allocations, obsoleteOf } from "./allocation.js";
import { outcomeOf, type PlannedFrontend } from "./frontends.js";
import type { PassInput, Plan } from "./plan.js";

export interface GroupResult {
  readonly reports: readonly (readonly [Service, Report])[];
  /** False if the group must be retried: it waits for a change in the site that no watch reports. */
  readonly isSettled: boolean;
}

interface ServiceResult {
  readonly service: Service;
  /** Null: its status stays as it is for now. */
  readonly report: Report | null;
  readonly isSettled: boolean;
}

interface Pass {
  readonly input: PassInput;
  readonly plan: Plan;
  readonly allocationOf: Allocations;
}

export function report(input: PassInput, plan: Plan, allocationOf: Allocations): ReadonlyMap<string, GroupResult> {
  const obsoleteIn = (frontend: PlannedFrontend) => obsoleteOf(frontend, allocationOf(frontend));
  const obsolete = new Set(plan.frontends.flatMap(obsoleteIn));
  const pairs = plan.frontends.flatMap((frontend) => frontend.groups.map((group) => ({ group, frontend })));
  const byGroup = groupBy(pairs, ({ group }) => group);
  return new Map(
    [...plan.services].map(([group, services]) => {
      const frontends = (byGroup.get(group) ?? []).map(({ frontend }) => frontend);
      const isClean = frontends.every((frontend) => obsoleteIn(frontend).length === 0);
      const results = services.map((service): ServiceResult => {
        const choice = plan.choices.get(service.key);
        if (choice !== undefined) return ofServed({ input, plan, allocationOf }, service, choice);
        // The status stays while a Vip may still lead to the Service's node ports.
        const hasVip = service.ingress.some(({ ip = "" }) => obsolete.has(input.site.vipAt(ip)?.name ?? ""));
        return { service, report: isClean && !hasVip ? releaseOf(service) : null, isSettled: true };
      });
      const reports = results.flatMap(({ service, report: one }) => (one === null ? [] : [[service, one] as const]));
      return [group, { reports, isSettled: isClean && results.every(({ isSettled }) => isSettled) }];
    }),
  );
}

function ofServed(pass: Pass, service: Service, choice: BackendChoice): ServiceResult {
  const { owner, cluster, site, poolStatuses, egressProblemOf } = pass.input;
  const own = service.families.flatMap((family) => pass.plan.families.filter((one) => one.family === family));
  const outcomes = own.map((one) => outcomeOf(site, one, pass.allocationOf, service));
  const isSettled = outcomes.every(({ problem }) => problem === null);
  const backends = outcomes.flatMap(({ family, address, pools: names }) =>
    address === null || names === undefined
      ? []
      : { family, names, faults: names.map((name) => poolStatuses.faultsIn(name)) },
  );
  // The report can wait for a pool's first status, whose arrival triggers another pass.
  const lacksStatus = backends.some(({ faults }) => faults.includes(null));
  // A controller that takes over while a pool changes does not know the former members, and trusts the condition.
  const wasReady = conditionOf(service, conditionType(owner.loadBalancerClass))?.status === "True";
  const ofBackends = backends.map(({ family, names, faults }) =>
    backendProblem(cluster, service, {
      family,
      kind: choice.kind,
      faults: faults.flatMap((each) => each ?? []),
      hasAnyInForce: (dips) => names.every((name) => poolStatuses.hasAnyInForce(name, dips) ?? wasReady),
    }),
  );
  // A short name shows a Vip from release 0.4.0 or older, which ignored other balancers' annotations. It stays ready.
  const isOld = outcomes.some(({ address }) => isShortName(site.vipAt(address ?? "")?.name ?? ""));
  const judged = isOld ? { ...service, staleRequest: null } : service;
  const status = reportOf(judged, choice, outcomes, [egressProblemOf(service.key), ...ofBackends]);
  const lacksOnlySessions = outcomes.every(({ problem }) => problem === null || problem.lacksSession);
  const awaitsEndpoints = status.condition?.message === ENDPOINTS_PENDING.message;
  // A new Service also waits for the status that has its endpoints in force. That saves a write and an Event.
  const isEarly = lacksStatus
    ? lacksOnlySessions || awaitsEndpoints || status.condition?.status === "True"
    : awaitsEndpoints && service.ingress.length === 0;
  return {
    service,
    report: isEarly ? null : { ...status, notices: noticesOf(service, choice, status, site) },
    isSettled: isSettled && (isEarly || !awaitsEndpoints), // the watch of the pools may be stale
  };
}
