/**
 * A rule of a security group. The matching rule with the lowest priority number decides; without one the packet is
 * denied. Answers to allowed packets are allowed.
 */
export interface SecurityRuleItem {
  readonly direction: "in" | "out";
  readonly protocol: "tcp" | "udp" | "icmp" | "all";
  /** Ports "8080" or "9000-9010"; empty: all. Only for tcp and udp. */
  readonly ports: readonly string[];
  /**
   * The other end: a CIDR, "sg:tenant/name" (came through a VIP with that group), or "probe" (the host's health
   * checks).
   */
  readonly peer: string;
  readonly action: "allow" | "deny";
  /** Priority 1..4096, unique in the group and direction. */
  readonly priority: number;
}
