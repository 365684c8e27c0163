/** Sort order of traffic rows. Hosts use it to select their busiest clients, and Managers to sort their answers. */
import { type Counts, resetsOf } from "../dataplane/traffic-counts.js";
import { ananta } from "../../proto/gen/wire.js";

const { TrafficOrder } = ananta.v1;

/** Maximum time in ms over which hosts measure rates. */
export const TRAFFIC_WINDOW_MS_MAX = 10_000;

export interface Ranked {
  readonly open: number;
  /** Rates, or the increase within a window. */
  readonly recent: Readonly<Counts>;
  readonly total?: Readonly<Counts>;
}

function sizeOf(counts: Readonly<Counts> | undefined, order: ananta.v1.TrafficOrder): number {
  if (counts === undefined) return 0;
  if (order === TrafficOrder.TRAFFIC_ORDER_PACKETS) return counts.packetsIn + counts.packetsOut;
  if (order === TrafficOrder.TRAFFIC_ORDER_CONNECTIONS) return counts.connections;
  return order === TrafficOrder.TRAFFIC_ORDER_RESETS ? resetsOf(counts) : counts.bytesIn + counts.bytesOut;
}

/** Returns a comparison that puts the largest rows first. */
export const busiestFirst =
  (order: ananta.v1.TrafficOrder) =>
  (a: Ranked, b: Ranked): number =>
    (order === TrafficOrder.TRAFFIC_ORDER_OPEN ? b.open - a.open : 0) ||
    sizeOf(b.recent, order) - sizeOf(a.recent, order) ||
    sizeOf(b.total, order) - sizeOf(a.total, order) ||
    b.open - a.open;
