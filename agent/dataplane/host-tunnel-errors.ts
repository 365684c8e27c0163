/**
 * ICMP errors about packets that this host encapsulated. They come to the outer source, which is a locator of this
 * host. They are never for the backend with this address, because backends may not encapsulate. Errors about size set
 * the path MTU (`lib/dataplane/path-mtu.ts`).
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { isIcmpError, isTooBig, parseIcmp } from "../../lib/packet/icmp.js";
import { isFragment } from "../../lib/packet/ipv4.js";
import { isIcmp } from "../../lib/packet/parse.js";
import { parseQuotedTunnel } from "../../lib/packet/quoted.js";
import type { HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { CONTINUE, type Verdict } from "./verdict.js";

export class HostTunnelErrors {
  readonly #parts: HostParts;
  readonly #quoted = createPacketHeader();

  constructor(parts: HostParts) {
    this.#parts = parts;
  }

  /** Handles a plain packet from the wire if it is an ICMP error about a tunnel packet. `CONTINUE`: it is not. */
  take({ batch, inner }: HostPacket, nowMs: number): Verdict {
    const { addresses, paths, tables } = this.#parts;
    const { view } = batch;
    const quoted = this.#quoted;
    if (!isIcmp(inner) || isFragment(inner.fragment) || parseIcmp(view, inner) !== NO_FAULT) return CONTINUE;
    if (!isIcmpError(inner) || parseQuotedTunnel(view, inner, quoted) !== NO_FAULT) return CONTINUE;
    if (!isTooBig(inner)) return DROP.icmp_unmatched;
    const fault = paths.read(view, inner, quoted);
    if (fault !== NO_FAULT) return fault;
    const isForUs = tables.locators.find(addresses.findDestination(inner)) !== NOT_FOUND;
    return isForUs ? paths.learn(view, inner, quoted, nowMs) : DROP.path_mtu_unmatched;
  }
}
