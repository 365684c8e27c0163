/**
 * The backend tag tells a host which DIP the MUX has chosen for a SYN, if not simply the owner of its Maglev slot.
 * Several DIPs may share one locator. The field has 15 bits, in the identification of an outer IPv4 header or the low
 * bits of an IPv6 flow label. Offloads change neither in a single segment. Rules with sticky clients also tag each
 * datagram.
 *
 *     bit 14      last try: the host does not redispatch the SYN if the backend is slow to answer
 *     bits 0-13   tag of the DIP; 0: the owner of the slot
 *
 * A last try without a tag means that the port is closed on all members, so the backend's refusal reaches the client.
 * A host ignores a tag that none of the locator's DIPs has. `lib/linux/bpf/tunnel.h` is the same for the kernel.
 */
import { updateWord } from "./checksum.js";
import type { PacketHeader } from "./header.js";
import { IPV4_CHECKSUM, IPV4_ID } from "./ipv4.js";

export const TO_OWNER = 0;
export const LAST_TRY = 0x4000;
export const ALL_CLOSED = LAST_TRY | TO_OWNER;
export const TAG_BITS = 0x3fff;
const TAG_FIELD_BITS = LAST_TRY | TAG_BITS;
/** Offset of the flow label's low 16 bits. */
const IPV6_LABEL_END = 2;

export const tagOf = (dipId: number): number => ((dipId >>> 0) % TAG_BITS) + 1;

/** Writes the backend tag into the outer header at `at`. */
export function writeBackendTag(view: DataView, at: number, tag: number): void {
  if (view.getUint8(at) >> 4 === 6) {
    view.setUint16(at + IPV6_LABEL_END, (view.getUint16(at + IPV6_LABEL_END) & ~TAG_FIELD_BITS) | tag);
  } else if (tag !== TO_OWNER) {
    view.setUint16(at + IPV4_ID, tag);
    view.setUint16(at + IPV4_CHECKSUM, updateWord(view.getUint16(at + IPV4_CHECKSUM), 0, tag));
  }
}

export const readBackendTag = (view: DataView, { family, offset }: PacketHeader): number =>
  view.getUint16(offset + (family === 6 ? IPV6_LABEL_END : IPV4_ID)) & TAG_FIELD_BITS;
