/** Recognizes packets from carried (agentless) backends, and ICMP errors about packets sent to them. */
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../../lib/packet/fault.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { isIcmpError } from "../../../lib/packet/icmp.js";
import { isFragment } from "../../../lib/packet/ipv4.js";
import { isIcmp, parsePorts } from "../../../lib/packet/parse.js";
import { parseQuoted } from "../../../lib/packet/quoted.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";

const quoted = createPacketHeader();

/** Returns the slot of a carrier DIP for the backend that an untunnelled packet belongs to, or `NOT_FOUND`. */
export function slotOfReply({ tables, addresses }: HostParts, { batch, inner }: HostPacket): number {
  if (tables.carriers.size === 0) return NOT_FOUND;
  const receiver = tables.findPlain(addresses.findDestination(inner));
  if (receiver !== NOT_FOUND && !tables.locators.sharers(receiver).some((slot) => tables.carriers.has(slot)))
    return NOT_FOUND; // the receiver is a local backend, which may also talk to the carried one
  const isError =
    isIcmp(inner) &&
    !isFragment(inner.fragment) &&
    parsePorts(batch.view, inner) === NO_FAULT &&
    isIcmpError(inner) &&
    parseQuoted(batch.view, inner, quoted) === NO_FAULT;
  return tables.carriers.slotAt(isError ? addresses.findDestination(quoted) : addresses.findSource(inner));
}
