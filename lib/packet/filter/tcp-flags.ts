/** [pure] Tests of TCP flags in packet filters, as in "tcp[tcpflags] & tcp-rst != 0". */
import { PROTOCOL_TCP } from "../ipv4.js";
import { TCP_ACK, TCP_FIN, TCP_PSH, TCP_RST, TCP_SYN } from "../tcp.js";
import type { PacketTest } from "./primitives.js";

const FLAGS: Readonly<Record<string, number>> = {
  "tcp-fin": TCP_FIN,
  "tcp-syn": TCP_SYN,
  "tcp-rst": TCP_RST,
  "tcp-push": TCP_PSH,
  "tcp-ack": TCP_ACK,
  "tcp-urg": 0x20,
  "tcp-ece": 0x40,
  "tcp-cwr": 0x80,
};

/** Returns the bits of a flag's name or of a number up to 255; null: the text is neither. */
export function flagBits(text: string): number | null {
  if (Object.hasOwn(FLAGS, text)) return FLAGS[text]!; // it is an own property
  const number = /^(0x[0-9a-f]{1,2}|\d{1,3})$/i.test(text) ? Number(text) : 256;
  return number > 255 ? null : number;
}

/** Returns a test that compares a packet's TCP flags, masked, with `value`; null: unsupported operator. */
export function flagTest(mask: number, operator: string, value: number): PacketTest | null {
  const isTcp: PacketTest = ({ protocol }) => protocol === PROTOCOL_TCP;
  if (operator === "=" || operator === "==") return (packet) => isTcp(packet) && (packet.tcpFlags & mask) === value;
  if (operator === "!=") return (packet) => isTcp(packet) && (packet.tcpFlags & mask) !== value;
  return null;
}
