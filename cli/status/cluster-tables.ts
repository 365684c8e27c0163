/** Replicas, MUXes and hosts as tables and documents. */
import { pick } from "../../lib/core/present.js";
import { API_VERSION } from "../../lib/objects/kinds.js";
import type { HostRow, MuxRow, ReplicaRow } from "./cluster-rows.js";
import type { ClusterView } from "./cluster-view.js";
import { listText } from "../objects/object-columns.js";
import { hostFault } from "./host-problems.js";
import { formatDuration } from "../terminal/durations.js";
import type { Document } from "../terminal/output.js";
import { stateCell } from "../terminal/style.js";
import type { Cell } from "../terminal/table.js";
import { ananta } from "../../proto/gen/wire.js";

/** One replica, MUX or host: its name, its table cells, and its JSON or YAML document. */
export interface Listing {
  readonly name: string;
  readonly cells: readonly Cell[];
  readonly wideCells: readonly Cell[];
  readonly document: Document;
}

export interface Listings {
  readonly header: readonly string[];
  readonly wideHeader: readonly string[];
  readonly rows: readonly Listing[];
}

/** Lists the replicas, MUXes or hosts. `isShort`: cells name only the first items of long lists. */
export function clusterListings(view: ClusterView, kind: "Replica" | "Mux" | "Host", isShort = false): Listings {
  switch (kind) {
    case "Replica":
      return {
        header: ["REPLICA", "ADDRESS", "ROLE", "TERM", "COMMIT", "APPLIED", "PID", "IN-STEP", "NOTE"],
        wideHeader: ["LEADER", "VERSION", "INCARNATION", "DIGEST", "BUILD", "LEVELS"],
        rows: view.replicas.map(replicaListing),
      };
    case "Mux":
      return {
        header: ["NAME", "STATE", "ADDRESS", "INDEX", "RENEWED", "FLOWS", "PACKETS", "DROPS", "NOTE"],
        wideHeader: ["ID", "INCARNATION", "IPV6-ADDRESS", "BYTES", "VIPS", "CONNECTED-TO"],
        rows: view.muxes.map(muxListing),
      };
    case "Host":
      return {
        header: ["NAME", "DIPS", "CONNECTED-TO", "NOTE"],
        wideHeader: ["ID", "INCARNATION"],
        rows: view.hosts.map((row) => hostListing(row, isShort)),
      };
  }
}

function replicaListing({ nodeId, address, state, answer, note }: ReplicaRow): Listing {
  const known = (value: string | number | undefined): Cell => (answer === null || value === undefined ? "-" : value);
  const leader = answer?.leader ?? 0;
  return {
    name: nodeId === null ? address : String(nodeId),
    cells: [
      nodeId ?? "?",
      address,
      stateCell(state),
      known(answer?.term),
      known(answer?.commitIndex),
      known(answer?.appliedIndex),
      known(answer?.pid),
      answer === null ? "-" : answer.role === "leader" && answer.ageMs === 0 ? "now" : formatAge(answer.ageMs),
      note,
    ],
    wideCells: [
      leader === 0 ? "-" : leader,
      known(answer?.version),
      known(answer?.identity?.incarnation ?? 0),
      known(answer?.digest),
      answer?.build ? answer.build : "-",
      answer === null ? "-" : `1-${answer.featureLevelMax || 1}`,
    ],
    document: {
      apiVersion: API_VERSION,
      kind: "Replica",
      metadata: { name: nodeId === null ? address : String(nodeId) },
      status: {
        nodeId,
        address,
        reachable: answer !== null,
        role: state,
        ...(answer === null
          ? { error: note }
          : {
              leader: leader === 0 ? null : leader,
              ...pick(answer, "term", "commitIndex", "appliedIndex", "muxSafeIndex", "ageMs", "pid", "version"),
              incarnation: answer.identity?.incarnation ?? 0,
              bootId: answer.identity?.bootId ?? "",
              ...pick(answer, "digest", "notVoting", "build"),
              featureLevelMax: answer.featureLevelMax || 1,
            }),
      },
    },
  };
}

const formatAge = (ageMs: number): string => (ageMs >= 2 ** 31 - 1 ? "never" : `${formatDuration(ageMs)} ago`);

/** State of a MUX. ",drained" is appended as kubectl does in "Ready,SchedulingDisabled". */
const muxState = ({ state, drain }: MuxRow["mux"]): Cell => (drain ? `${state},drained` : stateCell(state));

function muxListing({ mux, connectedTo }: MuxRow): Listing {
  const counters = mux.counters ?? new ananta.v1.MuxCounters();
  // If the MUX is connected to no replica that answered, its counters are unknown, not zero.
  const known = (count: number): Cell => (mux.counters ? count : "-");
  const drops = Object.values(counters.drops).reduce((sum, count) => sum + count, 0);
  const renewed = mux.renewedMsAgo ?? null;
  const notReady = counters.notReady;
  return {
    name: mux.name,
    cells: [
      mux.name,
      muxState(mux),
      mux.address,
      mux.index ? mux.index : "-",
      renewed === null ? "-" : formatAge(renewed),
      known(counters.flows),
      known(counters.packets),
      known(drops),
      notReady.length === 0 ? "" : `not ready: ${notReady.join("; ")}`,
    ],
    wideCells: [
      mux.muxId,
      mux.incarnation,
      mux.addressIpv6 ? mux.addressIpv6 : "-",
      known(counters.bytes),
      known(counters.vipsAnnounced),
      replicasText(connectedTo),
    ],
    document: {
      apiVersion: API_VERSION,
      kind: "Mux",
      metadata: { name: mux.name },
      status: {
        ...pick(mux, "muxId", "incarnation", "state", "address"),
        ...(mux.drain ? { drain: { reason: mux.drain.reason, ageMs: mux.drain.ageMs } } : {}),
        ...(mux.addressIpv6 ? { addressIpv6: mux.addressIpv6 } : {}),
        index: mux.index,
        renewedMsAgo: renewed,
        connectedToReplicas: connectedTo,
        // Null: the MUX is connected to no replica that answered.
        counters: mux.counters
          ? pick(counters, "packets", "bytes", "flows", "vipsAnnounced", "drops", "notReady")
          : null,
      },
    },
  };
}

const replicasText = (ids: readonly number[]): string =>
  ids.length === 0 ? "-" : ids.map((id) => `replica ${id}`).join(",");

function hostNote(host: HostRow["host"], connectedTo: readonly number[]): Cell {
  const { drain } = host;
  const fault = hostFault(host);
  if (fault !== "") return { text: fault, style: "bad" };
  if (drain) return `drained: ${drain.reason}`;
  return connectedTo.length === 0 ? "no agent is connected" : "";
}

function hostListing({ host, connectedTo }: HostRow, isShort: boolean): Listing {
  const dips = host.dips;
  return {
    name: host.name,
    cells: [
      host.name,
      listText(dips, !isShort),
      host.fenced !== "" ? stateCell("fenced") : replicasText(connectedTo),
      hostNote(host, connectedTo),
    ],
    wideCells: [host.hostId, host.incarnation],
    document: {
      apiVersion: API_VERSION,
      kind: "Host",
      metadata: { name: host.name },
      status: {
        hostId: host.hostId,
        incarnation: host.incarnation,
        dips,
        connectedToReplicas: connectedTo,
        fenced: host.fenced,
        ...(host.silent ? { silent: host.silent } : {}),
        ...(host.unreached ? { unreached: host.unreached } : {}),
        ...(host.lateAgent ? { lateAgent: host.lateAgent } : {}),
        ...(host.problem ? { problem: host.problem } : {}),
        ...(host.drain ? { drain: { reason: host.drain.reason, ageMs: host.drain.ageMs } } : {}),
      },
    },
  };
}
