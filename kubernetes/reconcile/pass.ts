/**
 * One pass over some groups: makes the site agree with them, and returns the status that each Service should have. The
 * EgressAddresses are in the same requests, so that a pod with several rules gets them together.
 */
import type { AddressPools } from "../translate/address-pools.js";
import { backendProblem } from "../translate/backend-problems.js";
import type { Choice } from "../translate/backends.js";
import type { Backends, FrontendInput } from "../translate/frontend.js";
import { nodeBackends } from "../translate/node-backends.js";
import type { Owner } from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import { podBackends } from "../translate/pod-backends.js";
import type { Service } from "../translate/resources.js";
import { releaseOf, type Report, reportOf } from "../translate/status.js";
import type { ClusterView } from "./cluster-view.js";
import { outcomeOf, planFrontends, type Progress } from "./frontends.js";
import type { NodeProbe } from "./node-probe.js";
import type { PoolStatuses } from "./pool-statuses.js";
import type { SiteView } from "./site-view.js";
import { obsoleteOf, runTrials, type Trial } from "./trials.js";

export interface PassInput {
  readonly owner: Owner;
  readonly cluster: ClusterView;
  readonly site: SiteView;
  readonly pools: PoolStatuses;
  readonly choiceOf: (service: Service) => Choice;
  readonly outboundOf: FrontendInput["outboundOf"];
  /** Gets the key of a Service. */
  readonly egressProblemOf: (key: string) => Problem | null;
  readonly nodeProbe: NodeProbe;
}

export interface GroupResult {
  readonly reports: readonly (readonly [Service, Report])[];
  /** False if something waits for a change in the site, which no watch reports. */
  readonly isSettled: boolean;
}

const FAMILIES = ["ipv4", "ipv6"] as const;

/** `groups` must have all groups of a sharing key, or none. */
export async function reconcile(
  input: PassInput,
  groups: readonly string[],
  pools: AddressPools,
  otherTrials: readonly Trial[],
): Promise<ReadonlyMap<string, GroupResult>> {
  const { owner, cluster, site, outboundOf } = input;
  const kinds = { nodes: nodeBackends(owner, cluster, input.nodeProbe.port), pods: podBackends(owner, cluster) };
  // The cluster may change during the pass, and the status must tell what was sent.
  const plans = new Map(
    groups.map((group) => [group, { all: cluster.servicesOf(group), frontends: [] as Progress[] }]),
  );
  const wanted = new Map([...plans].map(([group, { all }]) => [group, all.filter((each) => cluster.serves(each))]));
  const choices = new Map([...wanted.values()].flat().map((each) => [each.key, input.choiceOf(each)]));
  const backends: Backends = (service, family) => kinds[choices.get(service.key)?.kind ?? "nodes"](service, family);
  const releasedBy = (namespace: string) => site.releasedBy(namespace);
  const hasVip = (name: string) => site.hasVip(name);
  const common = { owner, hasVip, pools, backends, outboundOf, releasedBy, refusesPorts: site.refusesPorts };
  const planning = { ...common, cluster, site, groups: wanted, otherTrials };
  const frontends: Progress[] = [];
  for (const family of FAMILIES) frontends.push(...(await planFrontends(planning, family)));
  await runTrials(site, [...otherTrials, ...frontends]);

  for (const frontend of frontends) for (const group of frontend.groups) plans.get(group)?.frontends.push(frontend);
  const outdated = new Set(frontends.flatMap(obsoleteOf));
  return new Map(
    [...plans].map(([group, { all, frontends: own }]) => {
      const isClean = own.every((frontend) => obsoleteOf(frontend).length === 0);
      let isSettled = isClean;
      const reports = all.flatMap((service): (readonly [Service, Report])[] => {
        const choice = choices.get(service.key);
        if (choice === undefined) {
          // The status stays while a Vip may still lead to the Service's node ports.
          const isFree = isClean && !service.ingress.some(({ ip = "" }) => outdated.has(site.vipAt(ip)?.name ?? ""));
          return isFree ? [[service, releaseOf(service)]] : [];
        }
        const outcomes = service.families.flatMap((family) =>
          own.filter((each) => each.family === family).map((each) => outcomeOf(planning, each, service)),
        );
        isSettled &&= outcomes.every(({ problem }) => problem === null);
        const problems = [input.egressProblemOf(service.key)];
        for (const { family, served } of own.filter((each) => each.served.has(service.key))) {
          const faults = (served.get(service.key) ?? []).map((pool) => input.pools.faultsIn(pool));
          // The first status of a pool causes another pass.
          if (faults.includes(null) && outcomes.every(({ problem }) => problem === null)) return [];
          problems.push(
            backendProblem(cluster, service, {
              family,
              kind: choice.kind,
              faults: faults.flatMap((each) => each ?? []),
            }),
          );
        }
        return [[service, reportOf(service, choice, outcomes, problems)]];
      });
      return [group, { reports, isSettled }];
    }),
  );
}
