/**
 * Mirror sessions: the host of a machine sends copies of all its packets to another machine of the same tenant
 * (docs/decisions/0037-mirror-in-vxlan.md).
 */
import type { IpAddress } from "../../../lib/core/brands.js";

/** First feature level with mirror sessions. */
export const MIRROR_SESSION_LEVEL = 5;

export interface MirrorSessionSpec {
  /** DIP of the machine whose packets are copied. */
  readonly dip: IpAddress;
  /** DIP of the machine that gets the copies. */
  readonly target: IpAddress;
  /** End of the session, as `parseUtcTime` reads it. */
  readonly until: string;
  /** VXLAN network identifier of the copies, 1..16777215. */
  readonly vni: number;
  /** Maximum number of bytes copied of a packet, 64..65535. */
  readonly packetBytes: number;
  /** Maximum number of packets copied per second, 1..100000. The others are left out and counted. */
  readonly packetsPerSecond: number;
}
