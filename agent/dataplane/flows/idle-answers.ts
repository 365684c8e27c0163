/**
 * Keepalives and resets of TCP flows. Receivers accept a reset only with exactly the next sequence number (RFC
 * 5961 §3). NAT entries therefore keep the last acknowledgement of each side: it is the number that this side expects
 * next.
 */
import { WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { TCP_ACK, TCP_RST } from "../../../lib/packet/tcp.js";
import type { HostParts } from "../host-parts.js";
import { buildSegment } from "../segment.js";
import { knowsSequences } from "./tcp-track.js";
import type { Outbox } from "./waiting-resets.js";

/**
 * Sends a keepalive to the backend: a sequence number before the window, which a live connection answers (RFC 9293
 * §3.8.4). If the window is unknown, almost any number has the same effect. False: `out` is full.
 */
export function sendKeepalive(parts: HostParts, entry: number, out: Outbox): boolean {
  const { nat } = parts;
  const sequence = (nat.ackInside[entry]! - 1) >>> 0;
  return put(out, parts.tables.dipId(nat.dipSlot(entry)), {
    ...toBackend(parts, entry),
    flags: TCP_ACK,
    sequence,
    acknowledgement: nat.ackOutside[entry]! >>> 0,
  });
}

/** Sends a reset to the backend as the remote, and one to the remote as the VIP. They are lost if `out` is full. */
export function sendResets(parts: HostParts, entry: number, out: Outbox): void {
  const { nat, addresses, reserved } = parts;
  if (!knowsSequences(nat, entry)) return;
  if (!nat.isDetached(entry)) {
    const sequence = nat.ackInside[entry]! >>> 0;
    put(out, parts.tables.dipId(nat.dipSlot(entry)), { ...toBackend(parts, entry), flags: TCP_RST, sequence });
  }
  if (reserved.isHairpin(nat.remote(entry))) return;
  put(out, WIRE_LINK, {
    source: addresses.wordsOf(nat.vip(entry)),
    destination: addresses.wordsOf(nat.remote(entry)),
    sourcePort: nat.vipPort(entry),
    destinationPort: nat.remotePort(entry),
    flags: TCP_RST,
    sequence: nat.ackOutside[entry]! >>> 0,
  });
}

type Segment = Parameters<typeof buildSegment>[0];

const toBackend = (
  { nat, addresses }: HostParts,
  entry: number,
): Pick<Segment, "source" | "destination" | "sourcePort" | "destinationPort"> => ({
  source: addresses.wordsOf(nat.remoteInside(entry)),
  destination: addresses.wordsOf(nat.dip(entry)),
  sourcePort: nat.remotePortInside(entry),
  destinationPort: nat.dipPort(entry),
});

const put = (out: Outbox, link: number, fields: Segment): boolean => out.append(buildSegment(fields), link);
