/** Keeps glibc's allocator from holding memory that the process does not use. musl returns it by itself. */
import koffi from "koffi";

const M_MMAP_THRESHOLD = -3;
/** Size from which malloc uses mmap. It is glibc's initial value, which by default rises as larger blocks are freed. */
const MMAP_THRESHOLD_BYTES = 128 * 1_024;

function callIfThere(prototype: string, ...words: readonly number[]): void {
  try {
    koffi.load(null).func(prototype)(...words);
  } catch {
    // another C library
  }
}

/** Gives each large array fresh pages, which take memory only where they are written. Tables rely on that. */
export const mapLargeBlocks = (): void => callIfThere("int mallopt(int, int)", M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);

export const trimMemory = (): void => callIfThere("int malloc_trim(size_t)", 0);
