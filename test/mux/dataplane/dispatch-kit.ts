/** The site of `mux-kit.ts` with a pool that dispatches, and the messages of its hosts. DIP n runs on host n. */
import type { Ipv4 } from "../../../lib/core/brands.js";
import { FASTPATH_ADDRESS, fastpathHostKey } from "../../../lib/dataplane/fastpath-message.js";
import { type HostMessage, MEMBER_LOADS, PORT_REPORT, writeHostMessage } from "../../../lib/dataplane/host-message.js";
import { type PortReport, writeMemberLoads, writePortReport } from "../../../lib/dataplane/member-reports.js";
import type { Dispatch, MuxItem } from "../../../lib/dataplane/mux-items.js";
import { HOST_MESSAGE_PORT } from "../../../lib/dataplane/pinned-flows.js";
import { buildUdpPacket } from "../../../lib/packet/build.js";
import { encapsulate } from "../../packet/packet-kit.js";
import { dipItem, equalMembers, locatorOf, MUX_ADDRESS, POOL, poolItem, siteItem } from "./mux-kit.js";

const MUX_KEY = Uint8Array.from({ length: 16 }, (_, at) => at);

export const dispatchItems = (dispatch: Dispatch, dipIds: readonly number[] = [1, 2, 3, 4]): readonly MuxItem[] => [
  { ...siteItem, muxKey: MUX_KEY } as MuxItem,
  ...dipIds.map((dipId) => ({ ...dipItem(dipId), hostId: dipId }) as MuxItem),
  { ...poolItem(...equalMembers(...dipIds)), dispatch } as MuxItem,
];

export function fromHost(message: HostMessage, signedBy = message.dipId): Uint8Array {
  const nobody = (FASTPATH_ADDRESS >>> 0) as Ipv4;
  const ports = { sourcePort: HOST_MESSAGE_PORT, destinationPort: HOST_MESSAGE_PORT };
  const payload = writeHostMessage(message, fastpathHostKey(MUX_KEY, signedBy));
  const inner = buildUdpPacket({ source: nobody, destination: nobody, ...ports, payload });
  return encapsulate(inner, locatorOf(message.dipId), MUX_ADDRESS);
}

/** By default the DIP's port for the rule of port 80 has just closed. */
export function portReport(dipId: number, report: Partial<PortReport>, signedBy = dipId): Uint8Array {
  const content = writePortReport({ vipId: 1, port: 80, state: "restarting", avoidMs: 1_000, syn: null, ...report });
  return fromHost({ kind: PORT_REPORT, dipId, content }, signedBy);
}

export const loadReport = (dipId: number, open: number, sender = dipId): Uint8Array =>
  fromHost({ kind: MEMBER_LOADS, dipId: sender, content: writeMemberLoads([{ poolId: POOL, dipId, open }]) });
