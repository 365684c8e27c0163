/** The OPEN message: identity and capabilities of a speaker (RFC 4271 §4.2, RFC 5492, RFC 4760, RFC 6793). */
import { type AddressFamily, formatIpv4 } from "../../../lib/core/address.js";
import type { IpAddress, Ipv4 } from "../../../lib/core/brands.js";
import { addressBytes, AFI, fault, message, OPEN, SAFI_UNICAST, u16, u32, type Fault } from "./wire.js";

const VERSION = 4;
/** Replaces an AS number that does not fit into 16 bits. */
export const AS_TRANS = 23_456;

const PARAMETER_CAPABILITIES = 2;
const PARAMETER_EXTENDED = 255;
const CAPABILITY_MULTIPROTOCOL = 1;
const CAPABILITY_ROUTE_REFRESH = 2;
const CAPABILITY_EXTENDED_NEXT_HOP = 5;
const CAPABILITY_GRACEFUL_RESTART = 64;
const CAPABILITY_LONG_ASN = 65;
const CAPABILITY_LONG_LIVED = 71;
/** Forwarding State bit of an address family, in both graceful restart capabilities: forwarding has continued. */
const HAS_FORWARDED = 0x80;
/** Entry of the extended next hop capability: IPv4 unicast routes with IPv6 next hops. */
const IPV4_OVER_IPV6 = [...u16(AFI.ipv4), ...u16(SAFI_UNICAST), ...u16(AFI.ipv6)];

export interface Speaker {
  readonly asn: number;
  readonly routerId: IpAddress;
  readonly holdTimeSeconds: number;
  readonly families: ReadonlySet<AddressFamily>;
  /** True if IPv4 routes may have IPv6 next hops (RFC 8950). */
  readonly hasExtendedNextHop?: boolean;
  /** Time in s for which a router may use the routes of a lost session as its last resort (RFC 9494). Default: 0. */
  readonly staleTimeSeconds?: number;
}

export interface PeerOpen extends Speaker {
  /** True if AS numbers in UPDATEs have four bytes. */
  readonly hasLongAsns: boolean;
}

/**
 * Encodes long-lived graceful restart (RFC 9494). The ordinary restart time (RFC 4724) is 0, because stale routes keep
 * their preference during it. A router without RFC 9494 thus removes the routes as soon as it loses the session.
 */
function restartCapabilities({ families, staleTimeSeconds = 0 }: Speaker): readonly number[] {
  if (staleTimeSeconds === 0) return [];
  const entries = [...families].map((family) => [...u16(AFI[family]), SAFI_UNICAST, HAS_FORWARDED]);
  const ordinary = [...u16(0), ...entries.flat()];
  const longLived = entries.flatMap((entry) => [...entry, ...u32(staleTimeSeconds).slice(1)]);
  return [
    CAPABILITY_GRACEFUL_RESTART,
    ordinary.length,
    ...ordinary,
    CAPABILITY_LONG_LIVED,
    longLived.length,
    ...longLived,
  ];
}

export function encodeOpen(speaker: Speaker): Uint8Array {
  const { asn, routerId, holdTimeSeconds, families, hasExtendedNextHop } = speaker;
  const capabilities = [
    ...[...families].flatMap((family) => [CAPABILITY_MULTIPROTOCOL, 4, ...u16(AFI[family]), 0, SAFI_UNICAST]),
    ...[CAPABILITY_ROUTE_REFRESH, 0],
    ...(hasExtendedNextHop === true ? [CAPABILITY_EXTENDED_NEXT_HOP, IPV4_OVER_IPV6.length, ...IPV4_OVER_IPV6] : []),
    ...[CAPABILITY_LONG_ASN, 4, ...u32(asn)],
    ...restartCapabilities(speaker),
  ];
  const parameters = [PARAMETER_CAPABILITIES, capabilities.length, ...capabilities];
  return message(OPEN, [
    VERSION,
    ...u16(asn > 0xffff ? AS_TRANS : asn),
    ...u16(holdTimeSeconds),
    ...addressBytes(routerId),
    parameters.length,
    ...parameters,
  ]);
}

/** Returns a `Fault` if the sender is no valid speaker of BGP-4. The session checks whether it is the expected one. */
export function parseOpen(body: Uint8Array): PeerOpen | Fault {
  const view = new DataView(body.buffer, body.byteOffset, body.length);
  if (body[0] !== VERSION) return fault(2, 1, u16(VERSION));
  const capabilities = capabilitiesOf(body);
  if (capabilities === null) return fault(2, 0);
  const holdTimeSeconds = view.getUint16(3);
  if (holdTimeSeconds === 1 || holdTimeSeconds === 2) return fault(2, 6);
  const routerId = view.getUint32(5);
  if (routerId === 0) return fault(2, 3);

  let asn = view.getUint16(1);
  let hasLongAsns = false;
  const families = new Set<AddressFamily>();
  let isMultiprotocol = false;
  for (const { code, value } of capabilities) {
    const long = new DataView(value.buffer, value.byteOffset, value.length);
    if (code === CAPABILITY_LONG_ASN && value.length === 4) {
      hasLongAsns = true;
      asn = long.getUint32(0);
    } else if (code === CAPABILITY_MULTIPROTOCOL && value.length === 4) {
      isMultiprotocol = true;
      if (value[3] !== SAFI_UNICAST) continue;
      if (long.getUint16(0) === AFI.ipv4) families.add("ipv4");
      if (long.getUint16(0) === AFI.ipv6) families.add("ipv6");
    }
  }
  if (!isMultiprotocol) families.add("ipv4"); // RFC 4760 §8: a speaker without this capability has IPv4
  if (asn === 0) return fault(2, 2);
  const extended = capabilities.some(offersExtendedNextHop) ? { hasExtendedNextHop: true } : {};
  return { asn, hasLongAsns, holdTimeSeconds, families, routerId: formatIpv4(routerId as Ipv4), ...extended };
}

function offersExtendedNextHop({ code, value }: Capability): boolean {
  if (code !== CAPABILITY_EXTENDED_NEXT_HOP) return false;
  for (let at = 0; at < value.length; at += IPV4_OVER_IPV6.length)
    if (IPV4_OVER_IPV6.every((byte, index) => value[at + index] === byte)) return true;
  return false;
}

interface Capability {
  readonly code: number;
  readonly value: Uint8Array;
}

/** Returns null if the lengths contradict each other. */
function capabilitiesOf(body: Uint8Array): readonly Capability[] | null {
  const isExtended = body[9] === PARAMETER_EXTENDED && body[10] === PARAMETER_EXTENDED; // RFC 9072
  const start = isExtended ? 13 : 10;
  const length = isExtended ? (body[11]! << 8) | body[12]! : body[9]!;
  const parameters = fields(body.subarray(start), isExtended ? 2 : 1);
  if (start + length !== body.length || parameters === null) return null;
  const found: Capability[] = [];
  for (const { code, value } of parameters) {
    if (code !== PARAMETER_CAPABILITIES) continue;
    const capabilities = fields(value, 1);
    if (capabilities === null) return null;
    found.push(...capabilities);
  }
  return found;
}

/** Parses a sequence of code (1 byte), length (`lengthBytes`) and value. */
function fields(bytes: Uint8Array, lengthBytes: 1 | 2): readonly Capability[] | null {
  const found: Capability[] = [];
  for (let at = 0; at < bytes.length;) {
    const start = at + 1 + lengthBytes;
    if (start > bytes.length) return null;
    const end = start + (lengthBytes === 1 ? bytes[at + 1]! : (bytes[at + 1]! << 8) | bytes[at + 2]!);
    if (end > bytes.length) return null;
    found.push({ code: bytes[at]!, value: bytes.subarray(start, end) });
    at = end;
  }
  return found;
}
