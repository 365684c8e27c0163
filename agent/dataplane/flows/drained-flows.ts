/** Finds the inbound flows of endpoints whose drain has ended, or whose gate has closed. */
import { groupBy } from "../../../lib/core/group-by.js";
import { hasPort } from "../../../lib/core/rule-ports.js";
import type { HostEndpointItem } from "../../../lib/dataplane/host-items.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { HostParts } from "../host-parts.js";
import { INBOUND } from "./nat-state.js";

export class DrainedFlows {
  readonly #parts: Pick<HostParts, "nat" | "addresses" | "tables">;
  /** Ended endpoints by VIP, DIP and protocol. */
  readonly #ended: ReadonlyMap<string, readonly HostEndpointItem[]>;

  constructor(items: readonly HostEndpointItem[], parts: Pick<HostParts, "nat" | "addresses" | "tables">) {
    this.#parts = parts;
    this.#ended = groupBy(items, ({ vip, dipId, protocol }) => key(parts.addresses.find(vip), dipId, protocol));
  }

  has(entry: number): boolean {
    if (this.#ended.size === 0) return false;
    const { nat, tables } = this.#parts;
    if (nat.direction[entry] !== INBOUND || nat.isClosed(entry)) return false;
    const vip = nat.vip(entry);
    const dipId = tables.dipId(nat.dipSlot(entry));
    const protocol = nat.protocol(entry);
    const ended = this.#ended.get(key(vip, dipId, protocol));
    if (ended === undefined) return false;
    const port = nat.vipPort(entry);
    if (ended.some((item) => hasPort(item, port))) return true;
    // The flow belongs to an all-port rule, unless its port has an endpoint of its own.
    return (
      ended.some((item) => item.port === 0) && tables.endpoints.findExact(vip, protocol, port, dipId) === NOT_FOUND
    );
  }
}

const key = (vip: number, dipId: number, protocol: number): string => `${vip}/${dipId}/${protocol}`;
