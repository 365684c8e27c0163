/** [pure] Predicts each Service's addresses and condition with the given pools, using the controller's own code. */
import { z } from "zod";
import { FAMILIES } from "../egress/policy.js";
import { groupBy } from "../../lib/core/group-by.js";
import { listed } from "../../lib/core/listed.js";
import type { AddressFamily } from "../../lib/core/address.js";
import type { AddressPools } from "../translate/address-pools.js";
import { translate } from "../translate/frontend.js";
import { groupOf, type Owner } from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import { type RawService, readService, type Service } from "../translate/resources.js";
import { joinGroups } from "../translate/sharing.js";
import { type Outcome, reportOf } from "../translate/status.js";
import { checked, type Document, ofKind, scalar } from "./documents.js";
import { asksForDhcp } from "./kube-vip-pools.js";

export interface Assessment {
  readonly service: Service;
  /** Addresses of its status at which it would no longer be reached. */
  readonly lost: readonly string[];
  /** Null: it would be ready. */
  readonly problem: string | null;
}

const OWNER: Owner = { tenant: "default", cluster: "any", loadBalancerClass: "any" };

const texts = z.array(z.string()).optional();
const port = z.looseObject({ port: z.number(), protocol: z.enum(["TCP", "UDP", "SCTP"]).default("TCP") });
const ingress = z.array(z.looseObject({ ip: z.string().optional() }));
/** A file may lack what the API server fills in. */
const written = z.looseObject({
  spec: z.looseObject({
    ports: z.array(port).default([]),
    ipFamilies: texts,
    externalIPs: texts,
    loadBalancerSourceRanges: texts,
    loadBalancerIP: scalar.optional(),
    loadBalancerClass: z.string().optional(),
  }),
  status: z.looseObject({ loadBalancer: z.object({ ingress: ingress.default([]) }).prefault({}) }).prefault({}),
});

export const servicesIn = (documents: readonly Document[]): readonly Service[] =>
  ofKind(documents, "Service").flatMap((one) => {
    const raw = checked(written, one, `Service ${one.metadata.namespace}/${one.metadata.name}`);
    const service = readService({
      ...raw,
      metadata: { creationTimestamp: "", ...one.metadata },
    } as unknown as RawService);
    const known = [...service.ingress.flatMap(({ ip }) => ip ?? []), ...service.addresses];
    const present = FAMILIES.filter((family) => known.some((text) => text.includes(":") === (family === "ipv6")));
    const families = [service.families, present].find(({ length }) => length > 0) ?? ["ipv4"];
    return service.wantsLoadBalancer ? { ...service, families } : [];
  });

export function assess(services: readonly Service[], pools: AddressPools): readonly Assessment[] {
  const byFamily = { ipv4: outcomesIn("ipv4", services, pools), ipv6: outcomesIn("ipv6", services, pools) };
  return services.map((service) => {
    const outcomes = service.families.flatMap((family) => byFamily[family].get(service.key) ?? []);
    const { condition } = reportOf(service, { kind: "nodes", because: null, problem: null }, outcomes, []);
    const kept = outcomes.flatMap(({ address }) => address ?? []);
    const lost = service.ingress.flatMap(({ ip }) => (ip === undefined || kept.includes(ip) ? [] : ip));
    if (service.addresses.some(asksForDhcp))
      return { service, lost, problem: "DHCP has no equivalent; request an address of a pool" };
    const requested = listed(service.addresses) || `the pool ${service.addressPool ?? ""}`;
    const moved = lost.length === 0 ? null : `it requests ${requested} instead`;
    return { service, lost, problem: condition?.status === "False" ? condition.message : moved };
  });
}

/** Returns the outcomes by Service key. The address is null if it would not be served, and "" for a new one. */
function outcomesIn(family: AddressFamily, all: readonly Service[], pools: AddressPools): ReadonlyMap<string, Outcome> {
  const ofFamily = all.filter(({ families }) => families.includes(family));
  const groups = [...groupBy(ofFamily, (service) => groupOf(OWNER, service))];
  const sharers = joinGroups(
    groups.map(([name, services]) => ({ name, services, address: undefined })),
    family,
    pools,
  );
  const frontends = sharers.map(({ services }) => ({ services, ...frontendOf(services, family, pools) }));
  const holders = new Map<string, string>();
  const outcomes = new Map<string, Outcome>();
  // As in `reconcile/allocation`, addresses that are in a status come first.
  for (const { services, attempts, served, problems } of frontends.sort((a, b) => rankOf(a) - rankOf(b))) {
    const address = attempts[0]?.objects.at(-1)?.vip?.address ?? null;
    const holder = address ? holders.get(address) : undefined;
    const message = `Service ${holder ?? ""} has ${address ?? ""}, too; give both the same ananta/sharing-key`;
    const taken: Problem | null = holder === undefined ? null : { reason: "Refused", message };
    if (address && holder === undefined) holders.set(address, [...served.keys()][0] ?? "");
    for (const { key } of services) {
      const own = served.has(key) && taken === null ? address : null;
      outcomes.set(key, { family, address: own, use: "served", problem: problems.get(key) ?? taken });
    }
  }
  return outcomes;
}

const rankOf = ({ attempts }: ReturnType<typeof translate>): number => (attempts[0]?.isFormer === true ? 0 : 1);

const frontendOf = (services: readonly Service[], family: AddressFamily, pools: AddressPools) =>
  translate({
    owner: OWNER,
    family,
    services,
    pools,
    stored: [],
    refusesPorts: false,
    backends: () => () => ({ pool: {}, backendPort: null }),
    hasVip: () => false,
    outboundOf: () => null,
    releasedBy: () => [],
  });
