/** Edits of `outbound`. Each row has its own backend, which opens connections through the row's VIP. */
import type { Edit, Spec } from "./edit.js";

/** `pools` names the pool with the row's backend. */
export const outboundBase = (pool: string): Spec => ({ outbound: { pools: [pool], maxPorts: 512 } });

export const OUTBOUND_EDITS: readonly Edit[] = [
  { field: "outbound", to: { outbound: undefined }, fresh: "fail" },
  { field: "outbound - another VIP has it", to: { outbound: undefined }, moves: true },
  { field: "outbound.pools", to: { "outbound.pools": ["left"] }, fresh: "fail" },
  { field: "outbound.maxPorts", to: { "outbound.maxPorts": 8 } },
  { field: "outbound.minPorts", to: { "outbound.minPorts": 64 } },
  { field: "outbound.selection", to: { "outbound.selection": "paired" } },
  { field: "outbound.udpMapping", to: { "outbound.udpMapping": "endpointIndependent" } },
  { field: "outbound.tcpIdleSeconds", to: { "outbound.tcpIdleSeconds": 60 } },
  { field: "outbound.udpIdleSeconds", to: { "outbound.udpIdleSeconds": 120 } },
  { field: "outbound.idleReset", to: { "outbound.idleReset": false } },
  { field: "outbound.onExhaustion", to: { "outbound.onExhaustion": "drop" } },
  { field: "outbound.queueSeconds", to: { "outbound.queueSeconds": 0 } },
  { field: "outbound.destinations", to: { "outbound.destinations": ["192.0.2.0/24"] } },
  { field: "outbound.except", to: { "outbound.except": ["192.0.2.0/24"] }, fresh: "fail" },
  { field: "outbound.priority", to: { "outbound.priority": 1 } },
];
