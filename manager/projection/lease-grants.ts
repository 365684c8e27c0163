/**
 * Grants the leases of active members in fenced pools. Any replica may do so: it confirms a term after a linearizable
 * read, and stores nothing. `stages/handovers.ts` says why that is enough.
 */
import type { HostId } from "../../lib/core/brands.js";
import { LEASE_MS } from "../../lib/core/lease-time.js";
import type { PoolTerm } from "../../lib/dataplane/member-facts.js";
import type { ananta } from "../../proto/gen/wire.js";
import { readPoint } from "../api/read-state.js";
import type { ReplicaView } from "../replica-view.js";
import { poolTerms } from "./declared-terms.js";

/** Maximum number of unanswered requests of a stream. An agent sends five per lease period, plus short bursts. */
const OPEN_MAX = 16;

/** Answers the requests of one stream. Without a majority there is no answer. */
export class LeaseGrants {
  readonly #replica: ReplicaView;
  readonly #send: (leases: ananta.v1.Leases.$Properties) => void;
  #open = 0;

  constructor(replica: ReplicaView, send: (leases: ananta.v1.Leases.$Properties) => void) {
    this.#replica = replica;
    this.#send = send;
  }

  /** Grants leases for those of the host's terms that are current. Throws INVALID_ARGUMENT. */
  receive(hostId: HostId, { id, terms }: ananta.v1.Leases): void {
    const wanted = poolTerms(terms, "leases.terms");
    if (this.#open === OPEN_MAX) return;
    this.#open++;
    const isInForce = ({ poolId, epoch, dipId }: PoolTerm): boolean => {
      const { state } = this.#replica;
      if (state.restoredPool(poolId)?.isWaiting === true) return false;
      const active = state.activeMember(poolId);
      return active?.epoch === epoch && active.dipId === dipId && active.hostId === hostId && !active.handover;
    };
    void readPoint(this.#replica, false, LEASE_MS)
      .then(
        () => {
          const granted = wanted.filter(isInForce);
          this.#send({ id, terms: granted, leaseMs: granted.map(({ poolId }) => this.#replica.state.leaseMs(poolId)) });
        },
        () => undefined,
      )
      .finally(() => this.#open--);
  }
}
