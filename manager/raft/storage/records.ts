/**
 * Records with their own checksums. The store's checks are not sufficient, because LevelDB skips what it cannot read.
 *
 *   sealed:  version u8 | CRC-32 u32 of version and content | content           facts and snapshot chunks
 *   block:   version u8 | previous chain u32 | chain u32 | commit index u64 | entry block
 *
 * (R1) A block's chain value is the CRC-32 of version, commit index and entries, starting with the previous block's
 * chain value. One number thus protects the block and links it to everything before it. A missing block, or an older
 * version of one, breaks the chain at the next block.
 */
import { crc32 } from "node:zlib";
import { AnantaError } from "../../../lib/core/errors.js";
import type { LogIndex } from "../../../lib/core/brands.js";
import type { Entry } from "../core/types.js";
import { decodeEntryBlock, encodeEntryBlock, getUint64, setUint64 } from "../entry-block.js";

const VERSION = 1;
const VERSION_BYTES = Uint8Array.of(VERSION);
const SEAL_BYTES = 5;
const BLOCK_HEADER_BYTES = 17;

const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

const damaged = (why: string): AnantaError =>
  new AnantaError("STORAGE_DAMAGED", `A stored record cannot be read: ${why}.`);

export function seal(content: Uint8Array): Uint8Array {
  const record = new Uint8Array(SEAL_BYTES + content.length);
  record[0] = VERSION;
  viewOf(record).setUint32(1, crc32(content, crc32(VERSION_BYTES)));
  record.set(content, SEAL_BYTES);
  return record;
}

/** False for an error that says nothing about the stored bytes, such as a failed read. */
export const isDamage = (error: unknown): error is AnantaError =>
  error instanceof AnantaError && error.code === "STORAGE_DAMAGED";

/** Returns the content as a view of `record`. Throws STORAGE_DAMAGED. */
export function unseal(record: Uint8Array): Uint8Array {
  if (record.length < SEAL_BYTES) throw damaged("it is too short");
  if (record[0] !== VERSION) throw damaged(`its version is ${String(record[0])}, not ${VERSION}`);
  const content = record.subarray(SEAL_BYTES);
  if (viewOf(record).getUint32(1) !== crc32(content, crc32(VERSION_BYTES)))
    throw damaged("its checksum does not match");
  return content;
}

export const sealFacts = (facts: unknown): Uint8Array => seal(new TextEncoder().encode(JSON.stringify(facts)));

/** Operation of a batch that stores facts. */
export const putFacts = (key: Uint8Array, facts: unknown) => ({ type: "put", key, value: sealFacts(facts) }) as const;

/** Verifies the checksum of a record that `sealFacts` wrote, and parses its JSON without validating the fields. */
export const unsealFacts = <Facts>(record: Uint8Array): Facts =>
  JSON.parse(new TextDecoder().decode(unseal(record))) as Facts;

export interface BlockRecord {
  readonly previousChain: number;
  readonly chain: number;
  readonly commitIndex: LogIndex;
  readonly entries: readonly Entry[];
}

export function encodeBlockRecord(
  entries: readonly Entry[],
  links: { readonly previousChain: number; readonly commitIndex: LogIndex },
): { readonly record: Uint8Array; readonly chain: number } {
  const block = encodeEntryBlock(entries);
  const record = new Uint8Array(BLOCK_HEADER_BYTES + block.length);
  const view = viewOf(record);
  record[0] = VERSION;
  view.setUint32(1, links.previousChain);
  setUint64(view, 9, links.commitIndex);
  record.set(block, BLOCK_HEADER_BYTES);
  const chain = chainOf(record, links.previousChain);
  view.setUint32(5, chain);
  return { record, chain };
}

/** Decodes a block. The payloads are views of `record`. Throws STORAGE_DAMAGED. */
export function decodeBlockRecord(record: Uint8Array): BlockRecord {
  if (record.length < BLOCK_HEADER_BYTES) throw damaged("it is too short");
  if (record[0] !== VERSION) throw damaged(`its version is ${String(record[0])}, not ${VERSION}`);
  const view = viewOf(record);
  const previousChain = view.getUint32(1);
  const chain = view.getUint32(5);
  if (chain !== chainOf(record, previousChain)) throw damaged("its checksum does not match");
  return {
    previousChain,
    chain,
    commitIndex: getUint64(view, 9) as LogIndex,
    entries: decodeEntryBlock(record.subarray(BLOCK_HEADER_BYTES)),
  };
}

/** (R1) Returns a block's chain value: its CRC-32, continued from the previous block's chain value. */
const chainOf = (record: Uint8Array, previousChain: number): number =>
  crc32(record.subarray(9), crc32(record.subarray(0, 1), previousChain));
