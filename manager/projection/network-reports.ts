/**
 * Commits what one stream's MUX or host reports about its networks, if it differs from the state. One command is in
 * progress at a time, and only the newest report waits. Senders repeat their reports, so no retry is needed.
 */
import type { HostId, IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { type AddressFault, REPORTED_MAX } from "../../lib/dataplane/placement.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";
import type { Command } from "../state/commands/commands.js";

const DEADLINE_MS = 3_000;

type Replica = Pick<ReplicaView, "state" | "submit" | "whenApplied">;

export class NetworkReports {
  readonly #replica: Replica;
  /** Returns the command for the report that waits, or null if it needs none. */
  #waiting: (() => Command | null) | null = null;
  #isRunning = false;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Commits a MUX's report. Its strings are not checked here, because the leader refuses malformed ones. */
  ofMux({ name, bootId }: { readonly name: string; readonly bootId: string }, report: ananta.v1.MuxNetworks): void {
    const declared = {
      routes: report.routes,
      interfaces: report.interfaces.slice(0, REPORTED_MAX.interfaces).map((each) => ({
        name: each.name,
        addresses: each.addresses.slice(0, REPORTED_MAX.addresses),
        routers: each.routers.slice(0, REPORTED_MAX.routers) as IpAddress[],
      })),
      faults: report.faults
        .slice(0, REPORTED_MAX.faults)
        .map(({ address, cause }) => ({ address, cause }) as AddressFault),
    };
    void this.#commit(() => {
      const mux = this.#replica.state.muxes().find((each) => each.name === name && each.bootId === bootId);
      if (mux === undefined || isEqual(mux.networks, { ...mux.networks, ...declared })) return null;
      return { kind: "declare-networks", name, bootId, ...declared };
    });
  }

  ofHost(
    { hostId, incarnation }: { readonly hostId: HostId; readonly incarnation: number },
    unrouted: readonly string[],
  ): void {
    const subnets = unrouted.slice(0, REPORTED_MAX.subnets);
    void this.#commit(() => {
      const host = this.#replica.state.host(hostId);
      if (host?.incarnation !== incarnation || isEqual(host.unrouted ?? [], subnets)) return null;
      return { kind: "report-unrouted", name: host.name, incarnation, subnets };
    });
  }

  async #commit(next: () => Command | null): Promise<void> {
    const replica = this.#replica;
    this.#waiting = next;
    if (this.#isRunning || !replica.state.has("networks")) return;
    this.#isRunning = true;
    while (this.#waiting !== null) {
      const command = this.#waiting();
      this.#waiting = null;
      if (command === null) break;
      const result = await replica.submit({ origin: null, command }, DEADLINE_MS);
      if (result.ok) await replica.whenApplied(result.index, DEADLINE_MS).catch(() => undefined);
    }
    this.#isRunning = false;
  }
}
