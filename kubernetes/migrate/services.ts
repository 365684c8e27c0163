/** [pure] Predicts each Service's addresses and condition with the given pools, using the controller's own code. */
import { z } from "zod";
import { FAMILIES } from "../egress/policy.js";
import { listed } from "../../lib/core/listed.js";
import type { AddressFamily } from "../../lib/core/address.js";
import { assignAddresses, type Assignment, sharedWithoutKey } from "../reconcile/shared-vips.js";
import type { AddressPools } from "../translate/address-pools.js";
import { translate } from "../translate/frontend.js";
import type { Owner } from "../translate/owner.js";
import { type RawService, readService, type Service } from "../translate/resources.js";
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
/** Schema of a Service that may come from a file, and so may lack the fields that the API server fills in. */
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
  const services = all.filter(({ families }) => families.includes(family));
  const input = { owner: OWNER, family, services, pools, vips: [], hasVip: () => false, releasedBy: () => [] };
  const assignments = assignAddresses(input);
  // As in `reconcile/allocation`, addresses that are in a status come first.
  const frontends = (["current", "target"] as const)
    .flatMap((field) => [...assignments.values()].map((one) => one[field]))
    .filter((one) => one !== undefined && "present" in one);
  const holders = new Map(frontends.toReversed().map((sharers) => [sharers.address, sharers]));
  const outcomeIn = (sharers: Assignment["target"], { key }: Service): Pick<Outcome, "address" | "problem"> => {
    if (sharers === undefined || "reason" in sharers) return { address: null, problem: sharers ?? null };
    const { address, present, joining } = sharers;
    const holder = address === "" ? sharers : (holders.get(address) ?? sharers);
    if (holder !== sharers) return { address: null, problem: sharedWithoutKey(holder.labelled, address) };
    const { served, problems } = translate({ ...sharers, ...NO_BACKENDS, family, services: [...present, ...joining] });
    const problem = problems.get(key) ?? sharers.problem;
    return { address: served.has(key) && problem === null ? address : null, problem };
  };
  return new Map(
    services.map((service) => {
      const { current, target } = assignments.get(service.key) ?? {};
      const [now, next] = [outcomeIn(current, service), outcomeIn(target, service)];
      const outcome = next.address === null ? { ...now, problem: next.problem ?? now.problem } : next;
      return [service.key, { ...outcome, family, use: "served" }];
    }),
  );
}

const NO_BACKENDS = {
  owner: OWNER,
  refusesPorts: false,
  backends: () => () => ({ pool: {}, backendPort: null }),
  outboundOf: () => null,
};
