/**
 * Addresses and ports of a flow as its NAT entry keeps them: the backend's side, the remote's, and the VIP's in
 * between.
 *
 *     backend (dip:dipPort)  <->  host  <->  (vip:vipPort) ... (remote:remotePort)
 *
 * Addresses are numbers (`addresses.ts`). Pipeline stages reuse one object for all new flows.
 */
import type { OffloadedFlow } from "../../../lib/dataplane/offloaded-flow.js";
import { type Addresses, NO_ADDRESS } from "../tables/addresses.js";

/** The getters of `NatState` that this file needs. Importing that class would be a cycle. */
type Entries = Record<
  "dipSlot" | "protocol" | "dip" | "dipPort" | "remote" | "remotePort" | "vip" | "vipPort",
  (entry: number) => number
>;

export class NatFlow {
  /** Slot of the DIP. Tenants may have equal addresses, so it is a part of every key. */
  slot = 0;
  /** IANA number. */
  protocol = 0;
  /** Source of the backend's packets: its DIP, or a VIP that it holds with floating IP. */
  dip = NO_ADDRESS;
  dipPort = 0;
  remote = NO_ADDRESS;
  remotePort = 0;
  /**
   * Port of the remote that the backend sees. Usually it is `remotePort`. If a client uses one port for two VIPs that
   * lead to the same port of the backend, the second flow gets another port here.
   */
  remotePortInside = 0;
  /** Address of the remote that the backend sees. It differs from `remote` only in a carried flow. */
  remoteInside = NO_ADDRESS;
  vip = NO_ADDRESS;
  vipPort = 0;

  setInside(dip: number, dipPort: number): void {
    this.dip = dip;
    this.dipPort = dipPort;
  }

  setRemote(remote: number, remotePort: number): void {
    this.remote = remote;
    this.remotePort = remotePort;
    this.setSource(remote, remotePort);
  }

  /** Sets the address and port that the backend sees in place of the remote's. */
  setSource(address: number, port: number): void {
    this.remoteInside = address;
    this.remotePortInside = port;
  }

  setVip(vip: number, vipPort: number): void {
    this.vip = vip;
    this.vipPort = vipPort;
  }

  /** Copies the flow of a NAT entry, except for `remoteInside` and `remotePortInside`, which equal the remote's. */
  read(nat: Entries, entry: number): this {
    this.slot = nat.dipSlot(entry);
    this.protocol = nat.protocol(entry);
    this.setInside(nat.dip(entry), nat.dipPort(entry));
    this.setRemote(nat.remote(entry), nat.remotePort(entry));
    this.setVip(nat.vip(entry), nat.vipPort(entry));
    return this;
  }

  /** Returns the flow in the kernel's format, with addresses as words, and without a carried flow's source. */
  words(tables: { readonly addresses: Addresses; locator(slot: number): number }): OffloadedFlow {
    const { addresses } = tables;
    const { protocol, dipPort, remotePort, vipPort } = this;
    const locator = addresses.wordsOf(tables.locator(this.slot));
    const [dip, remote, vip] = [
      addresses.wordsOf(this.dip),
      addresses.wordsOf(this.remote),
      addresses.wordsOf(this.vip),
    ];
    return { protocol, locator, dip, dipPort, remote, remotePort, vip, vipPort };
  }
}
