/** Counters and gauges of a host's data plane. */
import type { CounterSnapshot, CounterTotals, GaugeSnapshot, Telemetry } from "../../lib/dataplane/contract.js";
import { dropsByReason } from "../../lib/dataplane/drop-reasons.js";
import type { HostLayout } from "../../lib/dataplane/layouts.js";
import type { HostParts } from "./host-parts.js";
import type { HostPipeline } from "./pipeline.js";

export class HostTelemetry implements Telemetry {
  readonly #parts: HostParts;
  readonly #pipeline: Pick<HostPipeline, "fragments" | "pinned">;
  readonly #capacities: GaugeSnapshot["capacities"];

  constructor(parts: HostParts, pipeline: Pick<HostPipeline, "fragments" | "pinned">, layout: HostLayout) {
    const { dips, endpoints, outbounds, ranges, muxes } = layout;
    this.#capacities = {
      "open-flows": parts.nat.inboundMax,
      "outbound-flows": parts.nat.baseFlows,
      dips,
      endpoints,
      "outbound-vips": outbounds,
      ranges,
      muxes,
    };
    this.#parts = parts;
    this.#pipeline = pipeline;
  }

  totals(): CounterTotals {
    const { counters } = this.#parts;
    return {
      received: { packets: counters.receivedPackets, bytes: counters.receivedBytes },
      sent: { packets: counters.sentPackets, bytes: counters.sentBytes },
      drops: dropsByReason(counters.drops),
    };
  }

  counters(): CounterSnapshot {
    const { counters, tables } = this.#parts;
    const ofDip = (slot: number): { readonly packets: number; readonly bytes: number } => {
      return { packets: counters.dipPackets[slot]!, bytes: counters.dipBytes[slot]! }; // a slot in use
    };
    return {
      ...this.totals(),
      vips: counters.vipTraffic(),
      dips: new Map(tables.dipSlots().map((slot) => [tables.dipId(slot), ofDip(slot)])),
    };
  }

  gauges(): GaugeSnapshot {
    const { nat, held, tables, ports, paths, offload } = this.#parts;
    const { fragments, pinned } = this.#pipeline;
    return {
      flows: nat.size,
      flowCapacity: nat.capacity,
      capacities: this.#capacities,
      entries: {
        "open-flows": nat.openFlows,
        "outbound-flows": Math.max(0, nat.outboundFlows - (nat.realFlows - nat.openFlows)),
        "outbound-vips": tables.count("outbound"),
        muxes: tables.count("mux"),
        "held-packets": held.size,
        fragments: fragments.size,
        "fragments-held": fragments.heldCount,
        dips: tables.count("dip"),
        endpoints: tables.count("endpoint"),
        ranges: ports.rangeCount,
        "slot-tables": tables.owners.tableCount,
        "path-mtus": paths.size,
        "known-flows": offload.size,
        "stray-flows": pinned.count,
      },
    };
  }
}
