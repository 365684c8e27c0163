/** Adds to the host's counters the packets that the kernel handled without logging them, in a flood or a stall. */
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import type { KernelEndpoint, KernelFlows, EndpointStats } from "../../../lib/dataplane/offloaded-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { BEGUN, type HostCounters, OF_CLIENTS } from "../counters.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import type { HostTables } from "../tables/tables.js";

interface KernelStatsParts {
  readonly tables: HostTables;
  readonly counters: HostCounters;
}

export class KernelStats {
  /** Times in ms at which the kernel last served a flow that has no NAT entry. */
  untrackedTcpAtMs = -Infinity;
  untrackedUdpAtMs = -Infinity;
  takenAtMs = -Infinity;
  readonly #kernel: KernelFlows | null;
  readonly #parts: KernelStatsParts;

  constructor(kernel: KernelFlows | null, parts: KernelStatsParts) {
    this.#kernel = kernel;
    this.#parts = parts;
  }

  take(nowMs: number): void {
    this.takenAtMs = nowMs;
    this.#kernel?.takeStats((endpoint, stats) => this.#count(endpoint, stats, nowMs));
  }

  #count({ dipId, vipId, protocol }: KernelEndpoint, stats: EndpointStats, nowMs: number): void {
    const { packetsIn, packetsOut, bytesIn, bytesOut, begun, denied, limited } = stats;
    const { tables, counters } = this.#parts;
    counters.receivedPackets += denied + limited;
    counters.drops[DROP.security_group]! += denied;
    counters.drops[DROP.flood_limit]! += limited;
    counters.untracked += packetsIn + packetsOut;
    const slot = tables.findDip(dipId);
    if (packetsIn + packetsOut + bytesIn + bytesOut + begun === 0 || slot === NOT_FOUND) return;
    const counter = counters.counterOf(vipId, dipId, OF_CLIENTS);
    counters.countFromKernel(slot, counter, REMOTE, packetsIn, bytesIn);
    counters.countFromKernel(slot, counter, BACKEND, packetsOut, bytesOut);
    counters.countEvents(counter, BEGUN, begun);
    if (protocol === PROTOCOL_TCP) this.untrackedTcpAtMs = nowMs;
    else this.untrackedUdpAtMs = nowMs;
  }
}
