/** Memory for large tables that goes back to the system page by page. */
import type { TableMemory } from "../dataplane/record-allocator.js";
import { madvise, PAGE_BYTES, type Pointer, reserveMemory } from "./system.js";

const MADV_DONTNEED = 4;
const MADV_NOHUGEPAGE = 15;

const addresses = new WeakMap<ArrayBufferLike, Pointer>();

/** Table memory from anonymous mappings. Their address space stays reserved until the process ends. */
export const PAGED_MEMORY: TableMemory = {
  reserve(length) {
    const { bytes, pointer } = reserveMemory(length);
    madvise(pointer, length, MADV_NOHUGEPAGE); // else the first record of each column may take 2 MB
    addresses.set(bytes, pointer);
    return bytes;
  },
  discard({ buffer, byteOffset, byteLength }) {
    const [first, end] = [byteOffset, byteOffset + byteLength];
    const firstPage = Math.min(end, Math.ceil(first / PAGE_BYTES) * PAGE_BYTES);
    const endPage = Math.max(firstPage, Math.floor(end / PAGE_BYTES) * PAGE_BYTES);
    const isGone = madvise(addresses.get(buffer)! + BigInt(firstPage), endPage - firstPage, MADV_DONTNEED) === 0;
    new Uint8Array(buffer).fill(0, first, firstPage).fill(0, isGone ? endPage : firstPage, end);
  },
};
