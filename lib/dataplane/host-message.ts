/**
 * Signed messages of a host to the MUXes, about flows (`pinned-flows.ts`, `claimed-flows.ts`), members
 * (`member-reports.ts`) and clients (`sticky-clients.ts`). A message is a UDP packet to `FASTPATH_ADDRESS`,
 * encapsulated from the locator of a DIP. Numbers are big-endian.
 *
 *     0   4  kind, as four letters
 *     4   4  id of a DIP of the host
 *     8      content
 *        16  SipHash-2-4-128 of the bytes before, by the host's key (`fastpathHostKey`)
 */
import { isEqualTag, SIP_TAG_BYTES, sipHash128 } from "./sip-hash.js";

export const PINNED_FLOWS = 0x41534631; // "ASF1"
export const ORPHANED_FLOWS = 0x41444631; // "ADF1"
export const OPENED_FLOWS = 0x414f4631; // "AOF1"
export const FIRST_CLAIM = 0x41464331; // "AFC1"
export const CLAIMED_FLOWS = 0x41434631; // "ACF1"
export const MEMBER_LOADS = 0x414d4c31; // "AML1"
export const PORT_REPORT = 0x41505231; // "APR1"
export const STICKY_CLIENTS = 0x41534331; // "ASC1"
export const STICKY_REQUEST = 0x41535231; // "ASR1"

const HEAD_BYTES = 8;

export interface HostMessage {
  readonly kind: number;
  readonly dipId: number;
  readonly content: DataView;
}

export function writeHostMessage({ kind, dipId, content }: HostMessage, hostKey: Uint8Array): Uint8Array {
  const signedBytes = HEAD_BYTES + content.byteLength;
  const bytes = new Uint8Array(signedBytes + SIP_TAG_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint32(0, kind);
  view.setUint32(4, dipId);
  bytes.set(new Uint8Array(content.buffer, content.byteOffset, content.byteLength), HEAD_BYTES);
  sipHash128(hostKey, bytes.subarray(0, signedBytes), bytes, signedBytes);
  return bytes;
}

/** Returns null if the message is too short. Check `isSignedBy` before using anything in it. */
export function readHostMessage({ buffer, byteOffset, length }: Uint8Array): HostMessage | null {
  const contentBytes = length - HEAD_BYTES - SIP_TAG_BYTES;
  if (contentBytes < 0) return null;
  const head = new DataView(buffer, byteOffset, HEAD_BYTES);
  const content = new DataView(buffer, byteOffset + HEAD_BYTES, contentBytes);
  return { kind: head.getUint32(0), dipId: head.getUint32(4), content };
}

const tag = new Uint8Array(SIP_TAG_BYTES);

export function isSignedBy(bytes: Uint8Array, hostKey: Uint8Array): boolean {
  const signedBytes = bytes.length - SIP_TAG_BYTES;
  sipHash128(hostKey, bytes.subarray(0, signedBytes), tag, 0);
  return isEqualTag(bytes, signedBytes, tag);
}
