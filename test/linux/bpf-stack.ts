/**
 * Computes the stack of BPF programs as the verifier of Linux 5.14 to 6.8 does (`check_max_stack_depth`): the frame of
 * each function is rounded up to 32 bytes, and the frames of the deepest chain of calls are added. Later kernels round
 * to 16 bytes, and accept programs that these refuse.
 */
import { readFileSync } from "node:fs";
import { type ElfSymbol, type Section, sections, symbolsOf } from "./bpf-object.js";

export interface Frame {
  /** Name of the function. */
  readonly name: string;
  /** Bytes of stack that it uses, before rounding. */
  readonly bytes: number;
}

export interface ProgramStack {
  readonly program: string;
  /** The sum that the verifier compares with its limit of 512. */
  readonly bytes: number;
  /** The deepest chain of calls, beginning with the program. */
  readonly frames: readonly Frame[];
}

const INSTRUCTION_BYTES = 8;
const FRAME_POINTER = 10;
// Operation codes and classes of RFC 9669.
const MOVE_REGISTER = 0xbf;
const ADD_IMMEDIATE = 0x07;
const CALL = 0x85;
const LOAD_WIDE = 0x18;
const CLASS = { load: 1, store: 2, storeRegister: 3, jump: 5, jump32: 6 };
/** Source register of a call to a function of the object. */
const LOCAL_CALL = 1;

const sumOf = (frames: readonly Frame[]): number =>
  frames.reduce((sum, { bytes }) => sum + Math.ceil(Math.max(bytes, 1) / 32) * 32, 0);

/** Returns the stack of each program in a compiled object. */
export function programStacks(path: string): readonly ProgramStack[] {
  const all = sections(readFileSync(path));
  const symbols = symbolsOf(all);
  const functions = symbols.filter(({ isFunction }) => isFunction);
  const deepest = (caller: ElfSymbol): readonly Frame[] => {
    const { view } = all[caller.section]!;
    const code = new DataView(view.buffer, view.byteOffset + caller.at, caller.size);
    const chains = callsOf(caller, all, symbols).map(({ section, at }) =>
      deepest(functions.find((callee) => callee.section === section && callee.at === at)!),
    );
    const longest = chains.sort((a, b) => sumOf(b) - sumOf(a))[0] ?? [];
    return [{ name: caller.name, bytes: frameBytes(code) }, ...longest];
  };
  return functions
    .filter(({ section }) => all[section]!.name !== ".text")
    .map(deepest)
    .map((frames) => ({ program: frames[0]!.name, bytes: sumOf(frames), frames }));
}

/** Returns the largest distance below the frame pointer that a function accesses, or makes a pointer to. */
function frameBytes(code: DataView): number {
  /** Registers that are equal to the frame pointer. */
  const copies = new Set([FRAME_POINTER]);
  let lowest = 0;
  for (let at = 0; at < code.byteLength; at += INSTRUCTION_BYTES) {
    const [operation, registers] = [code.getUint8(at), code.getUint8(at + 1)];
    const [kind, to, from] = [operation & 7, registers & 15, registers >> 4];
    const isStore = kind === CLASS.store || kind === CLASS.storeRegister;
    const base = isStore ? to : kind === CLASS.load ? from : null;
    if (base === FRAME_POINTER) lowest = Math.min(lowest, code.getInt16(at + 2, true));
    if (isStore || kind === CLASS.jump || kind === CLASS.jump32) continue; // they change no pointer
    if (operation === ADD_IMMEDIATE && copies.has(to)) lowest = Math.min(lowest, code.getInt32(at + 4, true));
    if (operation === MOVE_REGISTER && copies.has(from)) copies.add(to);
    else copies.delete(to);
    if (operation === LOAD_WIDE) at += INSTRUCTION_BYTES;
  }
  return Math.abs(lowest);
}

/** Returns the places of the functions that a function calls. */
function callsOf(
  caller: ElfSymbol,
  all: readonly Section[],
  symbols: readonly ElfSymbol[],
): readonly Pick<ElfSymbol, "section" | "at">[] {
  const { name, view } = all[caller.section]!;
  const relocations = all.find((section) => section.name === `.rel${name}`)?.view;
  const targets = new Map<number, ElfSymbol>();
  for (let at = 0; relocations !== undefined && at < relocations.byteLength; at += 16)
    targets.set(relocations.getUint32(at, true), symbols[relocations.getUint32(at + 12, true)]!);
  const calls = [];
  for (let at = caller.at; at < caller.at + caller.size; at += INSTRUCTION_BYTES) {
    if (view.getUint8(at) !== CALL || view.getUint8(at + 1) >> 4 !== LOCAL_CALL) continue;
    const base = targets.get(at) ?? { section: caller.section, at };
    calls.push({ section: base.section, at: base.at + (view.getInt32(at + 4, true) + 1) * INSTRUCTION_BYTES });
  }
  return calls;
}
