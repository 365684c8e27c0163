/**
 * Upper bound of the encoded length of an item, used to limit messages. Pools and tables have thousands of members, and
 * a security group has up to 256 rules with ports, so the number of items alone says little about the length.
 */
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";

/** Maximum protobuf bytes of a number with its tag: 32 bits need five bytes, a log index at most eight. */
const NUMBER_BYTES = 9;
/** Maximum protobuf bytes of the tag and length that precede a string, a list item or a message. */
const FRAME_BYTES = 5;
/** Maximum bytes of a pool member: its tag and length, and up to nine small numbers of at most four bytes. */
const POOL_MEMBER_BYTES = 33;
const TABLE_MEMBER_BYTES = 19;
/** Maximum bytes of a SNAT range: an address as text, at most 39 characters, and numbers. */
const RANGE_BYTES = 80;

export function itemBytes(item: MuxItem | HostItem): number {
  switch (item.kind) {
    case "snat":
    case "range":
      return RANGE_BYTES;
    case "pool":
      return 13 * NUMBER_BYTES + 3 * FRAME_BYTES + item.members.length * POOL_MEMBER_BYTES;
    case "table":
      return 4 * NUMBER_BYTES + FRAME_BYTES + item.members.length * TABLE_MEMBER_BYTES;
    default:
      return valueBytes(item);
  }
}

function valueBytes(value: unknown): number {
  // UTF-8 needs at most three bytes per UTF-16 unit.
  if (typeof value === "string") return FRAME_BYTES + value.length * 3;
  if (value instanceof Uint8Array) return FRAME_BYTES + value.length;
  if (typeof value !== "object" || value === null) return NUMBER_BYTES;
  let sum = 2 * FRAME_BYTES;
  for (const part of Object.values(value)) sum += valueBytes(part);
  return sum;
}
