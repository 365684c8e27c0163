/**
 * [pure] The address of a Service in one family. The result is a list of places to try, because only the Managers know
 * which addresses are free.
 *
 * (P1) A Service gets only addresses of an AddressPool. Otherwise everyone who may create a Service could make the
 *      MUXes announce any address.
 * (P2) A Service keeps its address until it has the next one. A request that is wrong or refused changes nothing.
 * (P3) A Service without a Vip first asks for the address in its status. It thus keeps it when the site is rebuilt, and
 *      when it comes from another load balancer.
 */
import { type AddressFamily, familyOf, parseIpAddress } from "../../lib/core/address.js";
import { ANNOTATIONS, type Service } from "./resources.js";

/** Reason why a Service does not get all that it asks for, as in a condition of Kubernetes. */
export interface Problem {
  readonly reason: string;
  readonly message: string;
}

/** A Service, or another resource that gets its addresses in the same way. */
export interface Requester extends Pick<Service, "addresses" | "addressPool" | "families" | "ingress"> {
  /** Names of its fields, for messages. Default: the annotations of a Service. */
  readonly fields?: { readonly addresses: string; readonly addressPool: string };
}

const fieldsOf = ({ fields = ANNOTATIONS }: Requester) => fields;

/** An address and an AddressPool; "": any. */
export interface Request {
  readonly address: string;
  readonly addressPool: string;
}

/** A Vip by its name, and the address that it has or asks for. */
export interface Place extends Request {
  readonly name: string;
}

export interface Addresses {
  /** Vips that the Service's group has in this family. There are two while one replaces the other. */
  readonly stored: readonly Place[];
  /** True if the tenant may take the address from this AddressPool, or with "" from any. Tenants see no pools. */
  isInPool(address: string, addressPool: string): boolean;
  /** Name for a new Vip. It depends on the request, because the address of a Vip cannot change. */
  nameFor(request: Request): string;
}

export interface Placement {
  /** Places that fulfil the request, the best first. */
  readonly wanted: readonly Place[];
  /** Place to keep if there is none of those (P2). */
  readonly fallback: Place | null;
  /** Reason why `wanted` is empty. */
  readonly problem: Problem | null;
}

export function requestOf(service: Requester, family: AddressFamily): Request | Problem {
  const invalid = (message: string): Problem => ({ reason: "InvalidAddress", message });
  let address = "";
  for (const text of service.addresses) {
    const parsed = parseIpAddress(text);
    if (parsed === null) return invalid(`"${text}" is not an IP address; correct ${fieldsOf(service).addresses}`);
    if (!service.families.includes(familyOf(parsed))) return invalid(`spec.ipFamilies lacks the family of ${text}`);
    if (familyOf(parsed) !== family) continue;
    if (address !== "") return invalid(`${address} and ${text} are of one family; request one address of each`);
    address = parsed;
  }
  return { address, addressPool: service.addressPool ?? "" };
}

export const fulfils = (vip: Place, { address, addressPool }: Request, addresses: Addresses): boolean =>
  (address === "" || address === vip.address) &&
  (addressPool === "" || addressPool === vip.addressPool || addresses.isInPool(vip.address, addressPool));

export function place(service: Requester, family: AddressFamily, addresses: Addresses): Placement {
  const present = addresses.stored.find(({ address }) => hasAddress(service, address));
  const stored = present === undefined ? addresses.stored : [present, ...addresses.stored];
  const fallback = stored[0] ?? null;
  const request = requestOf(service, family);
  if ("reason" in request) return { wanted: [], fallback, problem: request };
  const kept = stored.find((vip) => fulfils(vip, request, addresses));
  if (kept !== undefined) return { wanted: [kept], fallback: null, problem: null };
  const { address, addressPool } = request;
  // (P1) The Managers check an address against the pool that its Vip names.
  const isAllowed = (ip: string): boolean => addressPool !== "" || addresses.isInPool(ip, "");
  if (address !== "" && !isAllowed(address)) {
    const remedy = `choose one of the chart's "addresses", or name its pool in ${fieldsOf(service).addressPool}`;
    const message = `${address} is in no AddressPool that the controller sees; ${remedy}`;
    return { wanted: [], fallback, problem: { reason: "AddressNotInPool", message } };
  }
  const fresh = { ...request, name: addresses.nameFor(request) };
  const former = service.ingress
    .flatMap(({ ip = "" }) => parseIpAddress(ip) ?? [])
    .filter((ip) => address === "" && familyOf(ip) === family && isAllowed(ip));
  return { wanted: [...former.map((ip) => ({ ...fresh, address: ip })), fresh], fallback, problem: null }; // (P3)
}

export const hasAddress = ({ ingress }: Requester, address: string): boolean =>
  ingress.some(({ ip }) => ip === address);
