/** Converts items of a host's projection to messages and back, by the rows of `host-items.ts`. */
import { groupKey } from "../core/destinations.js";
import { HOST_ROWS, hostItemKey, type HostItem } from "../dataplane/host-items.js";
import * as field from "../dataplane/item-fields.js";
import type { ananta } from "../../proto/gen/wire.js";
import { decodeStep, type ItemCodec } from "./item-codec.js";

export const HOST_ITEMS: ItemCodec<HostItem> = {
  key: hostItemKey,
  encode: (update, items) => ({ ...update, hostItems: items.map(encodeHostItem) }),
  decode: (update) => decodeStep(update, update.hostItems.map(decodeHostItem)),
};

/** Name of a field in the oneof `item` of the message `HostItem`. */
type Member = NonNullable<ananta.v1.HostItem["item"]>;

/** Item kind of each oneof field whose name differs from that kind. */
const KIND_OF: Partial<Record<Member, HostItem["kind"]>> = {
  carrierDip: "dip",
  portDip: "dip",
  restrictedOutbound: "outbound",
  commandGate: "gate",
  mirrorSource: "mirror-source",
};

/** Returns the item's oneof field. Data that an older agent must not ignore goes in a field which it refuses. */
function memberOf(item: HostItem): Member {
  if (item.kind === "dip" && item.memberId !== undefined) return "carrierDip";
  if (item.kind === "dip" && item.backendId !== undefined) return "portDip";
  if (item.kind === "outbound" && groupKey(item) !== "") return "restrictedOutbound";
  if (item.kind === "gate" && item.commands !== undefined) return "commandGate";
  return item.kind === "mirror-source" ? "mirrorSource" : item.kind;
}

export function encodeHostItem(item: HostItem): ananta.v1.HostItem.$Properties {
  if (item.kind === "range") return { range: item };
  // The site item of MUXes fits this type too, but hosts must not get its `muxKey`.
  if (item.kind === "site") return { site: { hashKey: item.hashKey } };
  return { [memberOf(item)]: HOST_ROWS.write(item) };
}

function decodeHostItem(wire: ananta.v1.HostItem): HostItem {
  const { range } = wire;
  const { source } = HOST_ROWS;
  // Port ranges are the most frequent items, so they bypass the slower table-driven decoder.
  if (range)
    return {
      kind: "range",
      vipId: field.vipId.read(range.vipId, source),
      vip: field.address.read(range.vip, source),
      protocol: field.protocol.read(range.protocol, source),
      range: range.range,
      dipId: field.dipId.read(range.dipId, source),
    };
  const member = wire.item;
  return HOST_ROWS.read(member && (KIND_OF[member] ?? member), member && wire[member]);
}
