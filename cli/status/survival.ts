/**
 * [pure] Finds the site's current single points of failure. Traffic needs a MUX that announces routes and a backend in
 * each pool, but no Manager. Configuration changes need a majority of the voters.
 */
import { listed } from "../../lib/core/listed.js";
import type { Backends } from "./backends.js";
import { type ClusterView, muxProblem } from "./cluster-view.js";
import { workingVoters } from "./replica-problems.js";

/** `traffic` and `changes` name the servers whose loss alone would stop them; null: they do not work even now. */
export interface Survival {
  readonly traffic: readonly string[] | null;
  readonly changes: readonly string[] | null;
  /** Reason why `traffic` may be wrong. */
  readonly unknown?: string;
  readonly vipsOnOneServer?: readonly string[];
  readonly vipsWithoutBackend?: readonly string[];
}

/** Finds the single points of failure. `backends` omitted: only MUXes and Managers count; null: they are unreadable. */
export function survivalOf(view: ClusterView, backends: readonly Backends[] | null = []): Survival {
  const announcing = view.muxes.filter(
    (row) => row.mux.state === "live" && !row.mux.drain && muxProblem(row, true).length === 0,
  );
  const changes = neededForChanges(view);
  if (announcing.length === 0) {
    const isUnknown = view.muxes.some(({ mux }) => mux.state === "unknown");
    return { traffic: null, changes, ...(isUnknown ? { unknown: "no MUX reaches a Manager that answers" } : {}) };
  }
  const onlyMux = announcing.length === 1 ? announcing.map(({ mux }) => mux.name) : [];
  if (backends === null) return { traffic: onlyMux, changes, unknown: "the pools cannot be read" };
  if (view.leader === null && backends.length > 0)
    return { traffic: onlyMux, changes, unknown: "health checks are not recorded without a majority" };
  const vipsOn = (count: number) => [
    ...new Set(backends.flatMap(({ vip, hosts }) => (hosts.length === count ? vip : []))),
  ];
  const onlyHosts = backends.flatMap(({ hosts }) => (hosts.length === 1 ? hosts : []));
  return {
    traffic: [...new Set([...onlyMux, ...onlyHosts])],
    changes,
    vipsOnOneServer: vipsOn(1),
    vipsWithoutBackend: vipsOn(0),
  };
}

/** Survival after `server` has left. `view` is from before, and `voters` are the node ids of the voters afterwards. */
export function survivalWithout(
  view: ClusterView,
  server: string,
  voters: readonly number[],
  backends: readonly Backends[] | null,
): Survival {
  const left = backends?.map(({ vip, hosts }) => ({ vip, hosts: hosts.filter((host) => host !== server) })) ?? null;
  const ofTraffic = survivalOf({ ...view, muxes: view.muxes.filter(({ mux }) => mux.name !== server) }, left);
  const rows = view.replicas.filter(({ nodeId }) => nodeId !== null && voters.includes(nodeId));
  const working = rows.filter(({ answer }) => answer !== null).map((row) => serverOf(view, row));
  return { ...ofTraffic, changes: neededOf(working, voters.length) };
}

function neededForChanges(view: ClusterView): readonly string[] | null {
  const voters = view.replicas.filter(({ membership }) => membership === "voter");
  const working = workingVoters(view.replicas, view.leader).map((row) => serverOf(view, row));
  return neededOf(working, voters.length);
}

/** Servers whose loss alone breaks the quorum; null: there is no quorum. `working`: each working voter's server. */
function neededOf(working: readonly string[], voterCount: number): readonly string[] | null {
  const isMajority = (count: number): boolean => count * 2 > voterCount;
  if (!isMajority(working.length)) return null;
  return [...new Set(working)].filter((lost) => !isMajority(working.filter((server) => server !== lost).length));
}

const serverOf = (view: ClusterView, { answer, address }: ClusterView["replicas"][number]): string =>
  answer?.serverName || serverAt(view, address);

/** Name of the MUX or host that has the address of the endpoint, or else that address. */
function serverAt({ muxes, hosts }: ClusterView, endpoint: string): string {
  const address = endpoint.replace(/^\[?(.*?)\]?:\d+$/, "$1");
  const mux = muxes.find((row) => row.mux.address === address || row.mux.addressIpv6 === address)?.mux;
  return (mux ?? hosts.find(({ host }) => host.dips.includes(address))?.host)?.name ?? address;
}

/** Text that follows the word "survives". */
export function survivalText(survival: Survival): string {
  const { traffic, changes, unknown, vipsOnOneServer = [], vipsWithoutBackend = [] } = survival;
  const any = "the loss of any one server";
  const part = (needed: readonly string[] | null): string => {
    if (needed === null) return "not working now";
    return needed.length === 0 ? any : `not the loss of ${listed(needed)}`;
  };
  const notes = [
    vipsOnOneServer.length > 0 ? ` (one server has all backends of VIP ${listed(vipsOnOneServer)})` : "",
    vipsWithoutBackend.length > 0 ? `, but no backend of VIP ${listed(vipsWithoutBackend)} is up` : "",
  ].join("");
  const ofTraffic = unknown === undefined ? part(traffic) + notes : `unknown (${unknown})`;
  return ofTraffic === any && changes?.length === 0 ? any : `traffic: ${ofTraffic}; changes: ${part(changes)}`;
}
