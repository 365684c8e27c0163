/**
 * `ananta flow reset`: ends open flows of a DIP or VIP. Hosts have the authoritative NAT state: they reset both ends
 * and close the entries. MUXes remove their cached flows. Nothing is written to the log, because only current flows are
 * affected. MUXes and hosts have streams to only two replicas, so the other replicas are asked as well. A second
 * request to the same host finds nothing left.
 */
import { parseIpAddress } from "../../../lib/core/address.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { CallContext } from "../../../lib/runtime/env.js";
import type { AgentStreams } from "../../projection/agent-streams.js";
import type { MuxStreams } from "../../projection/mux-streams.js";
import type { ReplicaView } from "../../replica-view.js";
import { isVip, type VipObject } from "../../state/vip-map.js";
import { isFromReplica, recordAction } from "../audit.js";
import { OPERATOR_RESET_FLOWS } from "../methods.js";
import { askOtherReplicas } from "../other-replicas.js";

type Request = ananta.v1.ResetFlowsRequest.$Properties;
type Response = ananta.v1.ResetFlowsResponse.$Properties;

/** Time limit in ms for other replicas. Hosts and MUXes answer a replica within 500 ms or not at all. */
const OTHERS_DEADLINE_MS = 1_500;

export class ResetFlows {
  readonly #replica: ReplicaView;
  readonly #muxStreams: MuxStreams;
  readonly #agentStreams: AgentStreams;

  constructor(replica: ReplicaView, muxStreams: MuxStreams, agentStreams: AgentStreams) {
    this.#replica = replica;
    this.#muxStreams = muxStreams;
    this.#agentStreams = agentStreams;
  }

  async reset(request: Request, call: CallContext): Promise<Response> {
    const filter = this.#filter(request);
    const subject = this.#subject(request); // before the flows end: afterwards the VIP may be gone
    const { state } = this.#replica;
    const dip = (request.dip ?? "") === "" ? null : this.#dip(request);
    const [hosts, muxes] = await Promise.all([
      this.#agentStreams.resetFlows(filter),
      this.#muxStreams.resetFlows(filter),
    ]);
    const hostCounts = new Map([...hosts].map(([id, flows]) => [state.host(id)?.name ?? String(id), flows]));
    const muxCounts = new Map(muxes);
    if (request.onlyHere !== true) await this.#askOthers(request, hostCounts, muxCounts);
    if (request.onlyHere !== true || !isFromReplica(this.#replica, call, request))
      await recordAction(this.#replica, call, { action: "ended flows", subject });
    // A DIP without a host has no flows, so no host is asked.
    const tenant = call.identity?.tenant ?? null;
    const concerned = state
      .hosts()
      .filter(({ hostId }) => dip === null || hostId === dip.hostId)
      .filter(({ dips }) => tenant === null || dips.some((id) => state.dip(id)?.tenant === tenant));
    return {
      hosts: concerned.filter(({ dips }) => dips.length > 0).map(({ name }) => answerOf(name, hostCounts)),
      muxes: state
        .muxes()
        .filter(({ state: is }) => is === "live")
        .map(({ name }) => answerOf(name, muxCounts)),
    };
  }

  async #askOthers(request: Request, hosts: Map<string, number>, muxes: Map<string, number>): Promise<void> {
    const add = (counts: Map<string, number>, answers: Response["hosts"]): void => {
      for (const { name, flows, answered } of answers ?? [])
        if (answered === true) counts.set(name ?? "", (counts.get(name ?? "") ?? 0) + (flows ?? 0));
    };
    const question = { ...request, onlyHere: true, passedOnBy: this.#replica.bootId };
    for (const answer of await askOtherReplicas(this.#replica, OPERATOR_RESET_FLOWS, question, OTHERS_DEADLINE_MS)) {
      add(hosts, answer.hosts);
      add(muxes, answer.muxes);
    }
  }

  /** Machine or VIP whose flows ended, for the history of changes. */
  #subject({ tenant, dip, vip }: Request): { kind: string; tenant: string; name: string } {
    if (dip) return { kind: "Dip", tenant: tenant || "default", name: dip };
    const object = this.#vip(vip ?? "");
    return { kind: "Vip", tenant: object.ref.tenant, name: object.ref.name };
  }

  #filter(request: Request): { vipId: number; dipId: number; protocol: ananta.v1.Protocol } {
    const protocol = request.protocol ?? ananta.v1.Protocol.PROTOCOL_UNSPECIFIED;
    if ((request.dip ?? "") === "" && (request.vip ?? "") === "")
      throw new AnantaError("INVALID_ARGUMENT", "name a DIP or a VIP: without either, all flows of the site would end");
    return { vipId: this.#vipId(request.vip ?? ""), dipId: this.#dipId(request), protocol };
  }

  #dipId(request: Request): number {
    return (request.dip ?? "") === "" ? 0 : this.#dip(request).dipId;
  }

  #dip(request: Request): NonNullable<ReturnType<ReplicaView["state"]["dipAt"]>> {
    const [dip, tenant] = [request.dip ?? "", request.tenant ?? ""];
    const address = parseIpAddress(dip);
    if (address === null) throw new AnantaError("INVALID_ARGUMENT", `dip: "${dip}" is not an IP address`);
    const of = tenant === "" ? "default" : tenant;
    const found = this.#replica.state.dipAt(of, address);
    if (found === null) throw new AnantaError("NOT_FOUND", `DIP ${of}/${address} is not known`);
    return found;
  }

  #vipId(vip: string): number {
    return vip === "" ? 0 : this.#vip(vip).vipId;
  }

  #vip(vip: string): VipObject {
    const address = parseIpAddress(vip);
    if (address === null) throw new AnantaError("INVALID_ARGUMENT", `vip: "${vip}" is not an IP address`);
    const found = this.#replica.state
      .objects("Vip", null)
      .find((object) => isVip(object) && object.spec.address === address);
    if (found === undefined || !isVip(found)) throw new AnantaError("NOT_FOUND", `no Vip has the address ${address}`);
    return found;
  }
}

const answerOf = (name: string, counts: ReadonlyMap<string, number>): ananta.v1.FlowResetAnswer.$Properties => {
  const flows = counts.get(name);
  return { name, flows: flows ?? 0, answered: flows !== undefined };
};
