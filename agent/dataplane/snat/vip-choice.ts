/** Order in which a new flow tries the VIPs of its machine. */
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { isIpv6Number } from "../tables/addresses.js";
import type { OutboundVip } from "../tables/outbound-vips.js";
import { homeOf } from "./port-demand.js";
import type { SnatPorts } from "./snat-ports.js";

type Ends = Pick<NatFlow, "dip" | "remote">;

/** Index of the first VIP that flows to the remote try, modulo the number of VIPs. */
export const firstIndexFor = (remote: number): number => mixWords(remote, 0, 0, 0) >>> 0;

/** False for a VIP of the other address family, and for the one that the flow goes to. */
export const mayLeaveBy = ({ vip }: OutboundVip, { dip, remote }: Ends): boolean =>
  isIpv6Number(vip) === isIpv6Number(dip) && vip !== remote;

/** VIP that a flow without a mapping uses while it has free ports; undefined: there is none. */
export function preferredVip(
  ports: SnatPorts,
  dipId: number,
  vips: readonly OutboundVip[],
  ends: Ends,
): OutboundVip | undefined {
  const first = vips[0]?.isPaired === true ? homeOf(ports, dipId, vips) : firstIndexFor(ends.remote);
  for (let step = 0; step < vips.length; step++) {
    const vip = vips[(first + step) % vips.length]!; // below length
    if (mayLeaveBy(vip, ends)) return vip;
  }
  return undefined;
}
