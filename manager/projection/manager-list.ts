/** Sends the addresses of the Managers on one stream when their membership, CA or feature level has changed. */
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";

type Replica = Pick<ReplicaView, "raft" | "members" | "config" | "state" | "appliedIndex">;

export class ManagerListChanges {
  readonly #replica: Replica;
  #sentIndex = 0;
  #sentGeneration = 1;
  #sentLevel = 0;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Fields for the next beat; empty when nothing has changed. */
  take(): { readonly managers?: ananta.v1.ManagerList.$Properties } {
    const index = this.#replica.raft().membershipIndex();
    const { servers, featureLevel } = this.#replica.state;
    const { generation, rotation } = servers;
    const level = featureLevel >= LEVEL_OF.keys && !servers.isEmpty ? featureLevel : 0;
    if (index === this.#sentIndex && generation === this.#sentGeneration && level === this.#sentLevel) return {};
    const members = this.#replica.members();
    // A membership is in force once it is appended. The state may not yet have the join of a learner's server.
    if (members.some(({ role }) => role !== "voter") && this.#replica.appliedIndex() < index) return {};
    this.#sentIndex = index;
    this.#sentGeneration = generation;
    this.#sentLevel = level;
    // Learners may lag and are left out, except on joined servers: one of those may soon be the only voter.
    const joined = new Set(servers.members().map(({ nodeId }) => nodeId));
    const addresses = members
      .filter(({ nodeId, role, apiAddress }) => (role === "voter" || joined.has(nodeId)) && apiAddress !== "")
      .map(({ apiAddress }) => apiAddress);
    return (index === 0 && rotation === null && level === 0) || addresses.length === 0
      ? {}
      : {
          managers: {
            addresses,
            index,
            clusterEpoch: this.#replica.config.clusterEpoch,
            ...(rotation && { authority: rotation.certificate }),
            ...(level > 0 && { featureLevel: level }),
          },
        };
  }
}
