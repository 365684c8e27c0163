/** Both ends of `RaftTransport.Probe`. Request and response are padded, so a path that loses large packets fails. */
import type { NodeId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { type Handler, type Network, unary } from "../../../lib/runtime/env.js";
import { callsOf, servedCallsOf } from "../../../lib/rpc/method.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { Obstacle, Probe } from "./transport.js";

const { v1 } = ananta.raft;
const CALL = callsOf(v1.RaftTransport, v1).probe;
const SERVED = servedCallsOf(v1.RaftTransport, v1).probe;

export async function sendProbe(
  network: Network,
  address: string,
  { from, bytes, isStalled, deadlineMs }: Probe & { readonly from: NodeId },
): Promise<Obstacle | null> {
  const channel = network.connect(address, { dedicated: true });
  try {
    const { obstacle } = await channel.call(CALL, { from, padding: new Uint8Array(bytes), isStalled }, { deadlineMs });
    return obstacle === "" ? null : obstacle === "disk" ? "disk" : "api";
  } catch (caught) {
    return AnantaError.from(caught).code === "UNIMPLEMENTED" ? "unknown" : "path";
  } finally {
    channel.close();
  }
}

export const probeHandler = (answer: (from: NodeId, probe: Probe) => Promise<Obstacle | null>): Handler =>
  unary(SERVED, async ({ from, padding, isStalled }, { deadlineMs }) => {
    const probe = { bytes: padding?.length ?? 0, isStalled: isStalled === true, deadlineMs };
    return { obstacle: (await answer((from ?? 0) as NodeId, probe)) ?? "", padding: new Uint8Array(probe.bytes) };
  });
