/** Commands about the cluster itself: bootstrap, and starts of its replicas. */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { type BootstrapCommand, type RaiseLevelCommand, type StartReplicaCommand } from "../commands/commands.js";
import type { CommandResult } from "../commands/results.js";
import { forgetFencedHosts, forgetFormerMuxes } from "./forget.js";
import { putHost } from "./health.js";
import { orphanAll } from "./orphans.js";
import { type ApplyContext, nothing, refuse, succeed } from "./outcome.js";

/** Sets the identity of the site. Only the first command counts, because a second leader may have proposed it too. */
export function bootstrap(context: ApplyContext, command: BootstrapCommand): CommandResult {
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
}

export function raiseLevel(context: ApplyContext, { level }: RaiseLevelCommand): CommandResult {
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
  return nothing(context);
}

/** Assigns a start number to a process. The same boot id gets the same number. */
export function startReplica(context: ApplyContext, command: StartReplicaCommand): CommandResult {
  const { replicas } = context.state;
  const before = replicas.get(command.nodeId);
  const incarnation = before?.bootId === command.bootId ? before.incarnation : (before?.incarnation ?? 0) + 1;
  replicas.set(command.nodeId, { nodeId: command.nodeId, incarnation, bootId: command.bootId });
  return succeed(context, { kind: "replica-started", incarnation });
}
