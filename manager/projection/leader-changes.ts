/** Adds the leader's address to the heartbeats of one stream when the leader has changed. */
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";

export class LeaderChanges {
  readonly #replica: Pick<ReplicaView, "leader" | "members">;
  #sentTerm = 0;

  constructor(replica: Pick<ReplicaView, "leader" | "members">) {
    this.#replica = replica;
  }

  /** Fields for the next beat; empty when nothing has changed or no leader is known. */
  take(): { readonly leader?: ananta.v1.ManagerLeader.$Properties } {
    const leader = this.#replica.leader();
    if (leader === null || leader.term === this.#sentTerm) return {};
    const address = this.#replica.members().find(({ nodeId }) => nodeId === leader.nodeId)?.apiAddress ?? "";
    if (address === "") return {}; // a member whose address has not been applied here yet
    this.#sentTerm = leader.term;
    return { leader: { address, term: leader.term } };
  }
}
