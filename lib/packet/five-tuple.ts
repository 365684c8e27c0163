/** The five-tuple of a flow as text and numbers for logs and messages. Tables and pipelines hold it as numbers only. */
import type { IpAddress } from "../core/brands.js";

export interface FiveTuple {
  /** IANA number: 6 TCP, 17 UDP. */
  readonly protocol: number;
  readonly source: IpAddress;
  readonly sourcePort: number;
  readonly destination: IpAddress;
  readonly destinationPort: number;
}
