/**
 * `ananta host drain` and `undrain`. The change goes through the log like any other. The number of open connections is
 * known only to the host, which has streams to two replicas; so this replica asks the others, too.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { needsLevel } from "../../lib/core/feature-level.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { AgentStreams } from "../projection/agent-streams.js";
import { checkOrigin } from "../projection/origin.js";
import { checkName } from "../projection/registration.js";
import type { ReplicaView } from "../replica-view.js";
import { type Command, HOST_DRAIN_LEVEL } from "../state/commands/commands.js";
import { actorOf } from "./audit.js";
import { whenMuxesHave } from "./in-force.js";
import { OPERATOR_HOST_CONNECTIONS } from "./methods.js";
import { askOtherReplicas } from "./other-replicas.js";
import { onNewestState, readPoint } from "./read-state.js";
import { budget, checkReason, otherRequest, throwIfRefused } from "./operator-service.js";

/** Time limit in ms for other replicas. A host answers its replica within 500 ms or not at all. */
const OTHERS_DEADLINE_MS = 1_000;

type Connections = ananta.v1.HostConnectionsResponse.$Properties;

export class HostDrains {
  readonly #replica: ReplicaView;
  readonly #agentStreams: Pick<AgentStreams, "countConnections">;

  constructor(replica: ReplicaView, agentStreams: Pick<AgentStreams, "countConnections">) {
    this.#replica = replica;
    this.#agentStreams = agentStreams;
  }

  async drain(
    request: ananta.v1.DrainHostRequest.$Properties,
    call: CallContext,
  ): Promise<ananta.v1.DrainHostResponse.$Properties> {
    const name = checkName(request.host, "host");
    const command: Command = { kind: "drain-host", name, reason: checkReason(request.reason) };
    const done = await this.#change(request.origin, command, call);
    // The host is drained, also if this replica is behind and does not know it yet.
    const connections = onNewestState(this.#replica, call, () => this.connections({ host: name }));
    return { ...done, connections: await connections.catch(() => ({ answered: false, open: 0 })) };
  }

  undrain(
    request: ananta.v1.UndrainHostRequest.$Properties,
    call: CallContext,
  ): Promise<ananta.v1.UndrainHostResponse.$Properties> {
    const command: Command = { kind: "undrain-host", name: checkName(request.host, "host") };
    return this.#change(request.origin, command, call);
  }

  async connections(request: ananta.v1.HostConnectionsRequest.$Properties): Promise<Connections> {
    const name = checkName(request.host, "host");
    const host = this.#replica.state.hostByName(name);
    if (host === null) throw new AnantaError("NOT_FOUND", `no host is named ${name}`);
    const open = await this.#agentStreams.countConnections(host.hostId);
    if (open !== null) return { answered: true, open };
    const none = { answered: false, open: 0 };
    if (request.onlyHere === true || host.isExpired) return none;
    const others = { host: name, onlyHere: true };
    const answers = await askOtherReplicas(this.#replica, OPERATOR_HOST_CONNECTIONS, others, OTHERS_DEADLINE_MS);
    return answers.find(({ answered }) => answered) ?? none;
  }

  async #change(
    origin: ananta.v1.Origin.$Properties | null | undefined,
    command: Command,
    call: CallContext,
  ): Promise<{ index: number; changed: boolean; inForce: boolean }> {
    const { env, state } = this.#replica;
    const { clock } = env;
    const untilMs = clock.nowMs() + budget(call);
    // this replica may not have applied the latest feature level yet
    if (state.featureLevel < HOST_DRAIN_LEVEL) await readPoint(this.#replica, false, budget(call));
    if (state.featureLevel < HOST_DRAIN_LEVEL) needsLevel("host drain", HOST_DRAIN_LEVEL, state.featureLevel);
    const result = await this.#replica.submit(
      { origin: checkOrigin(origin), command, actor: actorOf(call) },
      budget(call),
    );
    throwIfRefused(result);
    if (!result.ok || (result.value.kind !== "host-drained" && result.value.kind !== "host-undrained"))
      throw otherRequest();
    const inForce = await whenMuxesHave(this.#replica, result.index, Math.max(0, untilMs - clock.nowMs()));
    return { index: result.index, changed: result.value.changed, inForce };
  }
}
