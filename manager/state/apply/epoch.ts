/** Begins a new epoch of a restored cluster; see `cluster-epoch`. */
import { assert } from "../../../lib/core/assert.js";
import {
  CLUSTER_EPOCH_MAX,
  firstNumberOf,
  isClusterEpoch,
  NUMBERS_PER_LATE_EPOCH,
} from "../../../lib/core/cluster-epoch.js";
import { OBJECT_KINDS } from "../../../lib/objects/kinds.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { storeObject } from "../configuration.js";
import type { State } from "../state.js";
import { nothing, refuse, succeed } from "./outcome.js";

/** Field for a cluster epoch. Writing checks it too: a value that cannot be decoded must never enter the log. */
export const EPOCH: field.Field<number> = {
  ...field.integer(1, CLUSTER_EPOCH_MAX),
  write(clusterEpoch) {
    assert(isClusterEpoch(clusterEpoch), `a cluster epoch is an integer from 1 to ${CLUSTER_EPOCH_MAX}`);
    return clusterEpoch;
  },
};

/**
 * Proposed by the first leader whose configured epoch is above the state's. Nothing is granted until every
 * known host has declared its ranges or was fenced, and 120 s of cluster time have passed.
 *
 * Ends all sessions too: requests executed after the snapshot are unknown, and a retry would be executed twice. Their
 * clients get an unknown outcome. Beginning the current epoch again changes nothing.
 */
export const BEGIN_EPOCH = defineCommand({
  kind: "begin-epoch",
  fields: { clusterEpoch: EPOCH },
  apply(context, { clusterEpoch }) {
    const { state, index, nowMs } = context;
    if (state.site === null)
      return refuse(context, "FAILED_PRECONDITION", "an epoch begins in a restored state; this one is empty");
    if (clusterEpoch === state.site.clusterEpoch) return nothing(context);
    if (clusterEpoch < state.site.clusterEpoch) {
      const message = `the cluster is in epoch ${state.site.clusterEpoch}; epoch ${clusterEpoch} is over`;
      return refuse(context, "WRONG_CLUSTER", message, { clusterEpoch: state.site.clusterEpoch });
    }
    state.site = { ...state.site, clusterEpoch };
    state.sessions.expireAll(nowMs);
    if (state.has("risingNumbers")) {
      raiseGenerations(state, firstNumberOf(clusterEpoch));
      raiseIncarnations(state, firstNumberOf(clusterEpoch));
    }
    // A token or a credential may have been revoked or used up after the snapshot.
    if (state.has("tokenBounds")) state.servers.revokeTokens(() => true);
    state.servers.revokeCredentials(() => true);
    const hosts = state.hosts.all().filter(({ hostId }) => !state.fences.has(hostId));
    state.epoch.begin(
      nowMs,
      index,
      hosts.map(({ hostId }) => hostId),
    );
    return succeed(context, { kind: "epoch-begun", clusterEpoch, hosts: hosts.length });
  },
});

/** Raises all objects' generations above those in use before the restore. Their last six digits stay. */
function raiseGenerations(state: State, first: number): void {
  state.lastGenerations.raiseAll(first);
  for (const object of OBJECT_KINDS.flatMap((kind) => state.objects.sorted(kind))) {
    const generation = Math.max(object.generation, first + (object.generation % NUMBERS_PER_LATE_EPOCH));
    state.generations.renumber(object, generation);
    storeObject(state, { ...object, generation });
  }
}

/** Raises the MUXes' incarnations: peers and hosts drop messages with a lower one than they saw before the restore. */
function raiseIncarnations({ muxes, projection }: State, first: number): void {
  for (const mux of muxes.all()) muxes.put({ ...mux, incarnation: Math.max(mux.incarnation, first + 1) });
  projection.muxesChanged();
}
