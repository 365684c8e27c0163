/**
 * Pinned flows: connections that the MUXes' tables would send to the wrong backend, and that second chance cannot find.
 * They result from changes: a rule gets another pool, port or distribution, or is removed. The MUX that saw a flow
 * begin has an entry for it. The other MUXes learn the backend from its host, so that the flow also survives the loss
 * of its MUX.
 *
 *     host: NAT entry of a pinned flow --message, signed with the host's key--> every MUX --> entry in its flow table
 *
 * A host also reports *orphaned* flows: UDP flows that its backend no longer serves. Their clients may send from the
 * same port for ever, and would otherwise stay with a dead former member.
 *
 *     host: no endpoint, "port unreachable", or a failed health check --message--> every MUX --> entry removed
 *
 * Connections that a MUX has dispatched to another member than the owner of their slot are pinned flows from the start.
 *
 * Two backends may answer copies of one SYN, and the MUX may remember the one that the client did not choose. That host
 * reports the connection as orphaned. Second chance finds the other host, which reports it as pinned.
 *
 * The content of a message (`host-message.ts`) lists flows of its DIP. Addresses are four words, IPv4 as
 * ::ffff:a.b.c.d.
 *
 *     0   4  number of flows
 *     4  40  first flow: client 16, VIP 16, client's port 2, VIP's port 2, protocol 4
 *
 * Invariants
 * (T1) A host can report only flows of its own DIPs through VIPs of their tenants: the MUX checks the signature with
 * the key of the DIP's host, and compares the tenants of DIP and VIP.
 * (T2) A report of pinned flows adds missing entries, and corrects those that name another DIP of the same locator. It
 * redirects no forwarded flow, except a closed one to its newer handshake. So an old report cannot harm a newer flow.
 * (T3) An orphaned flow's entry is removed only if it points to this DIP's locator. A UDP flow also keeps its entry
 * while its member accepts new flows of the rule, and a TCP connection while a newer one on its ports is pending.
 * (T4) A MUX that has missed a SYN may keep the entry of an earlier connection with its ports. A report of *opened*
 * flows replaces that entry if it is closed or silent. Other reports do not: they include connections whose client
 * is gone. If a late report replaces the entry of a newer connection, its own report or second chance corrects that.
 */
import { readAddress, writeAddress } from "../packet/address-words.js";

/** UDP source and destination port of the messages of `host-message.ts`. */
export const HOST_MESSAGE_PORT = 46_803;
/** Maximum number of flows in one message, which then fits 1,500 bytes with all headers. */
export const FLOW_LIST_MAX = 32;

const HEAD_BYTES = 4;
const FLOW_BYTES = 40;

/** An address as four words. */
export type FourWords = readonly [number, number, number, number];

export interface ReportedFlow {
  readonly remote: FourWords;
  readonly vip: FourWords;
  readonly remotePort: number;
  readonly vipPort: number;
  readonly protocol: number;
}

/** Returns the content of a message about 1 to `FLOW_LIST_MAX` flows. */
export function writeFlowList(flows: readonly ReportedFlow[]): DataView {
  const view = new DataView(new ArrayBuffer(HEAD_BYTES + flows.length * FLOW_BYTES));
  view.setUint32(0, flows.length);
  flows.forEach(({ remote, vip, remotePort, vipPort, protocol }, index) => {
    const at = HEAD_BYTES + index * FLOW_BYTES;
    writeAddress(view, at, remote);
    writeAddress(view, at + 16, vip);
    view.setUint16(at + 32, remotePort);
    view.setUint16(at + 34, vipPort);
    view.setUint32(at + 36, protocol);
  });
  return view;
}

/** Returns null if the content is no list of flows. */
export function readFlowList(view: DataView): readonly ReportedFlow[] | null {
  if (view.byteLength < HEAD_BYTES || view.byteLength !== HEAD_BYTES + view.getUint32(0) * FLOW_BYTES) return null;
  return Array.from({ length: view.getUint32(0) }, (_, index): ReportedFlow => {
    const at = HEAD_BYTES + index * FLOW_BYTES;
    return {
      remote: readAddress(view, at),
      vip: readAddress(view, at + 16),
      remotePort: view.getUint16(at + 32),
      vipPort: view.getUint16(at + 34),
      protocol: view.getUint32(at + 36),
    };
  });
}
