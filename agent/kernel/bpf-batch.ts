/** Reads a whole hash map of the kernel, many entries per system call. */
import type { BpfMap, EntryBytes } from "../../lib/linux/bpf/bpf.js";
import { libbpf } from "../../lib/linux/bpf/libbpf.js";
import { hasFailedWith, SystemError } from "../../lib/linux/system.js";

type BatchCall = (
  map: number,
  from: Uint32Array | null,
  next: Uint32Array,
  keys: Uint8Array,
  values: Uint8Array,
  count: Uint32Array,
  options: null,
) => number;

const ARGUMENTS = "(int, void*, void*, void*, void*, void*, void*)";
const lookUpBatch = libbpf(`int bpf_map_lookup_batch${ARGUMENTS}`) as BatchCall;
const takeBatch = libbpf(`int bpf_map_lookup_and_delete_batch${ARGUMENTS}`) as BatchCall;

const nextKey = libbpf("int bpf_map_get_next_key(int, void*, void*)") as (
  map: number,
  key: null,
  next: Uint8Array,
) => number;

type Visitor = (key: DataView, value: DataView) => void;

/** Entries per system call. It must exceed any hash bucket, because a call returns whole buckets. */
const BATCH = 4_096;

/**
 * Calls `entry` with views that are valid during the call. Entries that change meanwhile may come twice or not at all.
 */
export const readMap = (map: number, bytes: EntryBytes, entry: Visitor): void => walk(lookUpBatch, map, bytes, entry);

/** Removes all entries, and calls `take` with a view of each value that is valid during the call. */
export const drainMap = (map: number, bytes: EntryBytes, take: (value: DataView) => void): void =>
  walk(takeBatch, map, bytes, (_key, value) => take(value));

/** Removes all entries of a map of any kind. */
export function clearMap(map: BpfMap, { keyBytes }: EntryBytes): void {
  for (const key = new Uint8Array(keyBytes); nextKey(map.fd, null, key) === 0;) map.delete(key);
}

function walk(call: BatchCall, map: number, { keyBytes, valueBytes }: EntryBytes, entry: Visitor): void {
  const keys = new Uint8Array(BATCH * keyBytes);
  const values = new Uint8Array(BATCH * valueBytes);
  const position = new Uint32Array(2);
  for (let isFirst = true, isLast = false; !isLast; isFirst = false) {
    const count = Uint32Array.of(BATCH);
    const result = call(map, isFirst ? null : position, position, keys, values, count, null);
    isLast = result < 0;
    if (isLast && !hasFailedWith("ENOENT")) throw new SystemError("bpf_map_lookup_batch");
    for (let at = 0; at < count[0]!; at++)
      entry(
        new DataView(keys.buffer, at * keyBytes, keyBytes),
        new DataView(values.buffer, at * valueBytes, valueBytes),
      );
  }
}
