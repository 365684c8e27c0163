/**
 * One pass over some groups: makes the site agree with them, and returns the status that each Service should have. The
 * EgressAddresses are in the same requests, so that a pod with several rules gets them together.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import type { AddressPools } from "../translate/address-pools.js";
import { backendProblem } from "../translate/backend-problems.js";
import type { Choice } from "../translate/backends.js";
import { type Backends, type Frontend, type FrontendInput, translate } from "../translate/frontend.js";
import { nodeBackends } from "../translate/node-backends.js";
import type { Owner } from "../translate/owner.js";
import { awaitedAddress, hasAddress, type Problem } from "../translate/placement.js";
import { podBackends } from "../translate/pod-backends.js";
import type { Service } from "../translate/resources.js";
import { joinGroups, type Sharers, sharingProblem } from "../translate/sharing.js";
import { type Outcome, releaseOf, type Report, reportOf } from "../translate/status.js";
import type { ClusterView } from "./cluster-view.js";
import type { NodeProbe } from "./node-probe.js";
import type { PoolStatuses } from "./pool-statuses.js";
import type { SiteView, StoredVip } from "./site-view.js";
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
  readonly nodeProbe: NodeProbe;
}

export interface GroupResult {
  readonly reports: readonly (readonly [Service, Report])[];
  /** False if something waits for a change in the site, which no watch reports. */
  readonly isSettled: boolean;
}

/** A frontend, and what has become of it. */
interface Progress extends Frontend, Trial {
  readonly family: AddressFamily;
  readonly groups: readonly string[];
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
  const served = [...plans.values()].flatMap(({ all }) => all.filter((each) => cluster.serves(each)));
  const choices = new Map(served.map((each) => [each, input.choiceOf(each)]));
  const backends: Backends = (service, family) => kinds[choices.get(service)?.kind ?? "nodes"](service, family);
  const releasedBy = (namespace: string) => site.releasedBy(namespace);
  const hasVip = (name: string) => site.hasVip(name);
  const common = { owner, hasVip, pools, backends, outboundOf, releasedBy, refusesPorts: site.refusesPorts };
  const frontends = FAMILIES.flatMap((family) => {
    const single = [...plans].map(([name, { all }]) => ({
      name,
      services: all.filter((service) => choices.has(service) && service.families.includes(family)),
      address: vipsOf(site, [name], family)[0]?.address,
    }));
    const joined = joinGroups(single, family, pools);
    const heirs = heirsOf(joined, site);
    return joined.map((sharers): Progress => {
      const { services, address } = sharers;
      const stored = () => {
        const inherited = heirs.get(address ?? "") === sharers ? site.vipAt(address ?? "") : undefined;
        const own = vipsOf(site, sharers.groups, family).filter((vip) => !heirs.has(vip.address));
        return inherited === undefined ? own : [inherited, ...own];
      };
      // The former Vip of a Service that joins must not let it displace those that have the address.
      const shared = stored().filter((vip) => vip.address === address);
      const frontend = translate({ ...common, family, services, stored: shared.length > 0 ? shared : stored() });
      return { ...frontend, family, groups: sharers.groups, stored, accepted: null, refusal: null };
    });
  });
  await runTrials(site, [...otherTrials, ...frontends]);

  for (const frontend of frontends) for (const group of frontend.groups) plans.get(group)?.frontends.push(frontend);
  const outdated = new Set(frontends.flatMap(obsoleteOf));
  return new Map(
    [...plans].map(([group, { all, frontends: own }]) => {
      const isClean = own.every((frontend) => obsoleteOf(frontend).length === 0);
      let isSettled = isClean;
      const reports = all.flatMap((service): (readonly [Service, Report])[] => {
        const choice = choices.get(service);
        if (choice === undefined) {
          // The finalizer stays while a Vip may still lead to the Service's node ports.
          const isFree = isClean && !service.ingress.some(({ ip = "" }) => outdated.has(site.vipAt(ip)?.name ?? ""));
          return isFree ? [[service, releaseOf(service)]] : [];
        }
        const outcomes = service.families.flatMap((family) =>
          own.filter((each) => each.family === family).map((each) => outcomeOf(each, service, cluster, pools)),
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

const vipsOf = (site: SiteView, groups: readonly string[], family: AddressFamily): readonly StoredVip[] =>
  groups.flatMap((group) => site.vipsOf(group)).filter(({ address }) => address.includes(":") === (family === "ipv6"));

/** A shared Vip has the label of one group. When that one leaves, the others keep the Vip. Returns them by address. */
function heirsOf(joined: readonly Sharers[], site: SiteView): ReadonlyMap<string, Sharers> {
  const byGroup = new Map(joined.flatMap((sharers) => sharers.groups.map((group) => [group, sharers] as const)));
  return new Map(
    joined.flatMap((sharers) => {
      const vip = site.vipAt(sharers.address ?? "");
      const holder = vip && byGroup.get(vip.group);
      if (vip === undefined || holder === undefined || holder.address === vip.address) return [];
      return sharers.services.some((service) => hasAddress(service, vip.address)) ? [[vip.address, sharers]] : [];
    }),
  );
}

function outcomeOf(frontend: Progress, service: Service, cluster: ClusterView, pools: AddressPools): Outcome {
  const { accepted, served, problems, family, refusal } = frontend;
  const own = problems.get(service.key) ?? null;
  const awaited = frontend.stored().length === 0 ? awaitedAddress(service, family, pools) : null;
  if (!served.has(service.key)) return { address: own && awaited, problem: own };
  // After a refusal the stored Vip serves as before: those Services that it had.
  const vip = frontend
    .stored()
    .find(({ name, address }) => (accepted === null ? hasAddress(service, address) : name === accepted.vipName));
  const unshared = refusal === null ? null : sharingProblem(service, cluster.peersOf(service), family, pools);
  return { address: vip?.address ?? awaited, problem: own ?? unshared ?? problemOf(frontend, vip) };
}
