/** Parts of the data plane that the health monitor needs: the probed members, and a way to them. */
import type { DipId, IpAddress, PoolId } from "../../lib/core/brands.js";
import type { PortRun } from "../../lib/dataplane/carried-flows.js";
import type { HostEndpointItem, HealthCheckItem } from "../../lib/dataplane/host-items.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";

/** Result of a connection from the host to its backend. `blocked`: a security group does not let it in. */
export type PortAnswer = "open" | "refused" | "silent" | "blocked";

/** A port at which a client has failed, and which the host is to try itself. */
export interface PortCheck {
  readonly poolId: PoolId;
  readonly endpoint: HostEndpointItem;
  done(answer: PortAnswer, nowMs: number): void;
}

export interface CarrierPath {
  /** At least one. */
  readonly sources: readonly IpAddress[];
  readonly ports: PortRun;
}

export interface HealthCheckHost {
  /** Changes whenever the result of `healthChecks` changes. */
  healthChecksVersion(): number;
  healthChecks(): readonly HealthCheckItem[];
  /** Address of a DIP of this host, or null. */
  addressOf(dipId: DipId): IpAddress | null;
  /** DIP from whose link the answers of this one come. Port DIPs and carrier DIPs share links. Default: itself. */
  linkOf?(dipId: DipId): DipId;
  /** Sources for probes of a carrier DIP, or the reason why it has none. Null or absent: the DIP is none. */
  carrierPathOf?(dipId: DipId): CarrierPath | string | null;
  /** Source in the server's own subnet for probes of the backend with this address; null: it has none. */
  neighbourSourceOf(address: IpAddress): IpAddress | null;
  /** True if the DIP's security groups let connections of the host to this TCP port. */
  letsHostIn(dipId: DipId, port: number): boolean;
  /** Returns the age in ms of the oldest flow of datagrams through a VIP, by DIP. Examines all flows. */
  oldestDatagramFlows(nowMs: number): ReadonlyMap<number, number>;
  /** Call this when a former member fails its probes. Its flows of datagrams leave it where it takes no new ones. */
  backendFailed(dipId: DipId, nowMs: number): void;
  /** Returns the checks that start now. Call it with every tick. */
  dueChecks(nowMs: number): readonly PortCheck[];
  /** Call this when a health check has found a TCP port open or closed. */
  portChecked(dipId: DipId, port: number, isOpen: boolean, nowMs: number): void;
  /** Sends packets of the host itself, each to the backend of its link. */
  processFromHost(batch: PacketBatch, nowMs: number, out: PacketBatch): void;
}
