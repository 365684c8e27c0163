/**
 * [pure] Translates a *frontend*, one address with the groups (`owner.ts`) that share it, into a Vip, the pools of its
 * rules, and a security group if there are source ranges. A dual-stack Service is in two frontends.
 *
 * If two Services conflict, the one that already has the address and the port wins, and otherwise the older one. The
 * Vip gets none of the loser's ports.
 */
import { type ApiObject, RuleProtocol } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import { groupLabels, metadataOf, nameOf, NAMESPACE_LABEL, type Owner, SHARING_LABEL, titleOf } from "./owner.js";
import {
  type Addresses,
  type Candidate,
  formerAddress,
  fulfils,
  hasAddress,
  type Place,
  place,
  type Placement,
  type Problem,
  requestOf,
} from "./placement.js";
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

export interface FrontendInput extends Omit<Addresses, "nameFor"> {
  readonly owner: Owner;
  readonly family: AddressFamily;
  /** Services that are to share the address. */
  readonly services: readonly Service[];
  /** The `services` that only stay until they get another address. They do not affect the Vip's name or labels. */
  readonly guests?: readonly Service[];
  readonly backends: Backends;
  /** True if the owner has a Vip of this name. */
  readonly hasVip: (name: string) => boolean;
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

export function translate(input: FrontendInput): Frontend {
  const { owner, family } = input;
  const problems = new Map<string, Problem>();
  const served = new Map<string, readonly string[]>();
  const services = inOrder(input);
  const first = services.find((service) => input.guests?.includes(service) !== true);
  if (first === undefined) return { attempts: [], served, problems };
  const addresses: Addresses = {
    ...input,
    nameFor: ({ address, addressPool }) => {
      // A Vip with this name may still exist, kept by Services that once shared it with this one.
      let name = nameOf(owner, titleOf(first), family, address, addressPool);
      while (input.hasVip(name)) name = nameOf(owner, titleOf(first), name);
      return name;
    },
  };
  const listeners: Listener[] = [];
  let places: readonly Candidate[] = [];
  let waiting: Placement | null = null;
  for (const service of services) {
    const own = listenersOf(service, input);
    if (own.length === 0) continue;
    const [leader] = listeners;
    if (leader === undefined) {
      // While a Service waits for the address in its status, a new one must not move the frontend (P6 in placement.ts).
      const isNew = formerAddress(service, family) === undefined && service.addresses.length === 0;
      const placement: Placement = isNew && waiting !== null ? waiting : place(service, family, addresses);
      const { candidates, problem } = placement;
      if (problem !== null) problems.set(service.key, problem);
      if (candidates.length === 0 && formerAddress(service, family) !== undefined) waiting = placement;
      places = candidates;
      if (places.length === 0) continue;
    } else {
      const conflict = addressConflict(service, leader.service, family, addresses) ?? portConflict(own, listeners);
      if (conflict !== null) {
        problems.set(service.key, conflict);
        continue;
      }
    }
    listeners.push(...own);
    served.set(service.key, [...new Set(own.map(({ pool }) => pool.metadata?.name ?? ""))]);
  }
  const attempts = places.map((vip) => ({
    vipName: vip.name,
    objects: objectsOf(input, first, listeners, vip),
    rank: vip.rank,
    isFormer: vip.isFormer,
  }));
  return { attempts, served, problems };
}

const hasPort = ({ ingress }: Service, { protocol, port }: ServicePort): boolean =>
  ingress.some(({ ports = [] }) => ports.some((own) => own.protocol === protocol && own.port === port));

function inOrder({ services, stored, family }: FrontendInput): readonly Service[] {
  const hasIt = (service: Service): boolean =>
    stored.length === 0
      ? formerAddress(service, family) !== undefined
      : stored.some(({ address }) => hasAddress(service, address));
  const holders = services.filter(hasIt);
  const intrudes = (service: Service): boolean =>
    service.ports.some((port) => !hasPort(service, port) && holders.some((other) => hasPort(other, port)));
  const rankOf = (service: Service): string =>
    `${hasIt(service) ? Number(intrudes(service)) : 2} ${service.createdAt} ${service.key}`;
  return [...services].sort((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1));
}

function listenersOf(service: Service, { family, backends }: FrontendInput): readonly Listener[] {
  const backendOf = backends(service, family);
  const peers = peersOf(service, family);
  return service.ports.filter(isSupported).map((port) => ({ ...port, ...backendOf(port), service, peers }));
}

function addressConflict(
  service: Service,
  leader: Service,
  family: AddressFamily,
  addresses: Addresses,
): Problem | null {
  const request = requestOf(service, family);
  if ("reason" in request) return request;
  const joinsLeader =
    leader.addresses.includes(request.address) ||
    hasAddress(leader, request.address || (formerAddress(service, family) ?? ""));
  const agrees =
    (request.address === "" && request.addressPool === "") ||
    isEqual(request, requestOf(leader, family)) ||
    (addresses.stored.length === 0 && joinsLeader) ||
    addresses.stored.some((vip) => fulfils(vip, request, addresses));
  const message = `it shares the address of Service ${leader.name}, and requests another one`;
  return agrees ? null : { reason: "SharingConflict", message };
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

/** `any` is one of the frontend's Services. The objects are labelled with its namespace and group. */
function objectsOf(input: FrontendInput, any: Service, listeners: readonly Listener[], vip: Place): ApiObject[] {
  const { owner, family } = input;
  const labels = { [NAMESPACE_LABEL]: any.namespace };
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
  const sharingId = sharingIdOf(owner, any);
  const keys = listeners.map(({ service }) => service.key);
  const { pools = [], outbound = null } = input.outboundOf(keys, family) ?? {};
  return [
    ...new Set([...byPort.map(({ pool }) => pool), ...pools]),
    ...(guards === null ? [] : [{ metadata: metadataOf(owner, name, labels), securityGroup: { rules: guards } }]),
    {
      metadata: metadataOf(owner, name, {
        ...groupLabels(owner, any),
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
