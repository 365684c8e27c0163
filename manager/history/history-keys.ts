/**
 * [pure] Keys and records of the ownership history, in order of key:
 *
 *   bucket/<number>                                        number of records in the bucket
 *   ended/<bucket>/<vip>/<protocol>/<size>/<first>/<until index>   an interval of ownership that has ended
 *   gap/<until index>                                      entries that this replica did not see one by one
 *   mark/<index>                                           wall clock of an entry, about one a second
 *   stock/<wall ms>                                        usage of the ports of all VIPs
 *   through                                                the newest entry that is included
 *
 * An interval of neighbouring ranges is split into aligned blocks of powers of two, so that a search for one port tries
 * fourteen prefixes per bucket. Buckets are limited by time and size, and old records are removed by deleting whole
 * buckets.
 */
import type { IpAddress, LogIndex } from "../../lib/core/brands.js";
import { utf8 } from "../../lib/core/utf8.js";
import type { SnatProtocol } from "../state/snat/port-ranges.js";

/** Number of block sizes: 1, 2, 4 ... 8,192 ranges. */
export const SIZES = 14;

const pad = (value: number): string => String(value).padStart(16, "0");

export const bucketKey = (bucket: number): string => `bucket/${pad(bucket)}`;
export const gapKey = (untilIndex: number): string => `gap/${pad(untilIndex)}`;
export const markKey = (index: number): string => `mark/${pad(index)}`;
export const stockKey = (wallMs: number): string => `stock/${pad(wallMs)}`;
export const THROUGH_KEY = "through";

export const bytes = (text: string): Uint8Array => utf8(text);
export const text = (value: Uint8Array): string => new TextDecoder().decode(value);

/** Number at the end of a key. */
export const numberIn = (key: string): number => Number(key.slice(key.lastIndexOf("/") + 1));

export const endedPrefix = (bucket: number): string => `ended/${pad(bucket)}/`;

export interface AlignedBlock {
  /** Exponent of the power of two: 0..13. */
  readonly size: number;
  readonly first: number;
}

export function endedKey(bucket: number, space: Space, { size, first }: AlignedBlock, untilIndex: number): string {
  return `${blockPrefix(bucket, space, { size, first })}${pad(untilIndex)}`;
}

export interface Space {
  readonly vip: IpAddress;
  readonly protocol: SnatProtocol;
}

export function blockPrefix(bucket: number, { vip, protocol }: Space, { size, first }: AlignedBlock): string {
  return `${endedPrefix(bucket)}${vip}/${protocol}/${String(size).padStart(2, "0")}/${pad(first)}/`;
}

/** For each size, the aligned block that contains the range. */
export function blocksAround(range: number): readonly AlignedBlock[] {
  return Array.from({ length: SIZES }, (_, size) => ({ size, first: (range >> size) << size }));
}

/** Splits [first, first + count) into aligned blocks, in order. */
export function alignedBlocks(first: number, count: number): readonly AlignedBlock[] {
  const blocks: AlignedBlock[] = [];
  for (let at = first; at < first + count;) {
    let size = 0;
    while (size + 1 < SIZES && at % (2 << size) === 0 && at + (2 << size) <= first + count) size++;
    blocks.push({ size, first: at });
    at += 1 << size;
  }
  return blocks;
}

/** Value of an "ended" record. */
export interface EndedRecord {
  readonly tenant: string;
  readonly dip: IpAddress;
  /** Name and identity of the backend when the interval ended. Absent: it had none. */
  readonly name?: string;
  readonly identity?: string;
  readonly fromIndex: LogIndex;
  /** Wall clock in ms of the grant, up to a second early; null: before the start of the history. */
  readonly fromMs: number | null;
  readonly untilMs: number;
}

/** Entries (fromIndex, untilIndex] were not seen one by one. Intervals that began and ended among them are missing. */
export interface HistoryGap {
  readonly fromIndex: LogIndex;
  readonly untilIndex: LogIndex;
  /** Wall clock in ms; null: unknown. */
  readonly fromMs: number | null;
  readonly untilMs: number;
}

/** First key after all keys with the prefix. */
export const endOf = (prefix: string): string => `${prefix}\uffff`;

/** Range of the keys with the prefix. */
export const keysWith = (prefix: string) => ({ gte: bytes(prefix), lt: bytes(endOf(prefix)) });
