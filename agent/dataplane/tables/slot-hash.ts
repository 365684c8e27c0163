/** The hash by which MUXes select a flow's Maglev slot, for addresses that are numbers (`addresses.ts`). */
import { distributionPorts, distributionProtocol, type FlowHasher } from "../../../lib/dataplane/flow-hash.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { type Addresses, isIpv6Number } from "./addresses.js";

export class SlotHash {
  readonly #addresses: Addresses;
  /** Addresses of a flow as they are on the wire. */
  readonly #wire = createPacketHeader();

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
  }

  /** `ports`: the client's in the high half, and the VIP's in the low half. */
  of(hasher: FlowHasher, client: number, vip: number, ports: number, protocol: number, distribution: number): number {
    const hashedPorts = distributionPorts(ports, distribution);
    const hashedProtocol = distributionProtocol(protocol, distribution);
    if (!isIpv6Number(client)) return hasher.ipv4(client, vip, hashedPorts, hashedProtocol, distribution);
    const { words } = this.#addresses;
    const from = this.#addresses.wordsAt(client);
    const to = this.#addresses.wordsAt(vip);
    const wire = this.#wire;
    wire.source0 = words[from]!; // both numbers are in use
    wire.source1 = words[from + 1]!;
    wire.source2 = words[from + 2]!;
    wire.source3 = words[from + 3]!;
    wire.destination0 = words[to]!;
    wire.destination1 = words[to + 1]!;
    wire.destination2 = words[to + 2]!;
    wire.destination3 = words[to + 3]!;
    return hasher.header(wire, hashedPorts, hashedProtocol, distribution);
  }
}
