/**
 * Converts items of a projection to messages (proto/ananta/v1/projection.proto) and back: a replica encodes, a MUX or
 * Host Agent decodes. Decoding checks every field; an invalid one ends the stream.
 */
import type { LogIndex } from "../core/brands.js";
import type { ProjectionStep } from "../dataplane/projection-receiver.js";
import type { ananta } from "../../proto/gen/wire.js";

export type WireUpdate = ananta.v1.ProjectionUpdate.$Properties;

export interface ItemCodec<Item> {
  /** Key of the item in its projection. */
  readonly key: (item: Item) => string;
  /** Returns the update with these items added. */
  readonly encode: (update: WireUpdate, items: readonly Item[]) => WireUpdate;
  /** Throws INVALID_ARGUMENT when an item violates the schema. */
  readonly decode: (update: ananta.v1.ProjectionUpdate) => ProjectionStep<Item>;
}

export const decodeStep = <Item>(
  update: ananta.v1.ProjectionUpdate,
  upserts: readonly Item[],
): ProjectionStep<Item> => ({
  clusterEpoch: update.clusterEpoch,
  index: update.index as LogIndex,
  snapshot: update.snapshot,
  last: update.last,
  upserts,
  removedKeys: update.removedKeys,
  digest: update.digest,
});
