/** `ananta dip sockets`: the listening sockets of a machine, and the ports that rules lead to. */
import { parseIpAddress } from "../../../lib/core/address.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { AgentStreams } from "../../projection/agent-streams.js";
import type { ReplicaView } from "../../replica-view.js";
import { OPERATOR_DIP_SOCKETS } from "../methods.js";
import { askOtherReplicas } from "../other-replicas.js";
import { servedPorts } from "./served-ports.js";

/** Time limit in ms for other replicas. A host answers its replica within 5 s or not at all. */
const OTHERS_DEADLINE_MS = 6_000;

export class DipSockets {
  readonly #replica: ReplicaView;
  readonly #agentStreams: Pick<AgentStreams, "socketsOf">;

  constructor(replica: ReplicaView, agentStreams: Pick<AgentStreams, "socketsOf">) {
    this.#replica = replica;
    this.#agentStreams = agentStreams;
  }

  async read(request: ananta.v1.DipSocketsRequest.$Properties): Promise<ananta.v1.DipSocketsResponse.$Properties> {
    const { state } = this.#replica;
    const tenant = request.tenant || "default";
    const address = parseIpAddress(request.dip ?? "");
    if (address === null) throw new AnantaError("INVALID_ARGUMENT", `dip: "${request.dip ?? ""}" is not an IP address`);
    const place = state.dipAt(tenant, address);
    if (place === null) throw new AnantaError("NOT_FOUND", `DIP ${tenant}/${address} is not known`);
    const served = servedPorts(state, tenant, address).map((port) => ({ ...port }));
    const host = place.hostId === null ? null : state.host(place.hostId);
    if (host === null) return { host: "", served };
    let sockets = await this.#agentStreams.socketsOf(host.hostId, place.dipId);
    if (sockets === null && request.onlyHere !== true) {
      const question = { tenant, dip: address, onlyHere: true };
      const answers = await askOtherReplicas(this.#replica, OPERATOR_DIP_SOCKETS, question, OTHERS_DEADLINE_MS);
      sockets = answers.find((answer) => answer.sockets)?.sockets ?? null;
    }
    return { host: host.name, served, ...(sockets === null ? {} : { sockets }) };
  }
}
