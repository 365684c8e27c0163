/** Order in which a new flow tries the VIPs of its backend. */
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { type Addresses, isIpv6Number } from "../tables/addresses.js";
import type { OutboundVip } from "../tables/outbound-vips.js";

type Ends = Pick<NatFlow, "dip" | "remote">;

/** Hash of the remote address. Modulo the number of VIPs, it is the index of the VIP that a flow tries first. */
export function firstIndexFor(addresses: Addresses, remote: number): number {
  if (!isIpv6Number(remote)) return mixWords(remote, 0, 0, 0) >>> 0;
  const { words } = addresses;
  const at = addresses.wordsAt(remote);
  return mixWords(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!) >>> 0; // of a number in use
}

/** False for a VIP of the other address family, and for a VIP that is the flow's own destination. */
export const mayLeaveBy = ({ vip }: OutboundVip, { dip, remote }: Ends): boolean =>
  isIpv6Number(vip) === isIpv6Number(dip) && vip !== remote;
