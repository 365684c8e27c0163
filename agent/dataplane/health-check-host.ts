/** Parts of the data plane that the health monitor needs: the members to check, and a packet path to them. */
import type { DipId, IpAddress, PoolId } from "../../lib/core/brands.js";
import type { PortRun } from "../../lib/dataplane/carried-flows.js";
import type { HostEndpointItem, HealthCheckItem } from "../../lib/dataplane/host-items.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";

/** Result of a SYN from the host to its backend. `blocked`: a security group does not let it in. */
export type PortAnswer = "open" | "refused" | "silent" | "blocked";

/** A backend port at which a client's connection has failed, and which the host must test itself. */
export interface PortCheck {
  readonly poolId: PoolId;
  readonly endpoint: HostEndpointItem;
  done(answer: PortAnswer, nowMs: number): void;
}

export interface CarrierPath {
  /** Source addresses for health checks of an agentless backend; at least one. */
  readonly sources: readonly IpAddress[];
  readonly ports: PortRun;
}

export interface HealthCheckHost {
  /** `answered`: number of the MUXes' host probes that this process has answered. */
  hostProbes?(): { readonly answered: number };
  /** Changes whenever the result of `healthChecks` changes. */
  healthChecksVersion(): number;
  healthChecks(): readonly HealthCheckItem[];
  /** Address of a DIP of this host, or null. */
  addressOf(dipId: DipId): IpAddress | null;
  /** Returns the DIP on whose link this DIP's replies arrive: port and carrier DIPs share links. Default: `dipId`. */
  linkOf?(dipId: DipId): DipId;
  /** Returns the sources for health checks of a carrier DIP, or why it has none. Null or absent: no carrier DIP. */
  carrierPathOf?(dipId: DipId): CarrierPath | string | null;
  /** Returns the source address, in the server's own subnet, for health checks of this backend, or null. */
  neighbourSourceOf(address: IpAddress): IpAddress | null;
  /** True if the DIP's security groups allow connections of the host to this TCP port. */
  letsHostIn(dipId: DipId, port: number): boolean;
  /** Returns the age in ms of the oldest flow of datagrams through a VIP, by DIP. Examines all flows. */
  oldestDatagramFlows(nowMs: number): ReadonlyMap<number, number>;
  /** Call this when a former member fails its health check. MUXes then move its UDP flows to other members. */
  backendFailed(dipId: DipId, nowMs: number): void;
  /** Returns the checks that start now. Call it with every tick. */
  dueChecks(nowMs: number): readonly PortCheck[];
  /** Call this when a health check has found a TCP port open or closed. */
  portChecked(dipId: DipId, port: number, isOpen: boolean, nowMs: number): void;
  /** Sends the host's own packets, such as health checks. Each goes to the backend that its link names. */
  processFromHost(batch: PacketBatch, nowMs: number, out: PacketBatch): void;
}
