/** [pure] Chooses the formats of the tunnel that a MUX sends in, from its setting `tunnel` and its probes of hosts. */
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat, type TunnelFormats } from "../../lib/packet/tunnel.js";
import type { HostTunnel } from "./host-tunnel.js";

export const TUNNEL_SETTINGS = ["auto", "udp", "ip-in-ip"] as const;
export type TunnelSetting = (typeof TUNNEL_SETTINGS)[number];

export interface TunnelPlan {
  /** Formats that reach each host that has answered, by its id. */
  readonly ofHosts: ReadonlyMap<number, TunnelFormats>;
  /** Format for other hosts and for MUXes: IP-in-IP, which every build accepts, unless the network drops it. */
  readonly ofOthers: TunnelFormat;
  /** Format in which hosts are to send to each other. Null: this MUX does not know yet. */
  readonly amongHosts: TunnelFormat | null;
}

export function planTunnels(
  setting: TunnelSetting,
  hosts: Iterable<{ readonly hostId: number; readonly tunnel: HostTunnel }>,
): TunnelPlan {
  const ofHosts = new Map<number, TunnelFormats>();
  if (setting !== "auto") {
    const format = setting === "udp" ? GRE_IN_UDP : IP_IN_IP;
    return { ofHosts, ofOthers: format, amongHosts: format };
  }
  let needsUdp = false;
  let needsIpInIp = false;
  let allTakeUdp = true;
  for (const { hostId, tunnel } of hosts) {
    const { formats } = tunnel;
    if (formats !== null) ofHosts.set(hostId, formats);
    needsUdp ||= tunnel.lacks(IP_IN_IP);
    needsIpInIp ||= tunnel.lacks(GRE_IN_UDP);
    allTakeUdp &&= formats !== null && formats !== IP_IN_IP;
  }
  const amongHosts = needsUdp || allTakeUdp ? GRE_IN_UDP : needsIpInIp ? IP_IN_IP : null;
  return { ofHosts, ofOthers: needsUdp ? GRE_IN_UDP : IP_IN_IP, amongHosts };
}
