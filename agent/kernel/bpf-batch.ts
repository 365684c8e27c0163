/** Reads a whole hash map of the kernel, many entries per system call. */
import koffi from "koffi";
import type { EntryBytes } from "../../lib/linux/bpf/bpf.js";
import { libbpf } from "../../lib/linux/bpf/libbpf.js";
import { SystemError } from "../../lib/linux/system.js";

const lookUpBatch = libbpf("int bpf_map_lookup_batch(int, void*, void*, void*, void*, void*, void*)") as (
  map: number,
  from: Uint32Array | null,
  next: Uint32Array,
  keys: Uint8Array,
  values: Uint8Array,
  count: Uint32Array,
  options: null,
) => number;

/** Larger than any bucket of a map, because a call returns whole buckets. */
const BATCH = 4_096;
const ENOENT = koffi.os.errno["ENOENT"];

/**
 * Calls `entry` with views that are valid during the call. Entries that change meanwhile may come twice or not at all.
 */
export function readMap(
  map: number,
  { keyBytes, valueBytes }: EntryBytes,
  entry: (key: DataView, value: DataView) => void,
): void {
  const keys = new Uint8Array(BATCH * keyBytes);
  const values = new Uint8Array(BATCH * valueBytes);
  const position = new Uint32Array(2);
  for (let isFirst = true, isLast = false; !isLast; isFirst = false) {
    const count = Uint32Array.of(BATCH);
    const result = lookUpBatch(map, isFirst ? null : position, position, keys, values, count, null);
    isLast = result < 0;
    if (isLast && koffi.errno() !== ENOENT) throw new SystemError("bpf_map_lookup_batch");
    for (let at = 0; at < count[0]!; at++)
      entry(
        new DataView(keys.buffer, at * keyBytes, keyBytes),
        new DataView(values.buffer, at * valueBytes, valueBytes),
      );
  }
}
