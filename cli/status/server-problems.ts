/** Problems that only a site of `ananta init` has, and the commands that fix them. */
import type { Client } from "../../lib/client/client.js";
import { servers } from "../../lib/client/methods.js";
import type { ananta } from "../../proto/gen/wire.js";
import { rotationProblems } from "../certs/site-keys.js";
import type { ClusterView } from "./cluster-view.js";

const LIST_MS = 2_000;

export async function withServerProblems(client: Client, view: ClusterView): Promise<ClusterView> {
  if (view.best === null) return view;
  const { servers: joined, authority } = await client
    .channel(view.best.endpoint)
    .call(servers.listServers, { stale: true }, { deadlineMs: LIST_MS })
    .catch(() => ({ servers: [], authority: null })); // older Managers have no list, and not every caller may read it
  const problems = joined.flatMap((server) => movedText(server, view));
  if (authority) problems.push(...rotationProblems({ authority, servers: joined }));
  if (view.leader === null && view.replicas.some(({ note }) => note.includes("has missed a rotation")))
    problems.push("other Managers run with another CA; ananta ca show there says what this server needs");
  else if (joined.length > 0 && view.leader === null)
    problems.push("if the missing Managers are gone for good, run on a server that is left: ananta recover");
  return withProblems(view, problems);
}

export function withProblems(view: ClusterView, problems: readonly string[]): ClusterView {
  if (problems.length === 0) return view;
  return {
    ...view,
    health: view.health === "healthy" ? "degraded" : view.health,
    problems: [...view.problems, ...problems],
  };
}

/** Detects a server whose IP address has changed: its MUX and Host Agent already report the new address. */
function movedText({ name, address, leaving }: ananta.v1.Server, { muxes, hosts }: ClusterView): readonly string[] {
  const mux = muxes.find((row) => row.mux.name === name && row.connectedTo.length > 0)?.mux;
  const dips = hosts.find((row) => row.host.name === name && row.connectedTo.length > 0)?.host.dips ?? [];
  // Require that MUX and host agree on the new address: an operator may have configured either differently.
  if (leaving || mux === undefined || dips.includes(address) || !dips.includes(mux.address)) return [];
  return [`server ${name} has joined as ${address}, and is at ${mux.address} now; run there: ananta readdress`];
}
