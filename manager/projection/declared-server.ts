/**
 * Commits the addresses of a host's server, from the newest list of DIPs on one stream. They wait here for a feature
 * level that can store them, so that an upgraded site has carriers without a restart of its agents.
 */
import { parseIpAddress } from "../../lib/core/address.js";
import type { HostId } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { SERVER_ADDRESSES_MAX } from "../../lib/core/backend.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";
import type { HostServer } from "../state/hosts-and-muxes.js";

const DEADLINE_MS = 3_000;

const addressesIn = (texts: readonly string[]): HostServer["addresses"] =>
  [...new Set(texts.flatMap((text) => parseIpAddress(text) ?? []))].slice(0, SERVER_ADDRESSES_MAX);

export class DeclaredServer {
  readonly #replica: Pick<ReplicaView, "state" | "submit">;
  /** Addresses still to commit. Cleared once stored, so that they do not overwrite newer ones from another stream. */
  #waiting: { readonly server: HostServer; readonly revision: number } | null = null;
  #isRunning = false;

  constructor(replica: ReplicaView) {
    this.#replica = replica;
  }

  receive(dips: readonly ananta.v1.HostDip[], revision: number): void {
    const own = dips.filter(({ serverAddresses }) => serverAddresses.length > 0);
    const locators = addressesIn(own.map(({ address, locator }) => locator || address));
    const addresses = addressesIn(own.flatMap(({ serverAddresses }) => serverAddresses));
    this.#waiting = { server: { locators, addresses }, revision };
  }

  /** Submits the waiting addresses. Call it after `receive`, and with every heartbeat to retry after failures. */
  commit({ hostId, incarnation }: { readonly hostId: HostId; readonly incarnation: number }): void {
    const { state } = this.#replica;
    const [waiting, host] = [this.#waiting, state.host(hostId)];
    if (waiting === null || this.#isRunning || host === null || !state.has("agentlessMembers")) return;
    const isStored = isEqual(host.server ?? { locators: [], addresses: [] }, waiting.server);
    if (isStored || waiting.revision < (host.declared?.revision ?? 0)) {
      this.#waiting = null;
      return;
    }
    this.#isRunning = true;
    const command = { kind: "declare-server", name: host.name, incarnation, ...waiting.server } as const;
    void this.#replica.submit({ origin: null, command }, DEADLINE_MS).then(({ ok }) => {
      this.#isRunning = false;
      if (ok && this.#waiting === waiting) this.#waiting = null;
    });
  }
}
