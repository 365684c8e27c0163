/**
 * `ananta flow reset`: ends open flows of a DIP or VIP. Hosts have the authoritative NAT state: they reset both ends
 * and close the entries. MUXes remove their cached flows. Nothing is written to the log, because only current flows are
 * affected. A second request to the same host finds nothing left.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { CallContext } from "../../../lib/runtime/env.js";
import { withFields } from "../../../lib/rpc/message.js";
import { recordAction } from "../audit.js";
import { operator } from "../methods.js";
import { type Answers, gather, keyOfHost, keyOfMux, type Question } from "../other-replicas.js";
import type { Parts } from "../parts.js";
import { knownDip, knownVip } from "./look-ups.js";

type Request = ananta.v1.ResetFlowsRequest;
type Response = ananta.v1.ResetFlowsResponse.$Properties;

const countsIn = (results: Response["hosts"], keyOf: (name: string) => string): (readonly [string, number])[] =>
  (results ?? []).filter(({ answered }) => answered).map(({ name, flows }) => [keyOf(name ?? ""), flows ?? 0]);

/** Numbers of ended flows. Each flow ends once, whichever replica reaches its MUX or host first. */
const RESETS: Question<typeof operator.resetFlows, number> = {
  method: operator.resetFlows,
  deadlineMs: 1_500, // a MUX or host answers within 500 ms
  answersIn: ({ hosts, muxes }) => [...countsIn(hosts, keyOfHost), ...countsIn(muxes, keyOfMux)],
  merge: (first, second) => first + second,
};

export async function resetFlows(parts: Parts, request: Request, call: CallContext): Promise<Response> {
  const { replica, tickets } = parts;
  const { state } = replica;
  if (request.dip === "" && request.vip === "")
    throw new AnantaError("INVALID_ARGUMENT", "name a DIP or a VIP: without either, all flows of the site would end");
  const vip = request.vip === "" ? null : knownVip(state, request.vip);
  const dip = request.dip === "" ? null : knownDip(state, request);
  const filter = { vipId: vip?.vipId ?? 0, dipId: dip?.dipId ?? 0, protocol: request.protocol };
  // Subject of the audit record. A request that names no DIP names a VIP.
  const subject =
    dip === null
      ? { kind: "Vip", tenant: vip!.ref.tenant, name: vip!.ref.name }
      : { kind: "Dip", tenant: dip.tenant, name: request.dip };
  const tenant = call.identity?.tenant ?? null;
  if (tenant !== null) parts.tenantShares.useSession(tenant, Symbol("the record in the audit log"));
  const [here, isPassedOn] = await Promise.all([
    resetHere(parts, filter),
    request.onlyHere && tickets.isFromReplica(call, request.passedOnBy),
  ]);
  const counts = await tickets.during((passedOnBy) =>
    gather(replica, RESETS, withFields(request, { passedOnBy }), { here }),
  );
  if (!isPassedOn) await recordAction(replica, call, { action: "ended flows", subject });
  // A DIP without a host has no flows, so no host is asked.
  const ofDip = dip && new Set(state.withPortDips([dip.dipId]).map((id) => state.dip(id)?.hostId));
  const concerned = state
    .hosts()
    .filter(({ hostId }) => ofDip === null || ofDip.has(hostId))
    .filter((host) => tenant === null || state.dipsOn(host).some((one) => one.tenant === tenant));
  return {
    hosts: concerned
      .filter(({ dips }) => dips.length > 0)
      .map(({ name }) => resultOf(name, counts.get(keyOfHost(name)))),
    muxes: state
      .muxes()
      .filter(({ state: is }) => is === "live")
      .map(({ name }) => resultOf(name, counts.get(keyOfMux(name)))),
  };
}

async function resetHere(
  { replica, agentStreams, muxStreams }: Parts,
  filter: ananta.v1.FlowReset.$Properties,
): Promise<Answers<number>> {
  const { state } = replica;
  const counts = new Map<string, number>();
  const add = (key: string, flows: number): void => void counts.set(key, (counts.get(key) ?? 0) + flows);
  const reset = async (one: typeof filter): Promise<void> => {
    const [hosts, muxes] = await Promise.all([agentStreams.resetFlows(one), muxStreams.resetFlows(one)]);
    for (const [id, flows] of hosts) add(keyOfHost(state.host(id)?.name ?? String(id)), flows);
    for (const [name, flows] of muxes) add(keyOfMux(name), flows);
  };
  for (const dipId of filter.dipId ? state.withPortDips([filter.dipId as DipId]) : [0])
    await reset({ ...filter, dipId });
  return counts;
}

const resultOf = (name: string, flows: number | undefined): ananta.v1.FlowResetAnswer.$Properties => ({
  name,
  flows: flows ?? 0,
  answered: flows !== undefined,
});
