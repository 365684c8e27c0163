/** Ranges that one DIP owns at one VIP for one protocol (`snat-ports.ts`). */
import type { DipId, IpAddress, VipId } from "../../../lib/core/brands.js";
import type { PortProtocol } from "../../../lib/dataplane/mux-items.js";
import type { NewFlowRate } from "./new-flow-rate.js";

export interface PortSet {
  readonly dipId: DipId;
  readonly vipId: VipId;
  readonly vip: number;
  /** The VIP as text. */
  readonly address: IpAddress;
  readonly protocol: PortProtocol;
  /** Records of the ranges that new flows may use. */
  readonly usable: number[];
  /** Records of the ranges that were chosen to be given back when the Managers recalled a number of ranges. */
  readonly chosen: number[];
  /** Number of ranges, stopped ones included. */
  ranges: number;
  /** Number of times that a range has become usable. */
  gains: number;
  readonly rate: NewFlowRate;
}
