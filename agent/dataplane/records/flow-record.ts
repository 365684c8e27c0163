/**
 * Record of one flow, open or ended, as an answer to "what happened to my connection?". Records have a fixed length and
 * hold whole addresses, so that they can be written to disk and read by the next process.
 */
import type { DipId, IpAddress, VipId } from "../../../lib/core/brands.js";
import type { FlowRecord, FlowSide } from "../../../lib/dataplane/contract.js";
import { DROP_REASONS } from "../../../lib/dataplane/drop-reasons.js";
import { formatWords } from "../../../lib/packet/address-words.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { MAPPED_WORD, type PacketHeader } from "../../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { type Addresses, isIpv6Number, NO_ADDRESS } from "../tables/addresses.js";
import type { HostCounters } from "../counters.js";
import { END_DROPPED, FLOW_ENDS, type FlowEnd, isClosedBySide, isFailure } from "./flow-ends.js";
import { BACKEND, msFrom, REMOTE } from "./flow-history.js";
import { stateName } from "../flows/nat-queues.js";
import { INBOUND, type NatState, OUTBOUND } from "../flows/nat-state.js";
import type { HostTables } from "../tables/tables.js";
import { FIN_INSIDE, FIN_OUTSIDE } from "../flows/tcp-track.js";

export interface HostFlow extends FlowRecord {
  /** Five-tuple in the direction of the first packet, with the addresses that the outside sees. */
  readonly tuple: FiveTuple;
  /** `tuple` as the backend of this host sees it. */
  readonly inside: FiveTuple;
  /** True if the backend opened the flow. */
  readonly isOutbound: boolean;
  /** Address of the MUX that sent the first packet; null: unknown, as for all carried flows, or none. */
  readonly mux: IpAddress | null;
  /** Null: the flow is open. */
  readonly end: FlowEnd | null;
  /** This time and the following ones are in ms since 1970; null: the event has not happened. */
  readonly firstPacketAtMs: number;
  /** End of the handshake, or the time of the first packet if this host did not see the handshake. */
  readonly openedAtMs: number | null;
  /** First FIN, or reset. */
  readonly closedAtMs: number | null;
  readonly endedAtMs: number | null;
  /** Time in ms without a packet before the first FIN or the reset, or before a timer ended the flow. */
  readonly idleMs: number;
  /** Longest time in ms without a packet, and when it was over. */
  readonly longestPauseMs: number;
  readonly longestPauseEndAtMs: number;
  /**
   * State of the NAT entry, and the time in ms for which it stays without a packet. For a flow whose packets were
   * dropped: the reason.
   */
  readonly state: string;
  readonly lifetimeMs: number;
  readonly remote: FlowSide;
  readonly backend: FlowSide;
  /** Packets of the flow that this host has dropped. */
  readonly dropped: number;
  readonly packetsIn: number;
  readonly packetsOut: number;
  /** Names of captures that hold packets of the flow. Absent: none. */
  readonly captures?: readonly string[];
}

export interface RecordParts {
  readonly addresses: Addresses;
  readonly nat: NatState;
  readonly counters: HostCounters;
  readonly tables: HostTables;
}

export const RECORD_WORDS = 48;
export const CHECKSUM = 0;
/** Time of the first packet in ms since 1970, in two words. */
const FIRST = 1;
/** Times in ms since the first packet, modulo 2^32; -1: it has not happened. */
const ENDED = 3;
const OPENED = 4;
const CLOSED = 5;
const PAUSE_END = 6;
const FIRST_BYTE = 7; // two words, for the remote and the backend; likewise the other fields of a side
const LAST = 9;
const PAUSE_BEFORE_CLOSE = 11;
const LONGEST_PAUSE = 12;
const PACKETS = 13;
const BYTES = 15; // four words
const REPEATED = 19;
const UNANSWERED = 21;
const DROPPED = 23;
/** `protocol | direction << 8 | end << 16 | tcpFlags << 24`; `end` is an index in `FLOW_ENDS` plus 1, or 0. */
const STATE = 24;
/** Flag in `STATE`: the backend is agentless, and `MUX_ADDRESS` holds the source address that it sees. */
const IS_CARRIED = 0x200;
const QUEUE = 25;
const LIFETIME = 26;
const VIP_ID = 27;
const DIP_ID = 28;
/** Two ports per word: the high half as seen on the wire, the low half as the backend sees it. */
const REMOTE_PORTS = 29;
const OWN_PORTS = 30;
/** Lengths of the last repeated packets, 16 bits each: of the remote, and of the backend. */
const REPEATED_BYTES = 31;
const REMOTE_ADDRESS = 32;
const VIP_ADDRESS = 36;
const DIP_ADDRESS = 40;
const MUX_ADDRESS = 44;

const HIGH = 0x1_0000_0000;
const NEVER = -1;
const SIDES = [REMOTE, BACKEND] as const;

/** Values that a record gets besides those of its NAT entry. */
export interface RecordTime {
  readonly nowMs: number;
  /** The same time in ms since 1970. */
  readonly wallMs: number;
  /** Index in `FLOW_ENDS`; -1: the flow is open. */
  readonly end: number;
}

/** Writes the record of a NAT entry at `at`. */
export function writeRecord(
  { addresses, nat, counters, tables }: RecordParts,
  entry: number,
  { nowMs, wallMs, end }: RecordTime,
  words: Int32Array,
  at: number,
): void {
  const { history } = nat;
  const ageMs = history.ageMs(entry, nowMs);
  const lastMs = Math.max(history.lastMs(entry, REMOTE) ?? 0, history.lastMs(entry, BACKEND) ?? 0);
  const firstMs = Math.max(0, Math.round(wallMs - ageMs));
  const { openedMs, closedMs, pauseBeforeCloseMs, longestPauseMs, longestPauseEndMs } = history.times(entry);
  words[at + FIRST] = Math.floor(firstMs / HIGH);
  words[at + FIRST + 1] = firstMs;
  words[at + ENDED] = end < 0 ? NEVER : isClosedBySide(end) ? lastMs : ageMs;
  words[at + OPENED] = openedMs ?? NEVER;
  words[at + CLOSED] = closedMs ?? NEVER;
  words[at + PAUSE_END] = longestPauseEndMs;
  words[at + PAUSE_BEFORE_CLOSE] = pauseBeforeCloseMs;
  words[at + LONGEST_PAUSE] = longestPauseMs;
  for (const side of SIDES) {
    const bytes = history.bytes(entry, side);
    words[at + FIRST_BYTE + side] = history.firstByteMs(entry, side) ?? NEVER;
    words[at + LAST + side] = history.lastMs(entry, side) ?? NEVER;
    words[at + PACKETS + side] = history.packets(entry, side);
    words[at + BYTES + side * 2] = Math.floor(bytes / HIGH);
    words[at + BYTES + side * 2 + 1] = bytes;
    words[at + REPEATED + side] = history.repeated(entry, side);
    words[at + UNANSWERED + side] = history.unanswered(entry, side);
  }
  words[at + REPEATED_BYTES] = history.repeatedBytes(entry, REMOTE) | (history.repeatedBytes(entry, BACKEND) << 16);
  words[at + DROPPED] = history.drops(entry);
  words[at + STATE] =
    nat.protocol(entry) | (nat.direction[entry]! << 8) | ((end + 1) << 16) | (nat.tcpFlags[entry]! << 24);
  const queue = nat.queues.queueOf[entry]!; // an entry in use, also above
  words[at + QUEUE] = queue;
  words[at + LIFETIME] = nat.queues.lifetimesMs[queue]!;
  words[at + VIP_ID] = counters.vipId(nat.counter[entry]!);
  words[at + DIP_ID] = tables.dipId(nat.dipSlot(entry));
  words[at + REMOTE_PORTS] = (nat.remotePort(entry) << 16) | nat.remotePortInside(entry);
  words[at + OWN_PORTS] = (nat.vipPort(entry) << 16) | nat.dipPort(entry);
  writeAddress(addresses, nat.remote(entry), words, at + REMOTE_ADDRESS);
  writeAddress(addresses, nat.vip(entry), words, at + VIP_ADDRESS);
  writeAddress(addresses, nat.dip(entry), words, at + DIP_ADDRESS);
  const mux = history.mux(entry);
  const isCarried = tables.carriers.has(nat.dipSlot(entry));
  if (isCarried) words[at + STATE]! |= IS_CARRIED;
  writeAddress(
    addresses,
    isCarried ? nat.remoteInside(entry) : tables.isMux(mux) ? mux : NO_ADDRESS,
    words,
    at + MUX_ADDRESS,
  );
}

function writeAddress(addresses: Addresses, number: number, words: Int32Array, at: number): void {
  const isIpv4 = !isIpv6Number(number);
  const from = addresses.wordsAt(number);
  const isNone = isIpv4 || number === NO_ADDRESS;
  for (let word = 0; word < 4; word++) words[at + word] = isNone ? 0 : addresses.words[from + word]!;
  if (!isIpv4) return;
  words[at + 2] = MAPPED_WORD;
  words[at + 3] = number;
}

/** Time in ms since 1970 at which the flow ended; 0: it is open. */
export const endedAtMs = (words: Int32Array, at: number): number =>
  words[at + ENDED] === NEVER ? 0 : firstAtMs(words, at) + msFrom(words[at + ENDED]!);

/** Time in ms since 1970 of the flow's last packet, or of its end. */
export const lastEventAtMs = (words: Int32Array, at: number): number =>
  firstAtMs(words, at) +
  Math.max(msFrom(words[at + ENDED]!), msFrom(words[at + LAST + REMOTE]!), msFrom(words[at + LAST + BACKEND]!));

/** Field with the address that the backend sees as its remote. */
const remoteInside = (words: Int32Array, at: number): number =>
  (words[at + STATE]! & IS_CARRIED) === 0 ? REMOTE_ADDRESS : MUX_ADDRESS;

const firstAtMs = (words: Int32Array, at: number): number => words[at + FIRST]! * HIGH + (words[at + FIRST + 1]! >>> 0);

export function readRecord(words: Int32Array, at: number): HostFlow {
  const word = (field: number): number => words[at + field]!; // `at` is a written record
  const firstMs = firstAtMs(words, at);
  const time = (field: number): number | null => (word(field) === NEVER ? null : firstMs + msFrom(word(field)));
  const state = word(STATE);
  const [protocol, end, tcpFlags] = [state & 0xff, ((state >>> 16) & 0xff) - 1, state >>> 24];
  const isOutbound = ((state >>> 8) & 1) !== INBOUND;
  const address = (field: number) => formatWords(word(field), word(field + 1), word(field + 2), word(field + 3));
  const tuple = (own: number, other: number, shift: number): FiveTuple => {
    const [remote, port] = [address(other), (word(REMOTE_PORTS) >>> shift) & 0xffff];
    const [ownAddress, ownPort] = [address(own), (word(OWN_PORTS) >>> shift) & 0xffff];
    return isOutbound
      ? { protocol, source: ownAddress, sourcePort: ownPort, destination: remote, destinationPort: port }
      : { protocol, source: remote, sourcePort: port, destination: ownAddress, destinationPort: ownPort };
  };
  const side = (which: number, fin: number): FlowSide => ({
    firstByteAtMs: time(FIRST_BYTE + which),
    lastPacketAtMs: time(LAST + which),
    packets: word(PACKETS + which) >>> 0,
    bytes: word(BYTES + which * 2) * HIGH + (word(BYTES + which * 2 + 1) >>> 0),
    repeated: word(REPEATED + which),
    repeatedBytes: (word(REPEATED_BYTES) >>> (which << 4)) & 0xffff,
    unanswered: word(UNANSWERED + which),
    hasClosed: (tcpFlags & fin) !== 0,
  });
  const [remote, backend] = [side(REMOTE, FIN_OUTSIDE), side(BACKEND, FIN_INSIDE)];
  const lastMs = Math.max(remote.lastPacketAtMs ?? firstMs, backend.lastPacketAtMs ?? firstMs);
  const [closedAtMs, ended] = [time(CLOSED), time(ENDED)];
  return {
    tuple: tuple(VIP_ADDRESS, REMOTE_ADDRESS, 16),
    inside: tuple(DIP_ADDRESS, remoteInside(words, at), 0),
    isOutbound,
    vipId: word(VIP_ID) as VipId,
    dipId: word(DIP_ID) as DipId,
    mux: word(MUX_ADDRESS + 3) === 0 || (state & IS_CARRIED) !== 0 ? null : address(MUX_ADDRESS),
    end: end < 0 ? null : FLOW_ENDS[end]!,
    firstPacketAtMs: firstMs,
    openedAtMs: time(OPENED),
    closedAtMs,
    endedAtMs: ended,
    idleMs: closedAtMs === null ? Math.max(0, (ended ?? lastMs) - lastMs) : word(PAUSE_BEFORE_CLOSE),
    longestPauseMs: word(LONGEST_PAUSE),
    longestPauseEndAtMs: firstMs + msFrom(word(PAUSE_END)),
    state: end === END_DROPPED ? DROP_REASONS[word(QUEUE)]! : stateName(word(QUEUE), protocol),
    lifetimeMs: word(LIFETIME) >>> 0,
    remote,
    backend,
    dropped: word(DROPPED),
    packetsIn: remote.packets,
    packetsOut: backend.packets,
  };
}

// ---- flows whose packets are dropped, see `dropped-flows.ts` ----

/** Writes the record of a flow without a NAT entry, whose first packet was dropped. */
export function writeDropped(
  words: Int32Array,
  at: number,
  header: PacketHeader,
  reason: number,
  isFromBackend: boolean,
  dipId: number,
  wallMs: number,
): void {
  const side = isFromBackend ? BACKEND : REMOTE;
  words.fill(0, at, at + RECORD_WORDS);
  words[at + FIRST] = Math.floor(wallMs / HIGH);
  words[at + FIRST + 1] = wallMs;
  words.fill(NEVER, at + OPENED, at + CLOSED + 1);
  words.fill(NEVER, at + FIRST_BYTE, at + LAST + 2);
  words[at + LAST + side] = 0;
  words[at + PACKETS + side] = 1;
  words[at + BYTES + side * 2 + 1] = header.totalBytes;
  words[at + UNANSWERED + side] = 1;
  words[at + DROPPED] = 1;
  words[at + STATE] = droppedState(header, isFromBackend);
  words[at + QUEUE] = reason;
  words[at + DIP_ID] = dipId;
  const { source0, source1, source2, source3, destination0, destination1, destination2, destination3 } = header;
  const [source, destination] = isFromBackend ? [VIP_ADDRESS, REMOTE_ADDRESS] : [REMOTE_ADDRESS, VIP_ADDRESS];
  [words[at + source], words[at + source + 1]] = [source0, source1];
  [words[at + source + 2], words[at + source + 3]] = [source2, source3];
  [words[at + destination], words[at + destination + 1]] = [destination0, destination1];
  [words[at + destination + 2], words[at + destination + 3]] = [destination2, destination3];
  words.copyWithin(at + DIP_ADDRESS, at + VIP_ADDRESS, at + VIP_ADDRESS + 4);
  words[at + REMOTE_PORTS] = twice(isFromBackend ? header.destinationPort : header.sourcePort);
  words[at + OWN_PORTS] = twice(isFromBackend ? header.sourcePort : header.destinationPort);
}

const twice = (port: number): number => (port << 16) | port;
const droppedState = ({ protocol }: PacketHeader, isFromBackend: boolean): number =>
  protocol | ((isFromBackend ? OUTBOUND : INBOUND) << 8) | ((END_DROPPED + 1) << 16);

/** True if the record is of this packet's flow, and of the same reason. */
export function isSameDropped(
  words: Int32Array,
  at: number,
  header: PacketHeader,
  reason: number,
  isFromBackend: boolean,
): boolean {
  const [source, destination] = isFromBackend ? [VIP_ADDRESS, REMOTE_ADDRESS] : [REMOTE_ADDRESS, VIP_ADDRESS];
  const [ownPort, port] = isFromBackend
    ? [header.sourcePort, header.destinationPort]
    : [header.destinationPort, header.sourcePort];
  return (
    words[at + STATE] === droppedState(header, isFromBackend) &&
    words[at + QUEUE] === reason &&
    words[at + source + 3] === header.source3 &&
    words[at + source + 2] === header.source2 &&
    words[at + source + 1] === header.source1 &&
    words[at + source] === header.source0 &&
    words[at + destination + 3] === header.destination3 &&
    words[at + destination + 2] === header.destination2 &&
    words[at + destination + 1] === header.destination1 &&
    words[at + destination] === header.destination0 &&
    words[at + REMOTE_PORTS] === twice(port) &&
    words[at + OWN_PORTS] === twice(ownPort)
  );
}

/** Adds a repeated packet to its record. */
export function addToDropped(
  words: Int32Array,
  at: number,
  { protocol, totalBytes }: PacketHeader,
  isFromBackend: boolean,
  wallMs: number,
): void {
  const side = isFromBackend ? BACKEND : REMOTE;
  const sinceMs = Math.max(0, Math.round(wallMs - firstAtMs(words, at)));
  words[at + ENDED] = sinceMs;
  words[at + LAST + side] = sinceMs;
  words[at + PACKETS + side]!++;
  words[at + BYTES + side * 2 + 1]! += totalBytes;
  words[at + UNANSWERED + side]!++;
  words[at + DROPPED]!++;
  if (protocol === PROTOCOL_TCP) words[at + REPEATED + side]!++;
}

// ---- for searches, which compare words only ----

/** Two ends of a flow, each an address in four words and a port. */
export interface EndWords {
  readonly addresses: readonly [Int32Array, Int32Array];
  readonly ports: readonly [number, number];
}

const hasAddress = (words: Int32Array, at: number, address: Int32Array): boolean =>
  words[at + 3] === address[3] &&
  words[at + 2] === address[2] &&
  words[at + 1] === address[1] &&
  words[at] === address[0];

/** True if the flow has these ends, in either order, as the outside or as the backend sees them. */
export function isBetween(words: Int32Array, at: number, { addresses, ports }: EndWords): boolean {
  const remotePorts = words[at + REMOTE_PORTS]!;
  const ownPorts = words[at + OWN_PORTS]!;
  for (let first = 0; first < 2; first++) {
    const [remote, own] = [addresses[first]!, addresses[1 - first]!];
    const [remotePort, ownPort] = [ports[first]!, ports[1 - first]!];
    const isOutside = remotePorts >>> 16 === remotePort && ownPorts >>> 16 === ownPort;
    if (isOutside && hasAddress(words, at + REMOTE_ADDRESS, remote) && hasAddress(words, at + VIP_ADDRESS, own))
      return true;
    const isInside = (remotePorts & 0xffff) === remotePort && (ownPorts & 0xffff) === ownPort;
    if (isInside && hasAddress(words, at + remoteInside(words, at), remote) && hasAddress(words, at + DIP_ADDRESS, own))
      return true;
  }
  return false;
}

export const isOfRemote = (words: Int32Array, at: number, address: Int32Array): boolean =>
  hasAddress(words, at + REMOTE_ADDRESS, address);

export const protocolOf = (words: Int32Array, at: number): number => words[at + STATE]! & 0xff;
export const isOfVip = (words: Int32Array, at: number, address: Int32Array): boolean =>
  hasAddress(words, at + VIP_ADDRESS, address);
export const dipIdOf = (words: Int32Array, at: number): number => words[at + DIP_ID]!;

/**
 * True if the flow began, closed or ended in the period, or if a side sent its last packet then. Times are since 1970.
 */
export function hasEventIn(words: Int32Array, at: number, fromMs: number, untilMs: number): boolean {
  const firstMs = firstAtMs(words, at);
  const isIn = (sinceMs: number): boolean => firstMs + sinceMs >= fromMs && firstMs + sinceMs <= untilMs;
  if (isIn(0)) return true;
  return EVENTS.some((field) => words[at + field] !== NEVER && isIn(msFrom(words[at + field]!)));
}
const EVENTS = [ENDED, CLOSED, LAST, LAST + 1] as const;

/** True if the flow was reset or ended by a timer or an operator, or if retransmissions get no answer. */
export function hasFailed(words: Int32Array, at: number): boolean {
  const end = ((words[at + STATE]! >>> 16) & 0xff) - 1;
  if (end >= 0) return isFailure(end, protocolOf(words, at));
  return (
    (words[at + REPEATED]! > 0 && words[at + UNANSWERED]! > 1) ||
    (words[at + REPEATED + 1]! > 0 && words[at + UNANSWERED + 1]! > 1)
  );
}
