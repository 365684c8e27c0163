/**
 * [pure] Losses of one server that the site would not survive, as it is now. Traffic needs a MUX that announces, also
 * without Managers. Changes need a majority of the voters. Pools are not judged here.
 */
import { listed } from "../../lib/core/listed.js";
import { type ClusterView, muxProblem } from "./cluster-view.js";

/** Each field names the servers whose loss alone would stop it; null: it does not work even now. */
export interface Survival {
  readonly traffic: readonly string[] | null;
  readonly changes: readonly string[] | null;
}

export function survivalOf(view: ClusterView): Survival {
  // Without a majority a dead MUX stays live in the log, but no replica has a stream of it.
  const announcing = view.muxes.filter(
    (row) => row.mux.state === "live" && !row.mux.drain && muxProblem(row, true).length === 0,
  );
  const names = announcing.map(({ mux }) => mux.name);
  return { traffic: names.length === 0 ? null : names.length === 1 ? names : [], changes: neededForChanges(view) };
}

/** Survival after `server` has left. `view` is from before, and `voters` are the node ids of the voters afterwards. */
export function survivalWithout(view: ClusterView, server: string, voters: readonly number[]): Survival {
  const { traffic } = survivalOf({ ...view, muxes: view.muxes.filter(({ mux }) => mux.name !== server) });
  const rows = view.replicas.filter(({ nodeId }) => nodeId !== null && voters.includes(nodeId));
  const working = rows.filter(({ answer }) => answer !== null).map(({ address }) => serverAt(view, address));
  return { traffic, changes: neededOf(working, voters.length) };
}

function neededForChanges(view: ClusterView): readonly string[] | null {
  const voters = view.replicas.filter(({ membership }) => membership === "voter");
  const working = voters.filter(({ answer }) => answer?.notVoting === "").map(({ address }) => serverAt(view, address));
  return neededOf(working, voters.length);
}

/** `working` has the server of each voter that works. */
function neededOf(working: readonly string[], voterCount: number): readonly string[] | null {
  const isMajority = (count: number): boolean => count * 2 > voterCount;
  if (!isMajority(working.length)) return null;
  return [...new Set(working)].filter((lost) => !isMajority(working.filter((server) => server !== lost).length));
}

/** Name of the MUX or host that has the address of the endpoint, or else that address. */
function serverAt({ muxes, hosts }: ClusterView, endpoint: string): string {
  const address = endpoint.replace(/^\[?(.*?)\]?:\d+$/, "$1");
  const mux = muxes.find((row) => row.mux.address === address || row.mux.addressIpv6 === address)?.mux;
  return (mux ?? hosts.find(({ host }) => host.dips.includes(address))?.host)?.name ?? address;
}

/** Text that follows the word "survives". */
export function survivalText({ traffic, changes }: Survival): string {
  if (traffic?.length === 0 && changes?.length === 0) return "the loss of any one server";
  const part = (needed: readonly string[] | null): string => {
    if (needed === null) return "not working now";
    return needed.length === 0 ? "the loss of any one server" : `not the loss of ${listed(needed)}`;
  };
  return `traffic: ${part(traffic)}; changes: ${part(changes)}`;
}
