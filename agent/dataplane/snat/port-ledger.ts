/**
 * SNAT ports by destination: the number of a DIP's ports that are in use or on hold for it, and the time until the next
 * one is free. Ports are exhausted per destination, so this table shows the cause.
 */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { RANGE_PORTS } from "../../../lib/dataplane/layouts.js";
import type { HostParts } from "../host-parts.js";

export interface DestinationPorts {
  readonly dipId: DipId;
  readonly vip: IpAddress;
  /** IANA number. Echo identifiers (1 and 58) come from the UDP ports. */
  readonly protocol: number;
  readonly remote: IpAddress;
  readonly remotePort: number;
  /** Ports of live flows, and of closed flows whose port is not free yet. */
  readonly inUse: number;
  readonly onHold: number;
  /** Ports that the DIP owns on this VIP. */
  readonly owned: number;
  /** Time in ms until the first port on hold is free; null: none is on hold. */
  readonly nextFreeMs: number | null;
}

type Parts = Pick<HostParts, "tables" | "nat" | "ports">;

type Counted = { -readonly [Field in keyof DestinationPorts]: DestinationPorts[Field] };

export function portLedger({ tables, nat, ports }: Parts, limit: number, nowMs: number): readonly DestinationPorts[] {
  const counted = new Map<string, Counted>();
  for (let entry = 0; entry < nat.end; entry++) {
    if (!nat.isLive(entry) || !nat.hasPort(entry)) continue;
    const slot = nat.dipSlot(entry);
    const key = [slot, nat.vip(entry), nat.protocol(entry), nat.remote(entry), nat.remotePort(entry)].join("/");
    const line = counted.getOrInsertComputed(key, () => newLine({ tables, nat, ports }, entry));
    if (!nat.isClosed(entry)) {
      line.inUse++;
      continue;
    }
    line.onHold++;
    const holdMs = nat.queues.lifetimesMs[nat.queues.queueOf[entry]!]!;
    const leftMs = Math.max(0, holdMs - nat.queues.idleMs(entry, nowMs));
    line.nextFreeMs = Math.min(line.nextFreeMs ?? Infinity, leftMs);
  }
  return [...counted.values()].sort((a, b) => b.inUse + b.onHold - (a.inUse + a.onHold)).slice(0, limit);
}

function newLine({ tables, nat, ports }: Parts, entry: number): Counted {
  const dipId = tables.dipId(nat.dipSlot(entry));
  const protocol = nat.protocol(entry);
  return {
    dipId,
    vip: tables.addresses.format(nat.vip(entry)),
    protocol,
    remote: tables.addresses.format(nat.remote(entry)),
    remotePort: nat.remotePort(entry),
    inUse: 0,
    onHold: 0,
    owned: ports.rangesOf(dipId, nat.vip(entry), protocol === 6 ? 6 : 17) * RANGE_PORTS,
    nextFreeMs: null,
  };
}
