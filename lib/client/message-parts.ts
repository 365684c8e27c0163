/**
 * Parts of messages that the Managers always send, although protobuf lets every message field be absent. An absent part
 * reads as an empty one.
 */
import type { DecodedObject } from "./object-client.js";
import { ananta } from "../../proto/gen/wire.js";

const { v1 } = ananta;

export const metadataOf = ({ metadata }: DecodedObject): ananta.v1.Metadata => metadata ?? new v1.Metadata();
export const statusOf = ({ status }: DecodedObject): ananta.v1.ObjectStatus => status ?? new v1.ObjectStatus();
export const vipSpecOf = ({ vip }: DecodedObject): ananta.v1.VipSpec => vip ?? new v1.VipSpec();
export const poolSpecOf = ({ backendPool }: DecodedObject): ananta.v1.BackendPoolSpec =>
  backendPool ?? new v1.BackendPoolSpec();
export const blockOf = ({ block }: { readonly block?: ananta.v1.RangeBlock | null }): ananta.v1.RangeBlock =>
  block ?? new v1.RangeBlock();
