/** Commands about the cluster itself: its identity, its feature level, its replicas and its time. */
import { FEATURE_LEVEL_FIRST, LEVEL_OF, needsLevel } from "../../../lib/core/feature-level.js";
import type { NodeId } from "../../../lib/core/brands.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { EPOCH } from "./epoch.js";
import { forgetFencedHosts, forgetFormerMuxes } from "./forget.js";
import { putHost } from "./health.js";
import { orphanAll } from "./orphans.js";
import { nothing, refuse, succeed } from "./outcome.js";

/** Sets the identity of the site. Only the first command counts, because a second leader may have proposed it too. */
export const BOOTSTRAP = defineCommand({
  kind: "bootstrap",
  fields: {
    clusterId: field.text,
    clusterEpoch: EPOCH,
    /** Flow-hash key of the site, 16 hex digits. It is the same on every MUX and agent and never changes. */
    hashKey: field.text,
    /** Master key that signs messages between MUXes and to hosts, 32 hex digits. */
    muxKey: field.text,
  },
  apply(context, command) {
    const { state } = context;
    if (state.site !== null) return nothing(context);
    if (!/^[0-9a-f]{16}$/.test(command.hashKey)) {
      return refuse(context, "INVALID_ARGUMENT", `the flow-hash key is 16 hex digits, not "${command.hashKey}"`);
    }
    const { clusterId, clusterEpoch, hashKey, muxKey } = command;
    if (!/^[0-9a-f]{32}$/.test(muxKey))
      return refuse(context, "INVALID_ARGUMENT", "the key of the MUXes is 32 hex digits");
    state.site = { clusterId, clusterEpoch, hashKey, muxKey };
    state.projection.setSite(state.site);
    return nothing(context);
  },
});

/** Target of `raise-level`, 2 or higher. The log entry that contains it is already encoded at that level. */
const NEW_LEVEL: field.Field<number> = {
  read: (stored, name, level) => field.integer(FEATURE_LEVEL_FIRST + 1, level).read(stored, name, level),
  write: (wanted, _, level) => (level < wanted ? needsLevel("raise-level", wanted, level) : wanted),
};

/**
 * Raises the cluster's feature level; one that it has already changes nothing. Builds of the previous level cannot read
 * the entry with this command, so the leader proposes it only when every voter and learner supports the new level.
 */
export const RAISE_LEVEL = defineCommand({
  kind: "raise-level",
  fields: { level: NEW_LEVEL },
  apply(context, { level }) {
    const { state } = context;
    const before = state.featureLevel;
    state.featureLevel = Math.max(before, level);
    if (before < LEVEL_OF.silentHosts && state.has("silentHosts"))
      for (const host of state.hosts.all())
        if (host.isExpired && host.silentSinceMs === undefined)
          putHost(state, { ...host, silentSinceMs: context.wallMs });
    if (before < LEVEL_OF.lastResort && state.has("lastResort"))
      for (const host of state.hosts.all()) if (host.isExpired) putHost(state, host); // derives its pools again
    if (before < LEVEL_OF.forgetting && state.has("forgetting")) {
      for (const dip of state.dips.all()) if (dip.hostId === null) orphanAll(context, dip);
      forgetFencedHosts(state);
      forgetFormerMuxes(state);
    }
    if (before < LEVEL_OF.serviceProbes && state.has("serviceProbes"))
      for (const { dipId } of state.dips.all()) state.projection.memberChanged(dipId); // recomputes health checks
    if (before < LEVEL_OF.memberFacts && state.has("memberFacts")) state.projection.allChanged();
    if (before < LEVEL_OF.stoppedMuxes && state.has("stoppedMuxes")) state.projection.muxesChanged();
    if (before < LEVEL_OF.dispatch && state.has("dispatch")) state.projection.allChanged();
    if (before < LEVEL_OF.tablesAhead && state.has("tablesAhead")) state.projection.allChanged();
    if (before < LEVEL_OF.unroutedMembers && state.has("unroutedMembers"))
      for (const host of state.hosts.all()) if (host.unrouted) putHost(state, host); // derives its pools again
    return nothing(context);
  },
});

/** Assigns a start number, its incarnation, to the process of a Manager. The same boot id gets the same number. */
export const START_REPLICA = defineCommand({
  kind: "start-replica",
  fields: { nodeId: field.integer<NodeId>(1, 65_535), bootId: field.text },
  apply(context, command) {
    const { replicas } = context.state;
    const before = replicas.get(command.nodeId);
    const incarnation = before?.bootId === command.bootId ? before.incarnation : (before?.incarnation ?? 0) + 1;
    replicas.set(command.nodeId, { nodeId: command.nodeId, incarnation, bootId: command.bootId });
    return succeed(context, { kind: "replica-started", incarnation });
  },
});

/** Records an action in the history of changes, such as the removal of a replica. It has no effect on the state. */
export const RECORD_ACTION = defineCommand({
  kind: "record-action",
  level: LEVEL_OF.actors,
  fields: {
    /** Past participle, such as "removed". */
    action: field.text,
    /** Object of the change, for example a "Replica" with the name "4". `tenant` is "" if it belongs to none. */
    subject: field.inline({ kind: field.text, tenant: field.text, name: field.text }),
  },
  apply: nothing,
});

/** Advances cluster time, as every entry does, so that quarantines end and sessions expire. */
export const TICK = defineCommand({ kind: "tick", fields: {}, apply: nothing });
