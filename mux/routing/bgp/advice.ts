/** Suggests to operators what to change if a router and this MUX cannot establish a session. */
import type { AddressFamily } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { BfdEvent } from "../bfd/messages.js";
import type { Fault } from "./wire.js";

export interface SessionIdentity {
  readonly asn: number;
  readonly routerId: IpAddress;
  readonly router: IpAddress;
  /** AS number of the router in the settings. */
  readonly routerAsn: number;
  readonly hasPassword: boolean;
}

/** Returns the advice for a NOTIFICATION of the router. Empty: the notification explains itself. */
export function adviceFor({ code, subcode }: Fault, { asn, routerId, router }: SessionIdentity): string {
  switch (`${code}/${subcode}`) {
    case "2/2":
      return `this MUX says AS ${asn}: set routes.asn, or the neighbour's AS on router ${router}`;
    case "2/3":
      return `router id ${routerId} belongs to another speaker: give each MUX an address of its own`;
    case "6/1":
      return `raise the limit of received routes for this MUX on router ${router}`;
    case "6/3":
    case "6/5":
      return `configure this MUX as a neighbour of AS ${asn} on router ${router}`;
    case "6/7":
      return `if it goes on, two MUXes have the address ${routerId}: give each its own`;
    default:
      return "";
  }
}

export const wrongAsAdvice = (found: number, { routerAsn }: SessionIdentity): string =>
  `the router is of AS ${found}, not ${routerAsn}: set the router's asn in routes.routers`;

/** Advice if the router does not answer at all. A wrong TCP MD5 signature has that effect, too. */
export const silenceAdvice = ({ router, hasPassword }: SessionIdentity): string =>
  hasPassword
    ? `check that ${router} has the same TCP MD5 password for this MUX, and that port 179 is open`
    : `check that ${router} is reachable at port 179, and set routes.routers[].password if it asks for one`;

const FAMILIES = { ipv4: "IPv4", ipv6: "IPv6" } as const;

/** Advice for VIPs of an address family that the session lacks. `hasNextHop`: this MUX has such an address. */
export const familyAdvice = (family: AddressFamily, hasNextHop: boolean, { router }: SessionIdentity): string =>
  hasNextHop
    ? `activate ${FAMILIES[family]} unicast for this MUX on router ${router}`
    : `give the interface of this MUX an ${FAMILIES[family]} address`;

export const closedAdvice = ({ router, asn }: SessionIdentity): string =>
  `check that BGP runs on ${router} and has this MUX as a neighbour of AS ${asn}`;

const BFD_ADVICE = {
  silent: "the router sends no BFD packets; switch on single-hop BFD for this MUX there and let UDP port 3784 pass",
  authentication: "the router demands BFD authentication, which Ananta lacks; switch it off for this MUX there",
  unheard: "the router does not take this MUX's BFD packets; let UDP port 3784 pass to it, and check its BFD neighbour",
  "switched-off": "BFD is shut down on the router; switch it on for this MUX there",
} as const;

/** Advice for a BFD session that does not come up. `isRouted`: the router is not directly connected. */
export function bfdAdvice({ obstacle, socketProblem }: Omit<BfdEvent, "router">, isRouted: boolean): string {
  const remedy = (): string => {
    if (socketProblem !== null) return `${socketProblem}; stop any other BFD daemon on this server`;
    if (isRouted)
      return "the router is several hops away, and Ananta has single-hop BFD only; use its address on this network";
    return BFD_ADVICE[obstacle ?? "silent"];
  };
  return `${remedy()}, or remove routes.bfd`;
}
