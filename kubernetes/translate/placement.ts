/**
 * [pure] Chooses the address of a Service in one family. The result is a list of candidates to try, because only the
 * Managers know which addresses are free.
 *
 * (P1) A Service gets only addresses of an AddressPool. Otherwise everyone who may create a Service could make the
 *      MUXes announce any address.
 * (P2) A Service keeps its address until it has the next one. A request that is wrong or refused changes nothing.
 * (P3) A Service without a Vip first asks for the address in its status. It thus keeps it when the site is rebuilt, and
 *      when it comes from another load balancer. These requests are sent first (`reconcile/allocation`).
 * (P4) A Service gets a new address only from a pool that admits its namespace. Only administrators create
 *      EgressAddresses, so these may name any pool.
 * (P5) If no address is free, a Service gets one that its own namespace has released and that is still in quarantine.
 * (P6) A Service gets another address than that in its status only if it asks for one. While its address cannot be
 *      served, it is not ready, and the address stays in its status. Removing or changing the sharing key of a shared
 *      address is a request for another address, and the oldest Service with Ananta's key also asks for those that
 *      request nothing (`reconcile/shared-vips`).
 */
import { type AddressFamily, familyOf, parseIpAddress } from "../../lib/core/address.js";
import { type AddressPools, admits, automaticPools, poolOf } from "./address-pools.js";
import { ANNOTATIONS, type Service } from "./resources.js";

/** Reason why a Service does not get all that it asks for, as in a condition of Kubernetes. */
export interface Problem {
  readonly reason: string;
  readonly message: string;
  /** True if the cause is a missing BGP session. For a pool that names its routers, `reason` does not show that. */
  readonly lacksSession?: boolean;
}

/** A Service, or another resource that gets its addresses in the same way. */
export interface Requester extends Pick<Service, "addresses" | "addressPool" | "families" | "ingress"> {
  /** Null: it belongs to the whole cluster. */
  readonly namespace: string | null;
  /** Names of its fields, for messages. Default: the annotations of a Service. */
  readonly fields?: { readonly addresses: string; readonly addressPool: string };
}

const fieldsOf = ({ fields = ANNOTATIONS }: Requester) => fields;

/** A requested address and AddressPool. In either field, "" means any. */
export interface Request {
  readonly address: string;
  readonly addressPool: string;
}

/** The name of a Vip, with the address and AddressPool that it has or requests. */
export interface VipAddress extends Request {
  readonly name: string;
}

export interface Addresses {
  /** Vips that the Service's group has in this family. There are two while one replaces the other. */
  readonly stored: readonly VipAddress[];
  readonly pools: AddressPools;
  /** Addresses that Services of the namespace have released, the oldest first. */
  releasedBy(namespace: string): readonly string[];
  /** Name for a new Vip. It depends on the request, because the address of a Vip cannot change. */
  nameFor(request: Request): string;
}

/** A Vip to request from the Managers. */
export interface Candidate extends VipAddress {
  /** "spare": fulfils the request, but its refusal is not reported (P5). "fallback": the present address (P2). */
  readonly rank: "wanted" | "spare" | "fallback";
  /** True if this restores the Vip of the address in the status (P3). False if another Service has had that address. */
  readonly isFormer: boolean;
}

export interface Placement {
  /** The best one first. */
  readonly candidates: readonly Candidate[];
  /** Reason why no candidate fulfils the request. */
  readonly problem: Problem | null;
}

/** Maximum number of quarantined addresses to try in one pass (P5). Each costs a request. */
const SPARES_MAX = 4;

export function requestOf(service: Requester, family: AddressFamily): Request | Problem {
  const invalid = (message: string): Problem => ({ reason: "InvalidAddress", message });
  let address = "";
  for (const text of service.addresses) {
    const parsed = parseIpAddress(text);
    if (parsed === null)
      return invalid(`"${text}" is not an IP address; request one in ${fieldsOf(service).addresses}`);
    if (!service.families.includes(familyOf(parsed))) return invalid(`spec.ipFamilies lacks the family of ${text}`);
    if (familyOf(parsed) !== family) continue;
    if (address !== "") return invalid(`${address} and ${text} are of one family; request one address of each`);
    address = parsed;
  }
  return { address, addressPool: service.addressPool ?? "" };
}

export const fulfils = (
  vip: Request,
  { address, addressPool }: Request,
  { pools }: Pick<Addresses, "pools">,
): boolean =>
  (address === "" || address === vip.address) &&
  (addressPool === "" || addressPool === vip.addressPool || poolOf(pools, vip.address)?.name === addressPool);

export function place(service: Requester, family: AddressFamily, addresses: Addresses): Placement {
  const present = addresses.stored.find(({ address }) => hasAddress(service, address));
  const stored = present === undefined ? addresses.stored : [present, ...addresses.stored];
  const request = requestOf(service, family);
  const own = stored.length > 0 ? stored : formerVips(service, family, addresses);
  const isFormer = stored.length === 0 && !isTakenIn(service, family);
  const ranked = (vip: VipAddress, rank: Candidate["rank"]): Candidate => ({ ...vip, rank, isFormer });
  const fallbacks = own.slice(0, 1).map((vip) => ranked(vip, "fallback"));
  if ("reason" in request) return { candidates: fallbacks, problem: request };
  const kept = own.find((vip) => fulfils(vip, request, addresses));
  // An AddressPool cannot be deleted while a Vip names it, so the Vip names one only if the Service does.
  if (kept !== undefined)
    return { candidates: [ranked({ ...kept, addressPool: request.addressPool }, "wanted")], problem: null };
  const former = formerAddress(service, family);
  if (former !== undefined && own.length === 0 && request.address === "")
    return { candidates: [], problem: notServed(service, former, notInPool(service, former, addresses.pools)) }; // (P6)
  const fresh = newVips(service, request, family, addresses);
  return "reason" in fresh
    ? { candidates: fallbacks, problem: fresh }
    : { candidates: [...fresh, ...fallbacks], problem: null };
}

/** Adds the address and a remedy to the reason why the address in the status has no Vip (P6). */
export function notServed(service: Requester, address: string, { reason, message }: Problem): Problem {
  const others =
    service.addresses.length > 0
      ? ""
      : `. To give it up, request another in ${fieldsOf(service).addresses}, or clear the status`;
  return { reason, message: `${message.includes(address) ? "" : `${address}: `}${message}${others}` };
}

/** Returns the address of this family that the status has now. */
export const formerAddress = ({ ingress }: Pick<Requester, "ingress">, family: AddressFamily): string | undefined =>
  ingress.flatMap(({ ip = "" }) => parseIpAddress(ip) ?? []).find((ip) => familyOf(ip) === family);

export const entryOf = ({ ingress }: Requester, family: AddressFamily) =>
  ingress.find(({ ip }) => ip?.includes(":") === (family === "ipv6"));

/** Returns the ports that the status lists, such as "TCP 80". They are served, or were when the address had a Vip. */
export const listedPorts = (service: Requester, family: AddressFamily): readonly string[] =>
  (entryOf(service, family)?.ports ?? []).map(({ protocol, port }) => `${protocol} ${port}`);

/** True if the status marks its address as another Service's: it has ipMode Proxy and no ports. */
export const isTakenIn = (service: Requester, family: AddressFamily): boolean =>
  entryOf(service, family)?.ipMode === "Proxy" && listedPorts(service, family).length === 0;

function formerVips(service: Requester, family: AddressFamily, addresses: Addresses): readonly VipAddress[] {
  const address = formerAddress(service, family);
  if (address === undefined) return [];
  // (P1) The Managers check an address against the pool that its Vip names.
  const unseen = addresses.pools.isComplete ? null : service.addressPool;
  const addressPool = poolOf(addresses.pools, address) === undefined ? unseen : "";
  return addressPool === null ? [] : [{ address, addressPool, name: addresses.nameFor({ address, addressPool }) }];
}

function newVips(
  service: Requester,
  request: Request,
  family: AddressFamily,
  addresses: Addresses,
): readonly Candidate[] | Problem {
  const { namespace } = service;
  const { pools } = addresses;
  const { address, addressPool } = request;
  const problem = poolProblem(service, request, pools);
  if (problem !== null) return problem;
  const fresh = { ...request, name: addresses.nameFor(request), rank: "wanted", isFormer: false } as const;
  if (address !== "") return [fresh];
  const names = addressPool === "" ? automaticPools(pools, namespace, family) : [addressPool];
  if (names.length === 0) {
    const lack = `${family === "ipv4" ? "IPv4" : "IPv6"} addresses to ${namespace ? `namespace ${namespace}` : "all"}`;
    return { reason: "Refused", message: `no AddressPool offers ${lack}; ${NO_POOL_ADVICE}` };
  }
  const spares = (namespace === null ? [] : addresses.releasedBy(namespace)).filter((ip) => {
    const pool = ip.includes(":") === (family === "ipv6") ? poolOf(pools, ip) : undefined;
    return pool !== undefined && (names.includes(pool.name) || (names.includes("") && pool.isAutomatic));
  });
  return [
    ...names.map((name) => ({ ...fresh, addressPool: name })),
    ...spares.slice(0, SPARES_MAX).map((ip): Candidate => ({ ...fresh, address: ip, rank: "spare" })), // (P5)
  ];
}

export const NO_POOL_ADVICE = `add some to the chart's "addresses" or to an AddressPool, or leave this family out of spec.ipFamilies`;

function poolProblem(service: Requester, { address, addressPool }: Request, pools: AddressPools): Problem | null {
  const { namespace } = service;
  const pool = addressPool === "" ? poolOf(pools, address) : pools.all.find(({ name }) => name === addressPool);
  if (pool !== undefined) {
    const message = `AddressPool ${pool.name} does not list namespace ${namespace ?? ""}; use another pool`;
    return namespace === null || admits(pool, namespace) ? null : { reason: "PoolNotAllowed", message }; // (P4)
  }
  if (addressPool !== "") {
    const message = `the controller's tenant has no AddressPool "${addressPool}"; add it to the chart's "addressPools" or to the site`;
    return pools.isComplete ? { reason: "Refused", message } : null;
  }
  return address === "" ? null : notInPool(service, address, pools); // (P1)
}

function notInPool(service: Requester, address: string, pools: AddressPools): Problem {
  const remedy = pools.isComplete ? "" : `, or name its pool in ${fieldsOf(service).addressPool}`;
  const message = `${address} is in no AddressPool of the controller's tenant; add it to the chart's "addresses"${remedy}`;
  return { reason: "AddressNotInPool", message };
}

const hasAddress = ({ ingress }: Requester, address: string): boolean => ingress.some(({ ip }) => ip === address);
