/** The first step of a pass: turns the Services' requests into frontends, each with the addresses to try. */
import type { AddressPools } from "../translate/address-pools.js";
import type { BackendChoice } from "../translate/backends.js";
import type { Backends, FrontendInput } from "../translate/frontend.js";
import { nodeBackends } from "../translate/node-backends.js";
import type { Owner } from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import { podBackends } from "../translate/pod-backends.js";
import type { Service } from "../translate/resources.js";
import type { ClusterView } from "./cluster-view.js";
import { type FamilyPlan, type PlannedFrontend, planFrontends, type Planning } from "./frontends.js";
import type { NodeHealthCheck } from "./node-health-check.js";
import type { PoolStatuses } from "./pool-statuses.js";
import type { SiteView } from "./site-view.js";

export interface PassInput {
  readonly owner: Owner;
  readonly cluster: ClusterView;
  readonly site: SiteView;
  readonly poolStatuses: PoolStatuses;
  readonly choiceOf: (service: Service) => BackendChoice;
  readonly outboundOf: FrontendInput["outboundOf"];
  readonly releasedBy: Planning["releasedBy"];
  /** Returns the egress problem of the Service with this key. */
  readonly egressProblemOf: (key: string) => Problem | null;
  readonly nodeHealthCheck: NodeHealthCheck;
}

/** Snapshot for the later steps. The cluster may change during a pass, but a status must describe what was sent. */
export interface Plan {
  /** Services by group, including those that the controller no longer serves. */
  readonly services: ReadonlyMap<string, readonly Service[]>;
  /** Kind of backends of each Service to serve, by its key. */
  readonly choices: ReadonlyMap<string, BackendChoice>;
  readonly families: readonly FamilyPlan[];
  readonly frontends: readonly PlannedFrontend[];
}

export function plan(
  { owner, cluster, site, nodeHealthCheck, choiceOf, outboundOf, releasedBy }: PassInput,
  groups: readonly string[],
  pools: AddressPools,
): Plan {
  const services = new Map(groups.map((group) => [group, cluster.servicesOf(group)]));
  const wanted = new Map([...services].map(([group, all]) => [group, all.filter((each) => cluster.serves(each))]));
  const choices = new Map([...wanted.values()].flat().map((each) => [each.key, choiceOf(each)]));
  const { refusesPorts, hasStickyClients } = site;
  const kinds = {
    nodes: nodeBackends(owner, cluster, nodeHealthCheck.port, hasStickyClients),
    pods: podBackends(owner, cluster, hasStickyClients),
  };
  const backends: Backends = (service, family) => kinds[choices.get(service.key)?.kind ?? "nodes"](service, family);
  const hasVip = (name: string) => site.vipNamed(name) !== undefined;
  const planning = { owner, hasVip, pools, backends, outboundOf, releasedBy, refusesPorts, site, groups: wanted };
  const families = [planFrontends(planning, "ipv4"), planFrontends(planning, "ipv6")];
  return { services, choices, families, frontends: families.flatMap(({ frontends }) => [...frontends.values()]) };
}
