/** `ananta dip sockets`: the listening sockets of a backend, and the ports that rules lead to. */
import type { ananta } from "../../../proto/gen/wire.js";
import { operator } from "../methods.js";
import { answerOf, gather, type Question } from "../other-replicas.js";
import type { OperatorHandlers } from "../parts.js";
import { knownDip } from "./look-ups.js";
import { servedPorts } from "./served-ports.js";

const SOCKETS: Question<typeof operator.dipSockets, ananta.v1.MachineSockets.$Properties> = {
  method: operator.dipSockets,
  deadlineMs: 6_000, // a host answers within 5 s
  answersIn: ({ host, sockets }) => answerOf(host ?? "", sockets),
};

export const dipSockets: OperatorHandlers["dipSockets"] = async ({ replica, agentStreams }, request) => {
  const { state } = replica;
  const record = knownDip(state, request);
  const served = servedPorts(state, record.tenant, record.address).map((port) => ({ ...port }));
  const host = record.hostId === null ? null : state.host(record.hostId);
  if (host === null) return { host: "", served };
  const answers = await gather(replica, SOCKETS, request, {
    here: answerOf(host.name, await agentStreams.socketsOf(host.hostId, record.dipId)),
    isComplete: (here) => here.has(host.name),
  });
  const sockets = answers.get(host.name);
  return { host: host.name, served, ...(sockets === undefined ? {} : { sockets }) };
};
