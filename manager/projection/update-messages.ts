/** Changes and whole views of a projection as update messages. */
import type { LogIndex } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import type { ItemChange } from "../../lib/dataplane/projection-receiver.js";
import type { ItemCodec, WireUpdate } from "../../lib/projection/item-codec.js";
import { itemBytes } from "../state/views/item-bytes.js";

/** Changes of several log entries together. Of changes with the same key the last one counts. */
export interface FoldedChanges<Item> {
  readonly items: readonly Item[];
  readonly removedKeys: readonly string[];
  /** Upper bound of the length of the message. */
  readonly bytes: number;
}

export function foldChanges<Item extends MuxItem | HostItem>(
  codec: ItemCodec<Item>,
  changes: readonly ItemChange<Item>[],
): FoldedChanges<Item> {
  const grants = onlyGrants(changes);
  if (grants !== null) return grants;
  const folded = new Map<string, Item | null>();
  for (const change of changes) {
    if (change.op === "upsert") folded.set(codec.key(change.item), change.item);
    else folded.set(change.key, null);
  }
  const items: Item[] = [];
  const removedKeys: string[] = [];
  let bytes = UPDATE_BYTES;
  for (const [key, item] of folded) {
    bytes += item === null ? KEY_BYTES + key.length * 3 : itemBytes(item);
    if (item === null) removedKeys.push(key);
    else items.push(item);
  }
  return { items, removedKeys, bytes };
}

/**
 * Returns the items if all changes are grants of port ranges, the most frequent case, and null otherwise. A range is
 * granted again only after its removal, so each one is there once, and no keys are needed.
 */
function onlyGrants<Item extends MuxItem | HostItem>(changes: readonly ItemChange<Item>[]): FoldedChanges<Item> | null {
  const items: Item[] = [];
  let bytes = UPDATE_BYTES;
  for (const change of changes) {
    if (change.op === "remove" || (change.item.kind !== "snat" && change.item.kind !== "range")) return null;
    items.push(change.item);
    bytes += itemBytes(change.item);
  }
  return { items, removedKeys: [], bytes };
}

/** Upper bound of an update without items: position and digest. */
const UPDATE_BYTES = 100;
/** Tag and length of a removed key. */
const KEY_BYTES = 4;

/** One delta message. */
export function deltaUpdate<Item>(
  codec: ItemCodec<Item>,
  { items, removedKeys }: FoldedChanges<Item>,
  at: { readonly clusterEpoch: number; readonly index: LogIndex; readonly digest: string },
): WireUpdate {
  const { clusterEpoch, index, digest } = at;
  return codec.encode(
    { clusterEpoch, index, snapshot: false, last: true, removedKeys: [...removedKeys], digest },
    items,
  );
}

/** One part of a whole view. The last one has the digest of the whole. */
export function viewUpdate<Item>(
  codec: ItemCodec<Item>,
  items: readonly Item[],
  at: { readonly clusterEpoch: number; readonly index: LogIndex; readonly digest: string },
): WireUpdate {
  const { clusterEpoch, index, digest } = at;
  return codec.encode({ clusterEpoch, index, snapshot: true, last: digest !== "", digest }, items);
}
