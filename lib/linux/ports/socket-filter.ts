/** Classic BPF programs that select the packets of a socket (SO_ATTACH_FILTER). */
import { isIpv4Words } from "../../packet/address-words.js";
import type { AddressWords } from "../../packet/ipv6.js";
import { checked, mapMemory, setsockopt } from "../system.js";

const SOL_SOCKET = 1;
const SO_ATTACH_FILTER = 26;
const LOAD_WORD = 0x20;
const LOAD_HALF = 0x28;
const LOAD_BYTE = 0x30;
const JUMP_IF_EQUAL = 0x15;
const RETURN = 0x06;

/** One byte of a packet that must have this value. A negative offset counts as the kernel defines it (SKF_NET_OFF). */
export interface ByteTest {
  readonly at: number;
  readonly value: number;
}

/** Makes the kernel drop all packets of the socket that fail one of the tests. */
export function acceptOnly(fd: number, tests: readonly ByteTest[]): void {
  const program = [
    ...tests.flatMap(({ at, value }, index) => [
      instruction(LOAD_BYTE, 0, 0, at),
      instruction(JUMP_IF_EQUAL, 0, (tests.length - index) * 2 - 1, value), // else to the last instruction
    ]),
    instruction(RETURN, 0, 0, 0xffff), // accept the whole packet
    instruction(RETURN, 0, 0, 0), // drop the packet
  ];
  attach(fd, program);
}

/**
 * Makes the kernel drop all packets of a packet socket but IP packets. `backend`: only those from or to this address;
 * null: all. Offsets count from the Ethernet header.
 */
export function acceptBackend(fd: number, backend: AddressWords | null): void {
  const accept = instruction(RETURN, 0, 0, 0x4_0000); // longer than any packet
  const drop = instruction(RETURN, 0, 0, 0);
  const type = instruction(LOAD_HALF, 0, 0, 12);
  if (backend === null) {
    const isIp = [instruction(JUMP_IF_EQUAL, 1, 0, 0x0800), instruction(JUMP_IF_EQUAL, 0, 1, 0x86dd)];
    attach(fd, [type, ...isIp, accept, drop]);
    return;
  }
  const isIpv4 = isIpv4Words(backend[0], backend[1], backend[2]);
  const words = isIpv4 ? [backend[3]] : [...backend];
  // If a test fails, the next address is tested, or the packet is dropped.
  const tests = (at: number): readonly Uint8Array[] =>
    words.flatMap((word, index) => [
      instruction(LOAD_WORD, 0, 0, at + index * 4),
      instruction(JUMP_IF_EQUAL, 0, (words.length - index) * 2 - 1, word),
    ]);
  const isType = instruction(JUMP_IF_EQUAL, 0, words.length * 4 + 2, isIpv4 ? 0x0800 : 0x86dd); // else to `drop`
  const source = tests(isIpv4 ? 26 : 22);
  const destination = tests(isIpv4 ? 30 : 38);
  attach(fd, [type, isType, ...source, accept, ...destination, accept, drop]);
}

function attach(fd: number, program: readonly Uint8Array[]): void {
  const memory = mapMemory(program.length * 8);
  const bytes = new Uint8Array(memory.bytes);
  program.forEach((each, index) => bytes.set(each, index * 8));
  const filter = new DataView(new ArrayBuffer(16)); // struct sock_fprog
  filter.setUint16(0, program.length, true);
  filter.setBigUint64(8, memory.pointer, true);
  try {
    checked("SO_ATTACH_FILTER", setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, filter, filter.byteLength));
  } finally {
    memory.free(); // the kernel has copied it
  }
}

/** Returns a struct sock_filter. */
function instruction(code: number, ifTrue: number, ifFalse: number, operand: number): Uint8Array {
  const view = new DataView(new ArrayBuffer(8));
  view.setUint16(0, code, true);
  view.setUint8(2, ifTrue);
  view.setUint8(3, ifFalse);
  view.setInt32(4, operand, true);
  return new Uint8Array(view.buffer);
}
