/** Edits of a VIP with a rule and inbound NAT. Pools "left" and "right" have two backends each. */
import type { Edit, FixedField, Spec } from "./edit.js";

export const VIP_BASE: Spec = {
  rules: [{ name: "web", protocol: "tcp", port: 80, pool: "left", backendPort: 8080 }],
  inboundNat: [{ name: "console", protocol: "tcp", ports: "2000-2003", pool: "left", backendPort: 8080 }],
};

export const VIP_FIXED: readonly FixedField[] = [
  { field: "address", to: { address: "203.0.113.250" } },
  { field: "addressPool", to: { addressPool: "other" } },
  { field: "family", to: { family: "ipv6" } },
];

export const VIP_EDITS: readonly Edit[] = [
  { field: "scope", to: { scope: "internal" } },
  { field: "adminState", to: { adminState: "down" }, open: "end", fresh: "fail" },
  { field: "hairpin", to: { hairpin: "drop" } },
  { field: "ping", to: { ping: false } },
  { field: "closedPorts", to: { closedPorts: "reject" } },
  { field: "reach", to: { reach: "region" }, fresh: "fail" }, // the clients are in no region
  { field: "description", to: { description: "the shop" } },
  { field: "securityGroups", to: { securityGroups: ["nobody"] }, fresh: "fail" },
  { field: "overload", to: { overload: { action: "none", restoreAfterSeconds: 60 } } },
  { field: "overload.action", to: { "overload.action": "none" } },
  { field: "overload.restoreAfterSeconds", to: { "overload.restoreAfterSeconds": 600 } },
  { field: "rules", to: { rules: [] }, open: "end", fresh: "fail" },
  { field: "rules.name", to: { "rules.0.name": "site" } },
  { field: "rules.protocol", to: { "rules.0.protocol": "udp" }, open: "end", fresh: "fail" },
  { field: "rules.port", to: { "rules.0.port": 81 }, open: "end", freshPort: 81 },
  { field: "rules.endPort", to: { "rules.0.port": 8080, "rules.0.endPort": 8081 }, open: "end", freshPort: 8081 },
  { field: "rules.pool", to: { "rules.0.pool": "right" } },
  { field: "rules.backendPort", to: { "rules.0.backendPort": 8081 } },
  { field: "rules.distribution", to: { "rules.0.distribution": "clientIp" }, movesSlots: true },
  {
    field: "rules.floatingIp",
    to: { "rules.0.floatingIp": true, "rules.0.backendPort": undefined },
    fresh: "untried", // the backends of the test do not hold the VIP
  },
  { field: "rules.idleSeconds", to: { "rules.0.idleSeconds": 60 } },
  { field: "rules.idleReset", to: { "rules.0.idleReset": false } },
  { field: "rules.fastpath", to: { "rules.0.fastpath": false } },
  { field: "rules.sendFirst", to: { "rules.0.protocol": "tcp_udp", "rules.0.sendFirst": true } },
];

/** As above, with connections to the first port of inbound NAT. */
export const NAT_EDITS: readonly Edit[] = [
  { field: "inboundNat", to: { inboundNat: [] }, open: "end", fresh: "fail" },
  { field: "inboundNat.name", to: { "inboundNat.0.name": "ssh" } },
  { field: "inboundNat.protocol", to: { "inboundNat.0.protocol": "udp" }, open: "end", fresh: "fail" },
  { field: "inboundNat.ports", to: { "inboundNat.0.ports": "2100-2103" }, open: "end", freshPort: 2100 },
  { field: "inboundNat.pool", to: { "inboundNat.0.pool": "right" } },
  { field: "inboundNat.backendPort", to: { "inboundNat.0.backendPort": 8081 } },
];
