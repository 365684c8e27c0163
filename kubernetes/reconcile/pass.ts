/**
 * One pass over some groups of Services: makes the site agree with them, and returns the status that each should have.
 *
 * 1. Vips without Services are deleted. That comes first, because a Service may take its address to another group.
 * 2. The first attempts of all frontends are applied together, then the second ones of those refused, and so on.
 * 3. Vips that another one has replaced are deleted, and then the pools and security groups that no Vip names.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { listed } from "../../lib/core/listed.js";
import type { Choice } from "../translate/backends.js";
import { type Attempt, type Backends, type Frontend, translate } from "../translate/frontend.js";
import { nodeBackends } from "../translate/node-backends.js";
import type { Owner } from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import { podBackends } from "../translate/pod-backends.js";
import type { Service } from "../translate/resources.js";
import { type Outcome, releaseOf, type Report, reportOf } from "../translate/status.js";
import type { ClusterView } from "./cluster-view.js";
import type { PoolStatuses } from "./pool-statuses.js";
import type { SiteView, StoredVip } from "./site-view.js";

export interface PassInput {
  readonly owner: Owner;
  readonly cluster: ClusterView;
  readonly site: SiteView;
  readonly pools: PoolStatuses;
  readonly choiceOf: (service: Service) => Choice;
  /** Port of kube-proxy's /healthz; null: no probe. */
  readonly nodeHealthPort: number | null;
}

export interface GroupResult {
  readonly reports: readonly (readonly [Service, Report])[];
  /** False if something waits for a change in the site, which no watch reports. */
  readonly isSettled: boolean;
}

/** A frontend, and what has become of it. */
interface Progress extends Frontend {
  readonly group: string;
  readonly family: AddressFamily;
  accepted: Attempt | null;
  /** Reason of the last refusal of an attempt that is not the fallback. */
  refusal: string | null;
}

const FAMILIES = ["ipv4", "ipv6"] as const;
const PENDING: Problem = { reason: "Pending", message: "the Managers have the address, but no MUX or not all use it" };

export async function reconcile(
  input: PassInput,
  groups: readonly string[],
): Promise<ReadonlyMap<string, GroupResult>> {
  const { owner, cluster, site } = input;
  const isInPool = await site.addressPools();
  const kinds = { nodes: nodeBackends(owner, cluster, input.nodeHealthPort), pods: podBackends(owner, cluster) };
  const plans = groups.map((group) => {
    const all = cluster.servicesOf(group);
    // The endpoints may change during the pass, and the status must tell what was sent.
    const choices = new Map(all.filter((each) => cluster.serves(each)).map((each) => [each, input.choiceOf(each)]));
    const backends: Backends = (service, family) => kinds[choices.get(service)?.kind ?? "nodes"](service, family);
    const frontends = FAMILIES.map((family): Progress => {
      const services = [...choices.keys()].filter((service) => service.families.includes(family));
      const stored = vipsOf(site, { group, family });
      const frontend = translate({ owner, family, services, stored, isInPool, backends });
      return { ...frontend, group, family, accepted: null, refusal: null };
    });
    return { group, services: all, choices, frontends };
  });
  const frontends = plans.flatMap((plan) => plan.frontends);
  const obsolete = (frontend: Progress): readonly string[] =>
    vipsOf(site, frontend).flatMap(({ name }) => (name === frontend.accepted?.vipName ? [] : [name]));

  await site.deleteVips(frontends.filter(({ attempts }) => attempts.length === 0).flatMap(obsolete));
  await tryAttempts(site, frontends);
  await site.deleteVips(frontends.filter(({ accepted }) => accepted !== null).flatMap(obsolete));
  await site.deleteUnused();

  return new Map(
    plans.map(({ group, services, choices, frontends }) => {
      // The finalizer stays while a Vip may still lead to the Service's node ports.
      const isClean = frontends.every((frontend) => obsolete(frontend).length === 0);
      let isSettled = isClean;
      const reports = services.flatMap((service): (readonly [Service, Report])[] => {
        const choice = choices.get(service);
        if (choice === undefined) return isClean ? [[service, releaseOf(service)]] : [];
        const outcomes = service.families.flatMap((family) =>
          frontends.filter((each) => each.family === family).map((each) => outcomeOf(site, each, service)),
        );
        isSettled &&= outcomes.every(({ problem }) => problem === null);
        const pools = choice.kind === "pods" ? frontends.flatMap(({ served }) => served.get(service.key) ?? []) : [];
        const missing = pools.map((pool) => input.pools.missingIn(pool));
        // The first status of a pool causes another pass.
        if (missing.includes(null) && outcomes.every(({ problem }) => problem === null)) return [];
        return [[service, reportOf(service, choice, [...outcomes, searchOf(missing.flatMap((each) => each ?? []))])]];
      });
      return [group, { reports, isSettled }];
    }),
  );
}

const vipsOf = (site: SiteView, { group, family }: Pick<Progress, "group" | "family">): readonly StoredVip[] =>
  site.vipsOf(group).filter(({ address }) => address.includes(":") === (family === "ipv6"));

async function tryAttempts(site: SiteView, frontends: readonly Progress[]): Promise<void> {
  for (let round = 0; ; round++) {
    const open = frontends.flatMap((frontend) => {
      const attempt = frontend.accepted === null ? frontend.attempts[round] : undefined;
      return attempt === undefined ? [] : [{ frontend, attempt }];
    });
    if (open.length === 0) return;
    const refused = await site.apply(open.map(({ attempt }) => attempt));
    for (const { frontend, attempt } of open) {
      const reason = refused.get(attempt) ?? null;
      if (reason === null) frontend.accepted = attempt;
      if (!attempt.isFallback) frontend.refusal = reason;
      else frontend.refusal ??= reason;
    }
  }
}

/** Outcome of the agents' search for the pods. `missing` has the addresses of those that they have not found. */
function searchOf(missing: readonly string[]): Outcome {
  const message = `no agent has found the pods at ${listed([...new Set(missing)])}, so they get no traffic; the agent of each node needs discovery`;
  return { address: null, problem: missing.length === 0 ? null : { reason: "PodsNotFound", message } };
}

function outcomeOf(site: SiteView, frontend: Progress, service: Service): Outcome {
  const { accepted, refusal, served, problems } = frontend;
  const own = problems.get(service.key) ?? null;
  if (!served.has(service.key)) return { address: null, problem: own };
  // After a refusal the stored Vip serves as before: those Services that it had.
  const vip = vipsOf(site, frontend).find(({ name, address }) =>
    accepted === null ? service.ingress.some(({ ip }) => ip === address) : name === accepted.vipName,
  );
  const refused = refusal === null ? null : { reason: "Refused", message: refusal };
  return { address: vip?.address ?? null, problem: own ?? refused ?? (vip?.isInForce === true ? null : PENDING) };
}
