/**
 * Stray flows: connections that the tables of the MUXes lead to another machine than their own, and that second chance
 * does not find. They result from changes: a rule gets another pool, port or distribution, or is removed. The MUX that
 * saw a flow begin has an entry for it. The other MUXes learn the machine from its host, so that the flow also survives
 * the end of its MUX.
 *
 *     host: NAT entry of a stray flow --message, signed with the host's key--> every MUX --> entry in its flow table
 *
 * A host also *disowns* flows of datagrams that its machine does not serve any more. Their clients may send from the
 * same port for ever, and would stay with a former member that is dead.
 *
 *     host: no endpoint, "port unreachable", or a failed probe --message--> every MUX --> entry removed
 *
 * The message is a UDP packet to `FASTPATH_ADDRESS`, encapsulated from the locator of the DIP to the MUX.
 * Numbers are big-endian. Addresses are four words, IPv4 as ::ffff:a.b.c.d.
 *
 *     0   4  "ASF1": stray flows; "ADF1": disowned flows
 *     4   4  id of the DIP that has the flows
 *     8   4  number of flows
 *    12  40  first flow: client 16, VIP 16, client's port 2, VIP's port 2, protocol 4
 *    ...
 *        16  SipHash-2-4-128 of the bytes before, by the host's key (`fastpathHostKey`)
 *
 * Invariants
 * (T1) A host can report only flows of its own DIPs through VIPs of their tenants: the MUX checks the signature with
 * the key of the DIP's host, and compares the tenants of DIP and VIP.
 * (T2) A report of stray flows adds missing entries, and corrects those that name another DIP of the same locator. It
 * changes the way of no flow that a MUX knows, so an old message cannot harm a newer flow.
 * (T3) A disowned flow loses its entry only if it is no TCP flow, and if the entry leads to this DIP's locator, and to
 * a member that takes no new flows of the rule.
 */
import { isEqualTag, SIP_TAG_BYTES, sipHash128 } from "./sip-hash.js";

/** UDP port at both ends. */
export const STRAY_FLOWS_PORT = 46_803;
/** Maximum number of flows in one message, which then fits 1,500 bytes with all headers. */
export const STRAY_FLOWS_MAX = 32;

const MAGIC = 0x41534631; // "ASF1"
const DISOWNED_MAGIC = 0x41444631; // "ADF1"
const HEAD_BYTES = 12;
const FLOW_BYTES = 40;

/** An address as four words. */
export type FourWords = readonly [number, number, number, number];

export interface StrayFlow {
  readonly remote: FourWords;
  readonly vip: FourWords;
  readonly remotePort: number;
  readonly vipPort: number;
  readonly protocol: number;
}

/** Returns a signed message about 1 to `STRAY_FLOWS_MAX` flows of the DIP. */
export function writeStrayFlows(
  dipId: number,
  flows: readonly StrayFlow[],
  hostKey: Uint8Array,
  areDisowned = false,
): Uint8Array {
  const bodyBytes = HEAD_BYTES + flows.length * FLOW_BYTES;
  const bytes = new Uint8Array(bodyBytes + SIP_TAG_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint32(0, areDisowned ? DISOWNED_MAGIC : MAGIC);
  view.setUint32(4, dipId);
  view.setUint32(8, flows.length);
  flows.forEach(({ remote, vip, remotePort, vipPort, protocol }, index) => {
    const at = HEAD_BYTES + index * FLOW_BYTES;
    for (let word = 0; word < 4; word++) {
      view.setInt32(at + word * 4, remote[word]!); // four words, as below
      view.setInt32(at + 16 + word * 4, vip[word]!);
    }
    view.setUint16(at + 32, remotePort);
    view.setUint16(at + 34, vipPort);
    view.setUint32(at + 36, protocol);
  });
  sipHash128(hostKey, bytes.subarray(0, bodyBytes), bytes, bodyBytes);
  return bytes;
}

/** Returns the DIP of a message before its signature is checked; 0: it is no such message. */
export function dipOfStrayFlows(bytes: Uint8Array): number {
  if (bytes.length < HEAD_BYTES + FLOW_BYTES + SIP_TAG_BYTES) return 0;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const count = view.getUint32(8);
  const isKnown = view.getUint32(0) === MAGIC || disownsFlows(bytes);
  return isKnown && bytes.length === HEAD_BYTES + count * FLOW_BYTES + SIP_TAG_BYTES ? view.getUint32(4) : 0;
}

/** True if the bytes begin like a message about disowned flows. */
export const disownsFlows = (bytes: Uint8Array): boolean =>
  bytes.length >= HEAD_BYTES && new DataView(bytes.buffer, bytes.byteOffset).getUint32(0) === DISOWNED_MAGIC;

const tag = new Uint8Array(SIP_TAG_BYTES);

/**
 * Returns the flows of a message for which `dipOfStrayFlows` is not 0. Null: it is not signed with this key, and
 * nothing in it may be used.
 */
export function readStrayFlows(bytes: Uint8Array, hostKey: Uint8Array): readonly StrayFlow[] | null {
  const bodyBytes = bytes.length - SIP_TAG_BYTES;
  sipHash128(hostKey, bytes.subarray(0, bodyBytes), tag, 0);
  if (!isEqualTag(bytes, bodyBytes, tag)) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  return Array.from({ length: view.getUint32(8) }, (_, index): StrayFlow => {
    const at = HEAD_BYTES + index * FLOW_BYTES;
    return {
      remote: wordsAt(view, at),
      vip: wordsAt(view, at + 16),
      remotePort: view.getUint16(at + 32),
      vipPort: view.getUint16(at + 34),
      protocol: view.getUint32(at + 36),
    };
  });
}

const wordsAt = (view: DataView, at: number): FourWords => [
  view.getInt32(at),
  view.getInt32(at + 4),
  view.getInt32(at + 8),
  view.getInt32(at + 12),
];
