/**
 * [pure] Translates a *frontend*, one address with the groups (`owner.ts`) that share it, into a Vip, the pools of its
 * rules, and a security group if there are source ranges. A dual-stack Service is in two frontends.
 *
 * If two Services have the same port, the first one wins. The Vip gets none of the other one's ports.
 */
import { type ApiObject, RuleProtocol } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import { groupLabels, metadataOf, nameOf, NAMESPACE_LABEL, type Owner, SHARING_LABEL, titleOf } from "./owner.js";
import type { Candidate, VipAddress, Problem, Request } from "./placement.js";
import type { Service, ServicePort } from "./resources.js";
import { sharingIdOf } from "./sharing.js";
import { peersOf, securityRules } from "./source-ranges.js";

/** Destination of one port of a Service. */
export interface Backend {
  /** A BackendPool. Ports and Services that share a pool return the same object. */
  readonly pool: ApiObject;
  /** Port on the DIPs. Null: packets keep the address and port of the VIP. */
  readonly backendPort: number | null;
}

/** Decides which backends are the DIPs of a Service. */
export type Backends = (service: Service, family: AddressFamily) => (port: ServicePort) => Backend;

/** Backends whose outbound connections use the address of a frontend as their source (SNAT). */
export interface Outbound {
  /** BackendPools. */
  readonly pools: readonly ApiObject[];
  readonly outbound: NonNullable<NonNullable<ApiObject["vip"]>["outbound"]>;
}

export interface FrontendInput {
  readonly owner: Owner;
  readonly family: AddressFamily;
  /** Services that are to share the address, in the order in which they get their ports. */
  readonly services: readonly Service[];
  /** The Service from which the Vip gets its labels for namespace, group and sharing key. */
  readonly labelled: Service;
  readonly candidates: readonly Candidate[];
  readonly backends: Backends;
  /** False for a site whose feature level lacks `closedPorts`. */
  readonly refusesPorts: boolean;
  /** Returns the SNAT part of the Vip that serves the Services with these keys. Null: the Vip is inbound only. */
  readonly outboundOf: (keys: readonly string[], family: AddressFamily) => Outbound | null;
}

/** The objects for one candidate address. They are applied together. */
export interface Attempt extends Pick<Candidate, "rank" | "isFormer"> {
  readonly vipName: string;
  readonly objects: readonly ApiObject[];
}

export interface Frontend {
  /** Tried in order until the Managers accept one. Empty: there should be no Vip. */
  readonly attempts: readonly Attempt[];
  /** Keys of the Services whose ports are in the Vip, each with the names of its pools. */
  readonly served: ReadonlyMap<string, readonly string[]>;
  readonly problems: ReadonlyMap<string, Problem>;
}

/** A port of the Vip, and where it leads. */
interface Listener extends ServicePort, Backend {
  readonly service: Service;
  /** Prefixes of the clients that may connect. */
  readonly peers: readonly string[];
}

export const isSupported = ({ protocol }: ServicePort): boolean => protocol !== "SCTP";

/** Returns an unused name for a Service's new Vip. Services that shared its former Vip may still use the usual name. */
export function vipNameOf(
  { owner, family, hasVip }: Pick<FrontendInput, "owner" | "family"> & { readonly hasVip: (name: string) => boolean },
  service: Service,
  { address, addressPool }: Request,
): string {
  let name = nameOf(owner, titleOf(service), family, address, addressPool);
  while (hasVip(name)) name = nameOf(owner, titleOf(service), name);
  return name;
}

export function translate(input: FrontendInput): Frontend {
  const problems = new Map<string, Problem>();
  const served = new Map<string, readonly string[]>();
  const listeners: Listener[] = [];
  for (const service of input.services) {
    const own = listenersOf(service, input);
    const conflict = portConflict(own, listeners);
    if (conflict !== null) problems.set(service.key, conflict);
    if (conflict !== null || own.length === 0) continue;
    listeners.push(...own);
    served.set(service.key, [...new Set(own.map(({ pool }) => pool.metadata?.name ?? ""))]);
  }
  const attempts = (listeners.length === 0 ? [] : input.candidates).map((vip) => ({
    vipName: vip.name,
    objects: objectsOf(input, listeners, vip),
    rank: vip.rank,
    isFormer: vip.isFormer,
  }));
  return { attempts, served, problems };
}

function listenersOf(service: Service, { family, backends }: FrontendInput): readonly Listener[] {
  const backendOf = backends(service, family);
  const peers = peersOf(service, family);
  return service.ports.filter(isSupported).map((port) => ({ ...port, ...backendOf(port), service, peers }));
}

function portConflict(own: readonly Listener[], taken: readonly Listener[]): Problem | null {
  const other = taken.find((listener) =>
    own.some(({ protocol, port }) => protocol === listener.protocol && port === listener.port),
  );
  if (other === undefined) return null;
  return {
    reason: "SharingConflict",
    message: `Service ${other.service.key} has ${other.protocol} port ${other.port} of the address`,
  };
}

function objectsOf(input: FrontendInput, listeners: readonly Listener[], vip: VipAddress): ApiObject[] {
  const { owner, family, labelled } = input;
  const labels = { [NAMESPACE_LABEL]: labelled.namespace };
  const byPort = [...listeners].sort((a, b) => a.port - b.port || (a.protocol < b.protocol ? -1 : 1));
  const guards = securityRules(byPort, family);
  const rules = byPort.map(({ protocol, port, pool, backendPort, service }) => ({
    name: `${protocol.toLowerCase()}-${port}`,
    protocol: protocol === "TCP" ? RuleProtocol.RULE_PROTOCOL_TCP : RuleProtocol.RULE_PROTOCOL_UDP,
    port,
    pool: pool.metadata?.name ?? "",
    distribution: service.affinitySeconds === null ? "fiveTuple" : "clientIp",
    ...(backendPort === null ? { floatingIp: true } : { backendPort }),
  }));
  const { name, address, addressPool } = vip;
  const sharingId = sharingIdOf(owner, labelled);
  const keys = listeners.map(({ service }) => service.key);
  const { pools = [], outbound = null } = input.outboundOf(keys, family) ?? {};
  return [
    ...new Set([...byPort.map(({ pool }) => pool), ...pools]),
    ...(guards === null ? [] : [{ metadata: metadataOf(owner, name, labels), securityGroup: { rules: guards } }]),
    {
      metadata: metadataOf(owner, name, {
        ...groupLabels(owner, labelled),
        ...(sharingId && { [SHARING_LABEL]: sharingId }),
      }),
      vip: {
        address,
        addressPool,
        family,
        rules,
        outbound,
        securityGroups: guards === null ? [] : [name],
        ...(input.refusesPorts && { closedPorts: "reject" }),
      },
    },
  ];
}
