/** [pure] Checks a migration from MetalLB or kube-vip. Returns values for the chart, and findings to read first. */
import { rangeProblem } from "../../lib/core/address-range.js";
import { AnantaError } from "../../lib/core/errors.js";
import { groupBy } from "../../lib/core/group-by.js";
import { given } from "../../lib/core/present.js";
import { RANGES_MAX } from "../../lib/objects/address-pool.js";
import { type ChartPools, poolObjects } from "../pods/chart-pools.js";
import { controllerSettings } from "../settings.js";
import { type AddressPools, poolOf, readAddressPools } from "../translate/address-pools.js";
import { EXCLUDED, isServed, type Service, unknownText } from "../translate/resources.js";
import { conditionType } from "../translate/status.js";
import { type Document, ofKind } from "./documents.js";
import { controlPlaneAddresses, fromKubeVip } from "./kube-vip.js";
import { fromMetalLb } from "./metallb.js";
import { servicesIn, type Assessment, assess } from "./services.js";
import { Findings, type Translation } from "./translation.js";
import { placementOf } from "./workloads.js";

export const SOURCES = ["metallb", "kube-vip"] as const;
export type Source = (typeof SOURCES)[number];

export interface Move {
  readonly source: Translation["source"];
  /** Values for the Helm chart. */
  readonly values: object;
  readonly findings: Findings;
  readonly assessments: readonly Assessment[];
  /** Services that are left to another load balancer. */
  readonly others: readonly Service[];
}

const USUAL_CLASS = "ananta";

/** `from` is needed if both MetalLB and kube-vip are installed. */
export function checkMove(documents: readonly Document[], from?: Source): Move {
  const services = servicesIn(documents);
  const { translation, findings } = translated(documents, services, from);
  const { source } = translation;
  const mux = muxValues(translation, findings);
  const ranges = addressPoolsOf(translation.pools, findings);
  const pools = withSharing(translation.pools, services, ranges);
  for (const address of controlPlaneAddresses(documents)) {
    const name = poolOf(ranges, address)?.name;
    if (name !== undefined)
      findings.lacks(`pool ${name} has ${address}, the API server's address`, "leave it out, or a Service may get it");
  }
  for (const [name, { shareAcrossNamespaces, namespaces }] of Object.entries(pools))
    if (shareAcrossNamespaces === true && namespaces === undefined)
      findings.toDo.add(`list the namespaces of pool ${name}; until then any namespace may share its addresses`);
  const classes = new Set(services.filter((one) => isIn(ranges, one)).map((one) => one.loadBalancerClass));
  const loadBalancerClass = [...classes].find(isOurClass) ?? undefined;
  if (loadBalancerClass !== undefined && loadBalancerClass !== USUAL_CLASS)
    findings.toDo.add(`Ananta takes the Services' class, so their condition is ${conditionType(loadBalancerClass)}`);
  const defaultClass = classes.has(null) || classes.size === 0;
  const served = services.filter((one) => isServed(one, loadBalancerClass ?? USUAL_CLASS, defaultClass));
  const left = services.filter((one) => !served.includes(one));
  for (const { key, unknownAnnotations } of served)
    for (const annotation of unknownAnnotations) findings.lacks(`Service ${key}`, unknownText(annotation));
  const nodes = ofKind(documents, "Node");
  const areExcluded =
    nodes.length > 0 && nodes.every(({ metadata }) => (metadata.labels[EXCLUDED] ?? "false") !== "false");
  return {
    source,
    values: given({
      defaultClass: defaultClass || undefined,
      loadBalancerClass,
      useExcludedNodes: areExcluded || undefined,
      addressPools: pools,
      mux,
    }),
    findings,
    assessments: [
      ...assess(served, addressPoolsOf(pools, findings)),
      ...left.filter((one) => isIn(ranges, one)).map(withOtherClass),
    ],
    others: left.filter((one) => !isIn(ranges, one)),
  };
}

function translated(documents: readonly Document[], services: readonly Service[], from: Source | undefined) {
  const found = SOURCES.filter((source) => source === (from ?? source)).flatMap((source) => {
    const findings = new Findings();
    const translation =
      source === "metallb" ? fromMetalLb(documents, findings) : fromKubeVip(documents, services, findings);
    return translation === null ? [] : { translation, findings };
  });
  const [first, second] = found;
  if (first === undefined)
    throw new AnantaError("NOT_FOUND", `found no pool of ${from ?? "MetalLB, and no ConfigMap or pod of kube-vip"}`);
  if (second !== undefined)
    throw new AnantaError("FAILED_PRECONDITION", "found MetalLB and kube-vip; add --from metallb or --from kube-vip");
  return first;
}

function muxValues({ speakers, routes, pools }: Translation, findings: Findings): object | undefined {
  const placement = placementOf(speakers);
  const nodesMatter = routes !== null || speakers.length > 0 || Object.values(pools).some(({ nodes }) => nodes);
  if (placement === null && nodesMatter)
    findings.toDo.add("set mux.nodeSelector and mux.tolerations, so that the MUXes run where the speakers do");
  const values = { ...placement, ...(routes && { routes }) };
  return Object.keys(values).length === 0 ? undefined : values;
}

/** Returns the pools as the controller would see them, and notes what the Managers would refuse. */
function addressPoolsOf(pools: ChartPools, findings: Findings): AddressPools {
  const objects = poolObjects(pools);
  const all = readAddressPools(objects, "default");
  for (const { metadata, addressPool } of objects) {
    const [subject, texts] = [`pool ${metadata?.name ?? ""}`, addressPool?.addresses ?? []];
    if (texts.length === 0 || texts.length > RANGES_MAX)
      findings.lacks(subject, `a pool has 1 to ${RANGES_MAX} ranges`);
    for (const text of texts.filter((one) => rangeProblem(one) !== null))
      findings.lacks(subject, `${JSON.stringify(text)} ${rangeProblem(text) ?? ""}`);
  }
  const ranges = all.flatMap(({ name, ranges: own }) => own.map((range) => ({ name, ...range })));
  ranges.sort((a, b) => (a.first < b.first ? -1 : 1));
  for (const [at, { name, last }] of ranges.entries()) {
    const next = ranges[at + 1];
    if (next !== undefined && next.first <= last)
      findings.lacks(`pool ${name} overlaps ${next.name}`, "list each address once");
  }
  return { all, isComplete: true };
}

const addressesOf = ({ ingress }: Service): readonly string[] => ingress.flatMap(({ ip }) => ip ?? []);
/** True if the Service has or requests an address of the pools. A Service from a file may have no status. */
const isIn = (pools: AddressPools, service: Service): boolean =>
  [...addressesOf(service), ...service.addresses].some((address) => poolOf(pools, address) !== undefined) ||
  pools.all.some(({ name }) => name === service.addressPool);
const isOurClass = (name: string | null): boolean =>
  name !== null && controllerSettings.shape.loadBalancerClass.safeParse(name).success;

/** Sets `shareAcrossNamespaces` on each pool with an address that several namespaces share today. */
function withSharing(pools: ChartPools, services: readonly Service[], ranges: AddressPools): ChartPools {
  const uses = services.flatMap((service) => addressesOf(service).map((address) => ({ address, ...service })));
  const shared = [...groupBy(uses, ({ address }) => address)]
    .filter(([, users]) => new Set(users.map(({ namespace }) => namespace)).size > 1)
    .map(([address]) => poolOf(ranges, address)?.name);
  return Object.fromEntries(
    Object.entries(pools).map(([name, pool]) => [
      name,
      shared.includes(name) ? { ...pool, shareAcrossNamespaces: true } : pool,
    ]),
  );
}

const withOtherClass = (service: Service): Assessment => ({
  service,
  lost: addressesOf(service),
  problem: `this installation cannot also have the class ${service.loadBalancerClass ?? ""}; create the Service anew`,
});
