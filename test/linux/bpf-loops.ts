/**
 * Finds the loops that the verifier of Linux 6.1 refuses with "back-edge" (`check_cfg`). It walks a function depth
 * first, and accepts a step back to an instruction on its present path only from a jump. Later kernels accept any.
 */
import { readFileSync } from "node:fs";
import { sections, symbolsOf } from "./bpf-object.js";

const INSTRUCTION_BYTES = 8;
// Operation codes and classes of RFC 9669.
const JUMP_ALWAYS = 0x05;
const CALL = 0x85;
const EXIT = 0x95;
const JUMP_CLASSES = [5, 6];

/** Returns the names of the functions of a compiled object that have a loop which no jump closes. */
export function functionsWithRefusedLoops(path: string): readonly string[] {
  const all = sections(readFileSync(path));
  const refused = symbolsOf(all).filter(({ isFunction, section, at, size }) => {
    if (!isFunction) return false;
    const { view } = all[section]!;
    return hasRefusedLoop(new DataView(view.buffer, view.byteOffset + at, size));
  });
  return refused.map(({ name }) => name);
}

function hasRefusedLoop(code: DataView): boolean {
  const seen = new Set([0]);
  const path = [0];
  for (let at = path.at(-1); at !== undefined; at = path.at(-1)) {
    const { isJump, targets } = stepsFrom(code, at);
    if (!isJump && targets.some((target) => path.includes(target))) return true;
    const next = targets.find((target) => !seen.has(target));
    if (next === undefined) path.pop();
    else {
      seen.add(next);
      path.push(next);
    }
  }
  return false;
}

/** Returns the instructions that may follow this one, in the verifier's order. */
function stepsFrom(code: DataView, at: number): { readonly isJump: boolean; readonly targets: readonly number[] } {
  const operation = code.getUint8(at);
  const next = at + INSTRUCTION_BYTES;
  if (operation === EXIT) return { isJump: false, targets: [] };
  if (operation === CALL || !JUMP_CLASSES.includes(operation & 7)) return { isJump: false, targets: [next] };
  const target = next + code.getInt16(at + 2, true) * INSTRUCTION_BYTES;
  return { isJump: true, targets: operation === JUMP_ALWAYS ? [target] : [next, target] };
}
