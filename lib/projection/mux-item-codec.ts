/** Converts items of the MUX projection to messages and back, by the rows of `mux-items.ts`. */
import * as field from "../dataplane/item-fields.js";
import { MUX_ROWS, type MuxItem, muxItemKey } from "../dataplane/mux-items.js";
import type { ananta } from "../../proto/gen/wire.js";
import { decodeStep, type ItemCodec } from "./item-codec.js";

export const MUX_ITEMS: ItemCodec<MuxItem> = {
  key: muxItemKey,
  encode: (update, items) => ({ ...update, muxItems: items.map(encodeMuxItem) }),
  decode: (update) => decodeStep(update, update.muxItems.map(decodeMuxItem)),
};

export const encodeMuxItem = (item: MuxItem): ananta.v1.MuxItem.$Properties =>
  item.kind === "snat" ? { snat: item } : { [item.kind]: MUX_ROWS.write(item) };

function decodeMuxItem(wire: ananta.v1.MuxItem): MuxItem {
  const { snat } = wire;
  const { source } = MUX_ROWS;
  // Port ranges are the most frequent items, so they bypass the slower table-driven decoder.
  if (snat)
    return {
      kind: "snat",
      vipId: field.vipId.read(snat.vipId, source),
      protocol: field.protocol.read(snat.protocol, source),
      range: snat.range,
      dipId: field.dipId.read(snat.dipId, source),
    };
  const kind = wire.item;
  return MUX_ROWS.read(kind, kind && wire[kind]);
}
