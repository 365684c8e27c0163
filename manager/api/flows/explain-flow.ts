/**
 * `ananta flow explain`: shows which rule and DIP a packet of a flow gets, and why. `flow-decision` computes the
 * decision. The MUXes report whether the flow is in their table, which may override the hash while a pool changes.
 */
import { parseIpAddress } from "../../../lib/core/address.js";
import type { DipId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { pick } from "../../../lib/core/present.js";
import { checkProtocol } from "../../projection/range-wire.js";
import type { ReplicaView } from "../../replica-view.js";
import { type FlowDecision, type FlowTuple, decideFlow } from "./flow-decision.js";
import { operator } from "../methods.js";
import { type Answers, gather, type Question } from "../other-replicas.js";
import type { OperatorHandlers, Parts } from "../parts.js";
import { addressIn } from "./look-ups.js";

type MuxView = ananta.v1.MuxFlowView.$Properties;

const MUX_VIEWS: Question<typeof operator.explainFlow, MuxView> = {
  method: operator.explainFlow,
  deadlineMs: 1_000, // a MUX answers within 500 ms
  answersIn: ({ muxes }) => (muxes ?? []).filter(({ answered }) => answered).map((view) => [view.mux ?? "", view]),
};

export const explainFlow: OperatorHandlers["explainFlow"] = async ({ replica, muxStreams }, request) => {
  const flow = checkFlow(request.flow ?? {});
  const { state } = replica;
  const live = state.muxes().filter((mux) => mux.state === "live");
  const views = await gather(replica, MUX_VIEWS, request, {
    here: askMuxes(replica, muxStreams, request.flow ?? {}),
    isComplete: (here) => live.every(({ name }) => here.has(name)),
  });
  const { steps, dipId } = withFlowTables(replica, decideFlow(state, flow), [...views.values()]);
  const dip = dipId === null ? null : state.dip(dipId);
  const record = dip === null || dip.member ? dip : state.dipAt(dip.tenant, dip.address);
  const hostId = record?.hostId ?? null;
  const host = hostId === null ? null : state.host(hostId);
  const hop =
    host === null
      ? []
      : [
          {
            what: "host",
            found: `${host.name} (${record?.locator ?? ""}) takes the outer header off and ${dip?.member ? "carries it to the backend, from its own address" : "hands it over"}`,
          },
        ];
  const silent = (mux: string): MuxView => ({ mux, answered: false, reason: "it answered no replica in time" });
  return {
    steps: [...steps, ...hop],
    dip: dip?.address ?? "",
    host: host?.name ?? "",
    muxes: live.map(({ name }) => views.get(name) ?? silent(name)),
  };
};

/** Corrects the decision by the MUXes' flow tables, because a MUX may have chosen another member than the hash. */
function withFlowTables({ state }: ReplicaView, decision: FlowDecision, views: readonly MuxView[]): FlowDecision {
  const { steps, dipId, isDispatched } = decision;
  const view = views.find(({ inFlowTable, dip }) => inFlowTable && dip);
  const address = parseIpAddress(view?.dip ?? "");
  const owner = isDispatched && dipId !== null ? state.dip(dipId) : null;
  const carrier = state.dip((view?.carrierId ?? 0) as DipId);
  const member = carrier ?? (owner === null || address === null ? null : state.dipAt(owner.tenant, address));
  if (member === null) return decision;
  const step = { what: "flow-table", found: `${view?.mux ?? ""} sends this connection to ${member.address}` };
  return { steps: [...steps, step], dipId: member.dipId };
}

/** Address of the DIP in a MUX's answer. A MUX of an older build names only its locator. */
function addressOf({ state }: ReplicaView, { dip, dipId }: ananta.v1.MuxFlowAnswer): string {
  const locator = parseIpAddress(dip);
  return (state.dip(dipId as DipId) ?? (locator === null ? null : state.dipAtLocator(locator)))?.address ?? dip;
}

async function askMuxes(
  replica: ReplicaView,
  muxStreams: Parts["muxStreams"],
  flow: ananta.v1.FiveTuple.$Properties,
): Promise<Answers<MuxView>> {
  const views = new Map<string, MuxView>();
  for (const [mux, answer] of await muxStreams.explainFlow(flow))
    views.set(mux, {
      mux,
      answered: true,
      inFlowTable: answer.inFlowTable,
      dip: addressOf(replica, answer),
      ...(replica.state.dip(answer.dipId as DipId)?.member && { carrierId: answer.dipId }),
      ...pick(answer, "reason", "packets", "countsAll", "hasReset", "resetMsAgo", "vipPackets"),
    });
  return views;
}

/** Throws INVALID_ARGUMENT for anything but a TCP or UDP flow between two addresses of one family. */
export function checkFlow(flow: ananta.v1.FiveTuple.$Properties): FlowTuple {
  const port = (value: number | null | undefined, where: string): number => {
    const number = value ?? 0;
    if (number < 1 || number > 65_535)
      throw new AnantaError("INVALID_ARGUMENT", `${where}: ${number} is not a port; use 1 to 65535`);
    return number;
  };
  const source = addressIn(flow.source, "flow.source");
  const destination = addressIn(flow.destination, "flow.destination");
  if (source.includes(":") !== destination.includes(":"))
    throw new AnantaError("INVALID_ARGUMENT", `flow: ${source} and ${destination} are of two address families`);
  return {
    protocol: checkProtocol(flow.protocol, "flow.protocol"),
    source,
    sourcePort: port(flow.sourcePort, "flow.source_port"),
    destination,
    destinationPort: port(flow.destinationPort, "flow.destination_port"),
  };
}
