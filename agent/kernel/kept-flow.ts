/** Offloaded flows of a former process. There may be millions, so they stay in the form of the kernel's map. */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { InheritedFlow } from "../../lib/dataplane/offloaded-flow.js";
import { readAddress } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { CARRIED_FLOW } from "./flow-entries.js";

const { flow_key: KEY, flow: FLOW } = HOST_BPF.structs;
const BYTES = KEY.sizeof + FLOW.sizeof;
const FLOWS_PER_CHUNK = 1_024;

/** Returns a function that copies a flow's map entry, the one for packets from the wire, into an `InheritedFlow`. */
export function flowCopier(): (key: DataView, value: DataView, idleMs: number) => InheritedFlow {
  let chunk = new DataView(new ArrayBuffer(0));
  let at = 0;
  return (key, value, idleMs) => {
    if (at === chunk.byteLength) [chunk, at] = [new DataView(new ArrayBuffer(FLOWS_PER_CHUNK * BYTES)), 0];
    for (let byte = 0; byte < BYTES; byte += 4)
      chunk.setInt32(at + byte, byte < KEY.sizeof ? key.getInt32(byte) : value.getInt32(byte - KEY.sizeof));
    at += BYTES;
    return new KeptFlow(chunk, at - BYTES, Math.round(idleMs));
  };
}

class KeptFlow implements InheritedFlow {
  readonly idleMs: number;
  readonly #bytes: DataView;
  readonly #key: number;

  constructor(bytes: DataView, at: number, idleMs: number) {
    this.#bytes = bytes;
    this.#key = at;
    this.idleMs = idleMs;
  }

  get record(): number {
    return this.#bytes.getUint32(this.#key + KEY.sizeof + FLOW.record, true);
  }

  get version(): number {
    return this.#bytes.getUint32(this.#key + KEY.sizeof + FLOW.version, true);
  }

  read(): ReturnType<InheritedFlow["read"]> {
    const [bytes, key, value] = [this.#bytes, this.#key, this.#key + KEY.sizeof];
    const locator: AddressWords = readAddress(bytes, key + KEY.at);
    const isCarried = bytes.getUint32(value + FLOW.interface, true) >>> 24 === CARRIED_FLOW;
    const port = bytes.getUint16(value + FLOW.interface);
    return {
      ...(isCarried && { source: { address: readAddress(bytes, value + FLOW.other_end), port, index: 0 } }),
      protocol: bytes.getUint32(key + KEY.protocol, true) & 0xff,
      locator: locator.some((word) => word !== 0) ? locator : null,
      dip: readAddress(bytes, value + FLOW.address),
      dipPort: bytes.getUint16(value + FLOW.port),
      remote: readAddress(bytes, key + KEY.source),
      remotePort: bytes.getUint16(key + KEY.source_port),
      vip: readAddress(bytes, key + KEY.destination),
      vipPort: bytes.getUint16(key + KEY.destination_port),
    };
  }
}
