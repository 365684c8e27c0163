import type { Addresses } from "../../lab/site/plan.js";

/** A load balancer. Its processes are the units of the servers in `site.ts`. */
export interface Variant {
  readonly name: "ananta" | "agentless" | "haproxy" | "nftables";
  readonly title: string;
  readonly hasUdp: boolean;
  /** Addresses from which outbound calls may reach the partner. Empty: it gets no such calls. */
  readonly outboundSources: readonly Addresses[];
  start(): Promise<void>;
  /** Resolves when its control plane works, if it has one. */
  untilHealthy?(): Promise<unknown>;
  /** Returns the TCP connections that it lists as open. */
  openConnections?(): Promise<readonly string[]>;
}
