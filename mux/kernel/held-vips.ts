/** The VIPs of one interface for which the programs answer ARP and neighbour discovery (`bpf/mux-neighbours.h`). */
import type { IpAddress } from "../../lib/core/brands.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import type { KernelAnswers } from "../../lib/linux/network/address-responder.js";
import { MAC_BYTES, macOf } from "../../lib/linux/network/neighbour.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { SystemError } from "../../lib/linux/system.js";
import { addressBytes } from "./mux-program.js";

const { held_key: KEY, held_vip: VALUE } = MUX_BPF.structs;

export class HeldVips implements KernelAnswers {
  readonly #program: { readonly object: BpfObject };
  readonly #held = new Set<IpAddress>();
  #link: Pick<Link, "index" | "mac"> = { index: 0, mac: "" };

  constructor(program: { readonly object: BpfObject }) {
    this.#program = program;
  }

  answerFor(link: Pick<Link, "index" | "mac">, vips: ReadonlySet<IpAddress>): void {
    const map = this.#program.object.map("held_vips");
    const isSameLink = link.index === this.#link.index && link.mac === this.#link.mac;
    for (const vip of this.#held) {
      if (isSameLink && vips.has(vip)) continue;
      map.delete(this.#keyOf(vip));
      this.#held.delete(vip);
    }
    this.#link = link;
    const value = new Uint8Array(VALUE.sizeof);
    value.set(macOf(link.mac).subarray(0, MAC_BYTES), VALUE.mac);
    try {
      for (const vip of vips) {
        if (!this.#held.has(vip)) map.set(this.#keyOf(vip), value);
        this.#held.add(vip);
      }
    } catch (caught) {
      if (!(caught instanceof SystemError)) throw caught;
      // The map is full. The process answers for the other VIPs.
    }
  }

  #keyOf(vip: IpAddress): DataView {
    const key = new DataView(new ArrayBuffer(KEY.sizeof));
    new Uint8Array(key.buffer).set(new Uint8Array(addressBytes(vip).buffer), KEY.vip);
    key.setUint32(KEY.interface, this.#link.index, true);
    return key;
  }
}
