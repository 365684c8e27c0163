/**
 * One pass over some groups: makes the site agree with them, and returns the status that each Service should have. The
 * EgressAddresses are in the same requests, so that a pod with several rules gets them together.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { listed } from "../../lib/core/listed.js";
import type { Choice } from "../translate/backends.js";
import { type Backends, type Frontend, type FrontendInput, translate } from "../translate/frontend.js";
import { nodeBackends, nodesProblem } from "../translate/node-backends.js";
import type { Owner } from "../translate/owner.js";
import type { Addresses, Problem } from "../translate/placement.js";
import { podBackends } from "../translate/pod-backends.js";
import type { Service } from "../translate/resources.js";
import { type Outcome, releaseOf, type Report, reportOf } from "../translate/status.js";
import type { ClusterView } from "./cluster-view.js";
import type { PoolStatuses } from "./pool-statuses.js";
import type { SiteView } from "./site-view.js";
import { obsoleteOf, problemOf, runTrials, type Trial } from "./trials.js";

export interface PassInput {
  readonly owner: Owner;
  readonly cluster: ClusterView;
  readonly site: SiteView;
  readonly pools: PoolStatuses;
  readonly choiceOf: (service: Service) => Choice;
  readonly outboundOf: FrontendInput["outboundOf"];
  /** Gets the key of a Service. */
  readonly egressProblemOf: (key: string) => Problem | null;
  /** Port of kube-proxy's /healthz; null: no probe. */
  readonly nodeHealthPort: number | null;
}

export interface GroupResult {
  readonly reports: readonly (readonly [Service, Report])[];
  /** False if something waits for a change in the site, which no watch reports. */
  readonly isSettled: boolean;
}

/** A frontend, and what has become of it. */
interface Progress extends Frontend, Trial {
  readonly family: AddressFamily;
}

const FAMILIES = ["ipv4", "ipv6"] as const;

export async function reconcile(
  input: PassInput,
  groups: readonly string[],
  isInPool: Addresses["isInPool"],
  otherTrials: readonly Trial[],
): Promise<ReadonlyMap<string, GroupResult>> {
  const { owner, cluster, site, outboundOf } = input;
  const kinds = { nodes: nodeBackends(owner, cluster, input.nodeHealthPort), pods: podBackends(owner, cluster) };
  const plans = groups.map((group) => {
    const all = cluster.servicesOf(group);
    // The endpoints may change during the pass, and the status must tell what was sent.
    const choices = new Map(all.filter((each) => cluster.serves(each)).map((each) => [each, input.choiceOf(each)]));
    const backends: Backends = (service, family) => kinds[choices.get(service)?.kind ?? "nodes"](service, family);
    const frontends = FAMILIES.map((family): Progress => {
      const services = [...choices.keys()].filter((service) => service.families.includes(family));
      const stored = () => site.vipsOf(group).filter(({ address }) => address.includes(":") === (family === "ipv6"));
      const frontend = translate({
        owner,
        family,
        services,
        stored: stored(),
        isInPool,
        backends,
        outboundOf,
        refusesPorts: site.refusesPorts,
      });
      return { ...frontend, family, stored, accepted: null, refusal: null };
    });
    return { group, services: all, choices, frontends };
  });
  await runTrials(site, [...otherTrials, ...plans.flatMap((plan) => plan.frontends)]);

  return new Map(
    plans.map(({ group, services, choices, frontends }) => {
      // The finalizer stays while a Vip may still lead to the Service's node ports.
      const isClean = frontends.every((frontend) => obsoleteOf(frontend).length === 0);
      let isSettled = isClean;
      const reports = services.flatMap((service): (readonly [Service, Report])[] => {
        const choice = choices.get(service);
        if (choice === undefined) return isClean ? [[service, releaseOf(service)]] : [];
        const outcomes = service.families.flatMap((family) =>
          frontends.filter((each) => each.family === family).map((each) => outcomeOf(each, service)),
        );
        isSettled &&= outcomes.every(({ problem }) => problem === null);
        const problems = [input.egressProblemOf(service.key)];
        for (const { family, served } of frontends.filter((each) => each.served.has(service.key))) {
          const statuses = (served.get(service.key) ?? []).map((pool) => input.pools.missingIn(pool));
          // The first status of a pool causes another pass.
          if (statuses.includes(null) && outcomes.every(({ problem }) => problem === null)) return [];
          const missing = statuses.flatMap((each) => each ?? []);
          problems.push(
            choice.kind === "pods" ? podsProblem(missing) : nodesProblem(cluster, service, family, missing),
          );
        }
        return [[service, reportOf(service, choice, outcomes, problems)]];
      });
      return [group, { reports, isSettled }];
    }),
  );
}

/** `missing` has the addresses of the pods that the agents have not found. */
function podsProblem(missing: readonly string[]): Problem | null {
  const message = `no agent has found the pods at ${listed([...new Set(missing)])}, so they get no traffic; the agent of each node needs discovery`;
  return missing.length === 0 ? null : { reason: "PodsNotFound", message };
}

function outcomeOf(frontend: Progress, service: Service): Outcome {
  const { accepted, served, problems } = frontend;
  const own = problems.get(service.key) ?? null;
  if (!served.has(service.key)) return { address: null, problem: own };
  // After a refusal the stored Vip serves as before: those Services that it had.
  const vip = frontend
    .stored()
    .find(({ name, address }) =>
      accepted === null ? service.ingress.some(({ ip }) => ip === address) : name === accepted.vipName,
    );
  return { address: vip?.address ?? null, problem: own ?? problemOf(frontend, vip) };
}
