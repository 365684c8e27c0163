import type { ValueOf } from "../core/field-values.js";
import * as field from "./item-fields.js";

/**
 * A rule of a security group. The matching rule with the lowest priority number decides; without one the packet is
 * denied. Answers to allowed packets are allowed.
 */
export type SecurityRuleItem = ValueOf<typeof SECURITY_RULE>;
export const SECURITY_RULE = field.record({
  direction: field.oneOf(["in", "out"]),
  protocol: field.oneOf(["tcp", "udp", "icmp", "all"]),
  /** Ports "8080" or "9000-9010"; empty: all. Only for tcp and udp. */
  ports: field.texts,
  /**
   * The other end: a CIDR, "sg:tenant/name" (came through a VIP with that group), or "probe" (the host's health
   * checks).
   */
  peer: field.text,
  action: field.oneOf(["allow", "deny"]),
  /** Priority 1..4096, unique in the group and direction. */
  priority: field.number,
});
