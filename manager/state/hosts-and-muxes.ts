/** Records of hosts and MUXes in the state machine. */
import type { DipId, HostId, IpAddress, LogIndex, MuxId } from "../../lib/core/brands.js";
import * as field from "./commands/command-fields.js";
import type { AddressFault, MuxInterface } from "../../lib/dataplane/placement.js";

export interface Host {
  readonly hostId: HostId;
  readonly name: string;
  readonly incarnation: number;
  readonly bootId: string;
  /** Boot ids of at most 8 earlier processes, newest first. These processes cannot register any more. */
  readonly formerBootIds: readonly string[];
  readonly dips: readonly DipId[];
  /** Revision of the agent's newest list of DIPs, and the log entry that stored it. Absent: its lists have none. */
  readonly declared?: { readonly revision: number; readonly index: LogIndex };
  /** True: the host answers neither MUXes nor Managers, so its DIPs get no new flows. */
  readonly isExpired: boolean;
  /**
   * Wall clock of the leader in ms since 1970 when the host expired. Present from feature level 2 on; existing UDP
   * flows then move to other DIPs, too.
   */
  readonly silentSinceMs?: number;
  /** Drain by an operator. It persists over restarts of the agent. */
  readonly drain?: HostDrain;
  /** Subnets with VIPs to which the host has no route, and default routes that it has lost. Absent: none. */
  readonly unrouted?: readonly string[];
  /** Present if the host's server is itself one of its DIPs. Only then can the host carry agentless members. */
  readonly server?: HostServer;
  readonly registeredIndex: LogIndex;
}

export interface HostServer {
  /** Locators of the DIPs that are the server itself. */
  readonly locators: readonly IpAddress[];
  /** Addresses of the server's NICs. */
  readonly addresses: readonly IpAddress[];
}

export interface HostDrain {
  readonly reason: string;
  /** Cluster time in ms. */
  readonly sinceMs: number;
}

export interface Mux {
  readonly muxId: MuxId;
  readonly name: string;
  readonly incarnation: number;
  readonly bootId: string;
  /** See `Host.formerBootIds`. */
  readonly formerBootIds: readonly string[];
  readonly address: IpAddress;
  /** Outer source address for packets to IPv6 locators. Absent: the MUX cannot reach them. */
  readonly addressIpv6?: IpAddress;
  readonly capacity: MuxCapacity;
  /** `muxSafeIndex` waits for `live` MUXes, not for `lost` and `left` ones. */
  readonly state: "live" | "lost" | "left";
  readonly joinedIndex: LogIndex;
  /** Drain by an operator. It persists over restarts of the MUX. */
  readonly drain?: MuxDrain;
  /** Networks that the MUX last declared. Absent: it has declared none, or it runs in the simulated network. */
  readonly networks?: MuxNetworks;
}

export interface MuxNetworks {
  /** How the MUX announces VIPs: `routes.kind` of its settings. */
  readonly routes: string;
  /** The first interface is `io.interface` of the MUX's settings; the others are its secondary interfaces. */
  readonly interfaces: readonly MuxInterface[];
  readonly faults: readonly AddressFault[];
  /** Subnets that contain VIPs and have gone from the secondary interfaces. Their VIPs must not change network. */
  readonly formerSubnets: readonly string[];
}

export const MUX_CAPACITY = field.inline({
  rules: field.count,
  snatRanges: field.count,
  /** True if the MUX forwards IPv6. Absent: only IPv4. */
  ipv6: field.absentAs(false, field.flag),
});

export type MuxCapacity = field.ValueOf<typeof MUX_CAPACITY>;

export interface MuxDrain {
  readonly reason: string;
  /** Cluster time in ms. */
  readonly sinceMs: number;
}
