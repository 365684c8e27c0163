/**
 * Host probes, by which MUXes find out whether a host receives and sends packets. A probe follows the path of a
 * client's packet: the tunnel from the MUX to a locator of the host. The Host Agent answers through the tunnel, in the
 * same format.
 *
 *     MUX --probe--> host --answer--> MUX
 *                    host --farewell--> MUX       its agent shuts down cleanly and will soon be back
 *                    host --members--> MUX        health and active members; see `agent/dataplane/host-answers.ts`
 *     MUX --probe with members--> host            active members that the host does not know yet; it has no answer
 *                    host --member down--> MUX    replaces "members" if the MUX or the agent is of release 0.3.0
 *
 * The message is a UDP packet from and to `HOST_PROBE_ADDRESS`, which no backend has. Numbers are big-endian:
 *
 *     0  4  "AHP1"
 *     4  4  kind: 1 probe, 2 answer, 3 farewell, 4 member down, 5 members
 *     8  4  id of the host, as the MUX knows it
 *    12  4  sequence of the probe, modulo 2^32
 *    16  8  random number of the MUX's process: only a receiver of the probe can answer it
 *    24  8  mark of the agent's process: first 8 bytes of its boot id
 *           in a probe, byte 24 is the tunnel format between hosts: 0 IP-in-IP, 1 UDP, 2 not known yet
 *           byte 25 is 1 if the MUX has no Manager, and asks for the health of the members
 *           bytes 26 to 28 are 1 if the MUX understands "members", an agent's lateness, and `OPENED_FLOWS`
 *    32     only in a message with members: 16 of them, unused ones as zeros. Each has five numbers of 4 bytes: its
 *           pool, its DIP, its verdict, and the epoch and DIP of the pool's active member. 0: not known
 *
 * In "members", byte 12 has the version of the host's member reports. In "member down", byte 12 has the id of the pool,
 * and byte 24 the id of the DIP.
 *
 * If the agent does not answer, the host's kernel does. The source port of that answer is the time for which a probe
 * has waited for the agent, in units of 2^27 ns; 0x7fff: the agent is not running.
 *
 * An answer echoes bytes 8 to 23 of the probe, and a farewell those of the last probe. An agent of release 0.1.0 drops
 * probes. The boot ids of later agents end with `BOOT_ID_END`, so that the Managers can distinguish a dead host from a
 * 0.1.0 agent, even if every MUX has started after the host's death.
 */
import type { DipId, Ipv4 } from "../core/brands.js";
import { hex } from "../core/hex.js";
import { isIpv4Words } from "../packet/address-words.js";
import { buildUdpPacket } from "../packet/build.js";
import { IPV4_DESTINATION, IPV4_HEADER_BYTES } from "../packet/ipv4.js";
import { NO_FAULT } from "../packet/fault.js";
import { createPacketHeader } from "../packet/header.js";
import { parseIpHeader } from "../packet/parse.js";
import {
  GRE_IN_UDP,
  innerLength,
  IP_IN_IP,
  overheadBytes,
  type TunnelFormat,
  tunnelledFamily,
  TunnelWriter,
} from "../packet/tunnel.js";
import { UDP_DESTINATION_PORT, UDP_HEADER_BYTES } from "../packet/udp.js";
import { type ActiveTerm, type HealthVerdict, verdictNumber, verdictOfNumber } from "./member-facts.js";
import { type PacketBatch, WIRE_LINK } from "./packet-batch.js";

/** A link-local address (RFC 3927), which no backend has and which appears only inside tunnels. */
export const HOST_PROBE_ADDRESS = (169 << 24) | (254 << 16) | (255 << 8) | 5 | 0;
export const HOST_PROBE_PORT = 46_804;

export const HOST_PROBE = 1;
export const HOST_ANSWER = 2;
export const HOST_FAREWELL = 3;
export const HOST_MEMBER_DOWN = 4;
export const HOST_MEMBERS = 5;

export const PROCESS_MARK_BYTES = 8;
export const HOST_PROBE_BYTES = 32;
const MAGIC = 0x41485031; // "AHP1"
const HEADERS_BYTES = IPV4_HEADER_BYTES + UDP_HEADER_BYTES;
const MEMBER_BYTES = 20;
const MEMBERS_PER_MESSAGE = 16;
/** Length of a message with members. With only two lengths, a MUX can rule out other packets by length alone. */
const LONG_BYTES = HOST_PROBE_BYTES + MEMBERS_PER_MESSAGE * MEMBER_BYTES;

/** A host's report on one of its pool members: health, and the pool's current term. */
export interface MemberReport extends PoolMember {
  readonly verdict: HealthVerdict | null;
  /** Null unless the pool has an active member that MUXes may change. */
  readonly term: ActiveTerm | null;
}

/** In a MUX's probe, which carries no health, this `verdict` means: the new active member waits for its predecessor. */
export const TERM_WAITS: HealthVerdict = "failing";

export interface HostProbeMessage {
  /** `HOST_PROBE` to `HOST_MEMBERS`. */
  readonly kind: number;
  readonly hostId: number;
  readonly sequence: number;
  /** Identifiers of the MUX's and the agent's process, `PROCESS_MARK_BYTES` each. See also `markOfProbe`. */
  readonly muxMark: Uint8Array;
  readonly agentMark: Uint8Array;
  readonly members?: readonly MemberReport[];
}

/** Splits `members` over as many copies of the message as needed. */
export const withMembers = (message: HostProbeMessage, members: readonly MemberReport[]): readonly HostProbeMessage[] =>
  Array.from({ length: Math.ceil(members.length / MEMBERS_PER_MESSAGE) }, (_, part) => ({
    ...message,
    members: members.slice(part * MEMBERS_PER_MESSAGE, (part + 1) * MEMBERS_PER_MESSAGE),
  }));

const BOOT_ID_END = "a9e47b05";

/** Returns the boot id of an agent that answers probes, from 16 random bytes. */
export const agentBootId = (random: Uint8Array): string => hex(random).slice(0, -BOOT_ID_END.length) + BOOT_ID_END;

export const answersProbes = (bootId: string): boolean => bootId.endsWith(BOOT_ID_END);

/** Returns the mark of a process from its boot id in hex digits. */
export const processMark = (bootId: string): Uint8Array =>
  Uint8Array.from({ length: PROCESS_MARK_BYTES }, (_, at) => parseInt(bootId.slice(at * 2, at * 2 + 2), 16));

/** Tunnel formats, indexed by the first byte of a probe's `agentMark`. MUXes that support only IP-in-IP send 0. */
const FORMAT_CODES = [IP_IN_IP, GRE_IN_UDP, null] as const;

/** Returns the flags that a probe carries in `agentMark`. `amongHosts`: the tunnel format between hosts. */
export function markOfProbe(amongHosts: TunnelFormat | null, wantsMembers = false): Uint8Array {
  const mark = new Uint8Array(PROCESS_MARK_BYTES);
  mark[0] = FORMAT_CODES.indexOf(amongHosts);
  mark[1] = wantsMembers ? 1 : 0;
  return mark.fill(1, 2, 5);
}

export const formatAmongHosts = (probe: HostProbeMessage): TunnelFormat | null =>
  FORMAT_CODES[probe.agentMark[0] ?? 0] ?? null;

export const asksForMembers = (probe: HostProbeMessage): boolean => probe.agentMark[1] === 1;

export const readsMembers = (probe: HostProbeMessage): boolean => probe.agentMark[2] === 1;

export const readsOpenedFlows = (probe: HostProbeMessage): boolean => probe.agentMark[4] === 1;

export interface PoolMember {
  readonly poolId: number;
  readonly dipId: number;
}

/** Returns the message that follows the answer to `probe` for a member that fails its health checks. */
export function memberDownMessage(probe: HostProbeMessage, { poolId, dipId }: PoolMember): HostProbeMessage {
  const agentMark = new Uint8Array(PROCESS_MARK_BYTES);
  new DataView(agentMark.buffer).setUint32(0, dipId);
  return { ...probe, kind: HOST_MEMBER_DOWN, sequence: poolId, agentMark };
}

export const memberOf = ({ sequence, agentMark }: HostProbeMessage): PoolMember => ({
  poolId: sequence,
  dipId: new DataView(agentMark.buffer, agentMark.byteOffset).getUint32(0),
});

const tunnel = new TunnelWriter();
const outer = createPacketHeader();

/**
 * Appends the message with an outer header to `out`. Addresses are four words each, of one family. Returns false if
 * `out` is full.
 */
export function appendHostProbe(
  out: PacketBatch,
  message: HostProbeMessage,
  from: Int32Array,
  to: Int32Array,
  format: TunnelFormat = IP_IN_IP,
): boolean {
  const payload = new Uint8Array(message.members ? LONG_BYTES : HOST_PROBE_BYTES);
  const view = new DataView(payload.buffer);
  view.setUint32(0, MAGIC);
  view.setUint32(4, message.kind);
  view.setUint32(8, message.hostId);
  view.setUint32(12, message.sequence);
  payload.set(message.muxMark, 16);
  payload.set(message.agentMark, 24);
  for (const [index, { poolId, dipId, verdict, term }] of message.members?.entries() ?? [])
    for (const [word, value] of [poolId, dipId, verdictNumber(verdict), term?.epoch ?? 0, term?.dipId ?? 0].entries())
      view.setUint32(HOST_PROBE_BYTES + index * MEMBER_BYTES + word * 4, value);
  const nobody = (HOST_PROBE_ADDRESS >>> 0) as Ipv4;
  const ports = { sourcePort: HOST_PROBE_PORT, destinationPort: HOST_PROBE_PORT };
  const packet = buildUdpPacket({ source: nobody, destination: nobody, ...ports, payload });
  const isIpv4 = isIpv4Words(to[0]!, to[1]!, to[2]!); // four words, as below
  const outerBytes = overheadBytes(format, !isIpv4);
  const at = out.reserve(outerBytes + packet.length, WIRE_LINK);
  if (at < 0) return false;
  tunnel.set(format, 4, 0, message.sequence).write(out.view, at, from, to, packet.length);
  out.arena.set(packet, at + outerBytes);
  return true;
}

/** Reads the message in a UDP payload at `at`. Returns null if there is none. */
export function readHostProbe(arena: Uint8Array, at: number, bytes: number): HostProbeMessage | null {
  if (bytes !== HOST_PROBE_BYTES && bytes !== LONG_BYTES) return null;
  const view = new DataView(arena.buffer, arena.byteOffset + at, bytes);
  const kind = view.getUint32(4);
  if (view.getUint32(0) !== MAGIC || kind < HOST_PROBE || kind > HOST_MEMBERS) return null;
  return {
    kind,
    hostId: view.getUint32(8),
    sequence: view.getUint32(12),
    muxMark: arena.slice(at + 16, at + 24),
    agentMark: arena.slice(at + 24, at + 32),
    ...(bytes === LONG_BYTES ? { members: readMembers(view) } : {}),
  };
}

function readMembers(view: DataView): readonly MemberReport[] {
  const members: MemberReport[] = [];
  for (let at = HOST_PROBE_BYTES; at < LONG_BYTES && view.getUint32(at) !== 0; at += MEMBER_BYTES) {
    const term = { epoch: view.getUint32(at + 12), dipId: view.getUint32(at + 16) as DipId };
    members.push({
      poolId: view.getUint32(at),
      dipId: view.getUint32(at + 4),
      verdict: verdictOfNumber(view.getUint32(at + 8)),
      term: term.epoch === 0 ? null : term,
    });
  }
  return members;
}

const LATENESS_MS = 2 ** 27 / 1e6;
const LATENESS_MISSING = 0x7fff;

/** The agent's lateness in ms, from the answer at `at`. Infinity: not running. Null: the agent itself replied. */
export function latenessOf(view: DataView, at: number): number | null {
  const port = view.getUint16(at - UDP_HEADER_BYTES);
  if (port > LATENESS_MISSING) return null;
  return port === LATENESS_MISSING ? Infinity : port * LATENESS_MS;
}

/**
 * State of the agent of a host that answers probes. "late": more than 1 s behind, or only just caught up. "stalled":
 * more than 5 s behind. "missing": not running. The order is that of `ananta.v1.AgentState`.
 */
export const AGENT_STATES = ["working", "late", "stalled", "missing"] as const;
export type AgentState = (typeof AGENT_STATES)[number];

/** True if the agent is stalled or not running, so that other hosts are preferred. */
export const isAbsent = (agent: AgentState | null | undefined): boolean => agent === "stalled" || agent === "missing";

/** Returns the length that a probe message would have in a packet of this length. */
export const hostProbeBytes = (length: number): number => (length < LONG_BYTES ? HOST_PROBE_BYTES : LONG_BYTES);

/**
 * Returns the offset of the message in a packet with an outer header, or -1 if the packet has none. Cheap for all other
 * packets.
 */
export function hostProbeAt(view: DataView, offset: number, length: number): number {
  const innerBytes = HEADERS_BYTES + hostProbeBytes(length);
  const outerBytes = length - innerBytes;
  if (outerBytes < overheadBytes(IP_IN_IP, false) || outerBytes > overheadBytes(GRE_IN_UDP, true)) return -1;
  const inner = offset + outerBytes;
  const isProbe =
    view.getUint8(inner) === 0x45 &&
    view.getInt32(inner + IPV4_DESTINATION) === HOST_PROBE_ADDRESS &&
    view.getUint16(inner + IPV4_HEADER_BYTES + UDP_DESTINATION_PORT) === HOST_PROBE_PORT &&
    parseIpHeader(view, offset, length, outer) === NO_FAULT &&
    tunnelledFamily(view, outer) === 4 &&
    innerLength(outer) === innerBytes;
  return isProbe ? inner + HEADERS_BYTES : -1;
}

/** Format of the tunnel of a message, from the length of its packet. */
export function hostProbeFormat(length: number): TunnelFormat {
  const outerBytes = length - HEADERS_BYTES - hostProbeBytes(length);
  const isUdp = outerBytes === overheadBytes(GRE_IN_UDP, false) || outerBytes === overheadBytes(GRE_IN_UDP, true);
  return isUdp ? GRE_IN_UDP : IP_IN_IP;
}
