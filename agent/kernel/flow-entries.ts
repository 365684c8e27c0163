/** Keys and values of the kernel's map of flows (`struct flow_key` and `struct flow` in `host.h`). */
import { sourceWord } from "../../lib/dataplane/carried-flows.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { FlowSource, OffloadedFlow } from "../../lib/dataplane/offloaded-flow.js";
import { writeAddress } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import type { FrameAddresses } from "./ports/backend-port.js";

const { flow_key: KEY, flow: FLOW } = HOST_BPF.structs;
/** Flag in `flow_key.protocol`: the key matches packets from the wire, not from the backend. */
export const OF_WIRE = 256;
/** Offset of the last word in an address. */
export const LAST_WORD = HOST_BPF.structs.address.sizeof - 4;
export const NOWHERE: AddressWords = [0, 0, 0, 0];
/** First byte of `flow.interface` in a carried flow, and the interface in the keys of its backend's packets. */
export const CARRIED_FLOW = 0xfe;
export const CARRIER_LINK = 0xffff_fffe;
/** Value of `flow.record` in an entry that translates nothing and only reserves a source (`carried-flows.ts`). */
export const HELD = 0xffff_ffff;

/** Next hop to which the kernel sends the packets of a flow. */
export interface Hop {
  readonly interface: number;
  readonly neighbour: AddressWords;
  readonly frame?: FrameAddresses | null;
}

/** Hop for packets from a backend: the programs look up the route themselves (`host-routes.h`). */
export const ROUTED: Hop = { interface: 0xffff_ffff, neighbour: NOWHERE };

/** A carried flow stores its other translated end as its hop: the carrier's source inbound, the client outbound. */
export const otherEnd = (end: FlowSource): Hop => ({
  interface: ((CARRIED_FLOW << 24) | sourceWord(end)) >>> 0,
  neighbour: end.address,
});
export const clientEnd = ({ remote, remotePort }: OffloadedFlow): Hop =>
  otherEnd({ address: remote, port: remotePort, index: 0 });

/** Writes the translation of a `struct flow` at `at`. */
export function writeTranslation(value: DataView, at: number, address: AddressWords, port: number, hop: Hop): void {
  const { frame = null } = hop;
  writeAddress(value, at + FLOW.address, address);
  writeAddress(value, at + FLOW.next_hop, frame === null ? hop.neighbour : [...frame, 0]);
  value.setUint32(at + FLOW.interface, hop.interface, true);
  value.setUint16(at + FLOW.port, port);
  value.setUint16(at + FLOW.has_veth_peer, frame === null ? 0 : 1, true);
}

type InsideEnds = Pick<OffloadedFlow, "protocol" | "dip" | "dipPort">;

/** Builds `struct flow_key` values in one reused buffer. Each result is valid until the next call. */
export class FlowKeys {
  readonly #key = new DataView(new ArrayBuffer(KEY.sizeof));

  fromWire(flow: OffloadedFlow, at = flow.locator ?? NOWHERE, flag = OF_WIRE): DataView {
    return this.#write(flow.remote, flow.vip, at, flow.remotePort, flow.vipPort, flow.protocol | flag);
  }

  /** Key for packets from a backend. `from`: index of the interface that receives them. */
  fromBackend({ dip, dipPort, protocol }: InsideEnds, to: AddressWords, toPort: number, from: number): DataView {
    const key = this.#write(dip, to, NOWHERE, dipPort, toPort, protocol);
    key.setUint32(KEY.at + LAST_WORD, from, true);
    return key;
  }

  fromCarried(flow: InsideEnds, { address, port }: FlowSource): DataView {
    return this.fromBackend(flow, address, port, CARRIER_LINK);
  }

  #write(from: AddressWords, to: AddressWords, at: AddressWords, fromPort: number, toPort: number, protocol: number) {
    const key = this.#key;
    writeAddress(key, KEY.source, from);
    writeAddress(key, KEY.destination, to);
    writeAddress(key, KEY.at, at);
    key.setUint16(KEY.source_port, fromPort);
    key.setUint16(KEY.destination_port, toPort);
    key.setUint32(KEY.protocol, protocol, true);
    return key;
  }
}
