/**
 * The system's libbpf, which comes with iproute2. Every version from 0.5 on works: Ubuntu 22.04 has that one. Callers
 * use only functions that all these versions have, and this file hides the remaining differences.
 */
import koffi from "koffi";
import { AnantaError } from "../../core/errors.js";
import { type Pointer, savingErrno } from "../system.js";
import { NO_LIBBPF } from "./load-refusal.js";

type Library = ReturnType<typeof koffi.load>;

/** Makes versions before 1.0 report errors as later ones do: by null pointers and errno. */
const STRICT_ERRORS = 0x01 | 0x02;

function open(): { readonly file: string; readonly library: Library } | null {
  for (const file of ["libbpf.so.1", "libbpf.so.0"]) {
    try {
      const library = koffi.load(file);
      library.func("int libbpf_set_strict_mode(int)")(STRICT_ERRORS); // since 0.5
      return { file, library };
    } catch {
      // not installed, or too old
    }
  }
  return null;
}

const opened = open();

/** Name of the library's file. Null: it is not installed. */
export const libbpfFile = opened?.file ?? null;

/** Returns the function with this C prototype. Without the library, calling it throws FAILED_PRECONDITION. */
export function libbpf(prototype: string): unknown {
  if (opened !== null) return savingErrno(opened.library.func(prototype));
  return (): never => {
    throw new AnantaError("FAILED_PRECONDITION", NO_LIBBPF);
  };
}

type Next = (first: Pointer | null, second: Pointer | null) => Pointer | null;

/** Returns a function that lists the maps or the programs of an object. */
export function lister(kind: "map" | "program"): (object: Pointer) => readonly Pointer[] {
  let next: Next;
  try {
    next = libbpf(`void* bpf_object__next_${kind}(void*, void*)`) as Next;
  } catch {
    const before06 = libbpf(`void* bpf_${kind}__next(void*, void*)`) as Next;
    next = (object, previous) => before06(previous, object);
  }
  return (object) => {
    const all: Pointer[] = [];
    for (let each = next(object, null); each !== null; each = next(object, each)) all.push(each);
    return all;
  };
}

const setPrint = libbpf("void* libbpf_set_print(void*)") as (print: unknown) => Pointer | null;
/** On x86-64 and on arm64, a `va_list` is passed as a pointer. */
const Print = koffi.pointer(koffi.proto("int LibbpfPrint(int level, void* format, void* list)"));
const vsnprintf = koffi.load(null).func("int vsnprintf(void*, size_t, void*, void*)") as (
  to: Uint8Array,
  length: number,
  format: Pointer,
  list: Pointer,
) => number;
const LIBBPF_WARN = 0;
/** Size of libbpf's largest buffer for the log of the kernel's verifier, whose last lines matter. */
const MESSAGE_BYTES_MAX = 1 << 24;

/** Runs `call`, and returns the warnings of libbpf instead of letting it write them to stderr. */
export function withWarnings<T>(call: () => T): { readonly result: T; readonly warnings: string } {
  let warnings = "";
  const print = (level: number, format: Pointer, list: Pointer): number => {
    if (level !== LIBBPF_WARN) return 0;
    const text = Buffer.allocUnsafe(MESSAGE_BYTES_MAX);
    warnings += text.toString("utf8", 0, Math.min(vsnprintf(text, text.length, format, list), text.length - 1));
    return 0;
  };
  const callback = koffi.register(print, Print);
  try {
    return { result: printing(callback, call), warnings };
  } finally {
    koffi.unregister(callback);
  }
}

/** Runs `call` without the output of libbpf, which writes errors of the kernel to stderr, even expected ones. */
export const quietly = <T>(call: () => T): T => printing(null, call);

function printing<T>(print: unknown, call: () => T): T {
  const before = setPrint(print);
  try {
    return call();
  } finally {
    setPrint(before);
  }
}
