/** Applies one command. It first looks for a stored answer, then calls the function for the command's kind. */
import { assertNever } from "../../../lib/core/assert.js";
import type { Command, SubmittedCommand } from "../commands/commands.js";
import type { CommandResult } from "../commands/results.js";
import { activate } from "./activate.js";
import { bootstrap, raiseLevel, startReplica } from "./cluster.js";
import { beginEpoch } from "./epoch.js";
import { fenceHost } from "./fence.js";
import { removeHost, removeMux } from "./forget.js";
import { expireHosts, renewHosts, reportHealth } from "./health.js";
import { changeDips } from "./host-dips.js";
import { drainHost, undrainHost } from "./host-drain.js";
import { registerHost } from "./hosts.js";
import { drainMux, undrainMux } from "./mux-drain.js";
import { joinMux, leaveMux, loseMux } from "./muxes.js";
import { applyObjects, deleteObjects } from "./objects.js";
import { reportEndpoints } from "./regions.js";
import { changeServers, refuseRemoved } from "../servers/apply-change.js";
import { expiredText } from "../sessions.js";
import { reclaimRanges } from "./orphans.js";
import { type ApplyContext, nothing, refuse } from "./outcome.js";
import { allocateSnat, releaseSnat } from "./snat.js";
import { restoreVip, withdrawVip } from "./withdrawals.js";

/** Executes the command, unless its origin shows that it was or may have been executed before. */
export function applySubmitted(context: ApplyContext, { origin, command }: SubmittedCommand): CommandResult {
  if (origin === null) return applyCommand(context, command);
  const { sessions } = context.state;
  const verdict = sessions.admit(origin, context.nowMs);
  switch (verdict.kind) {
    case "answered":
      return verdict.result;
    case "expired":
      return refuse(context, "SESSION_EXPIRED", expiredText(verdict));
    case "execute": {
      const result = applyCommand(context, command);
      sessions.remember(origin, result);
      return result;
    }
    default:
      return assertNever(verdict);
  }
}

function applyCommand(context: ApplyContext, command: Command): CommandResult {
  switch (command.kind) {
    case "allocate-snat":
      return allocateSnat(context, command);
    case "release-snat":
      return releaseSnat(context, command);
    case "tick":
    case "record-action":
      return nothing(context);
    case "bootstrap":
      return bootstrap(context, command);
    case "begin-epoch":
      return beginEpoch(context, command);
    case "raise-level":
      return raiseLevel(context, command);
    case "fence-host":
      return fenceHost(context, command);
    case "remove-host":
      return removeHost(context, command);
    case "remove-mux":
      return removeMux(context, command);
    case "change-servers":
      return changeServers(context, command);
    case "start-replica":
      return startReplica(context, command);
    case "apply-objects":
      return applyObjects(context, command);
    case "delete-objects":
      return deleteObjects(context, command);
    case "activate":
      return activate(context, command);
    case "reclaim-ranges":
      return reclaimRanges(context, command);
    case "withdraw-vip":
      return withdrawVip(context, command);
    case "restore-vip":
      return restoreVip(context, command);
    case "report-health":
      return reportHealth(context, command);
    case "report-endpoints":
      return reportEndpoints(context, command);
    case "expire-hosts":
      return expireHosts(context, command);
    case "renew-hosts":
      return renewHosts(context, command);
    case "drain-host":
      return drainHost(context, command);
    case "undrain-host":
      return undrainHost(context, command);
    case "register-host":
      return refuseRemoved(context, command.name) ?? registerHost(context, command);
    case "change-dips":
      return changeDips(context, command);
    case "join-mux":
      return refuseRemoved(context, command.name) ?? joinMux(context, command);
    case "leave-mux":
      return leaveMux(context, command);
    case "lose-mux":
      return loseMux(context, command);
    case "drain-mux":
      return drainMux(context, command);
    case "undrain-mux":
      return undrainMux(context, command);
    default:
      return assertNever(command);
  }
}
