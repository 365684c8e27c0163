/** Counts the open connections of a host, for `ananta host drain`. */
import { AnantaError } from "../../../lib/core/errors.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { checkName } from "../../projection/registration.js";
import { operator } from "../methods.js";
import { answerOf, gather, type Question } from "../other-replicas.js";
import type { Parts } from "../parts.js";

const OPEN = "open";

const CONNECTIONS: Question<typeof operator.hostConnections, number> = {
  method: operator.hostConnections,
  deadlineMs: 1_000, // a host answers within 500 ms
  answersIn: ({ answered, open }) => answerOf(OPEN, answered === true ? (open ?? 0) : null),
};

export async function hostConnections(
  { replica, agentStreams }: Parts,
  request: ananta.v1.HostConnectionsRequest.$Properties,
): Promise<ananta.v1.HostConnectionsResponse.$Properties> {
  const name = checkName(request.host, "host");
  const host = replica.state.hostByName(name);
  if (host === null) throw new AnantaError("NOT_FOUND", `no host is named ${name}`);
  const answers = await gather(replica, CONNECTIONS, request, {
    here: answerOf(OPEN, await agentStreams.countConnections(host.hostId)),
    isComplete: (here) => here.has(OPEN) || host.isExpired,
  });
  return { answered: answers.has(OPEN), open: answers.get(OPEN) ?? 0 };
}
