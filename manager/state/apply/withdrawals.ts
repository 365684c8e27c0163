/** Withdraws VIPs from the routers for some time, and restores them. */
import type { VipId } from "../../../lib/core/brands.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { CommandResult } from "../commands/results.js";
import type { State } from "../state.js";
import type { VipObject } from "../objects.js";
import { isVip } from "../vip-map.js";
import { type ApplyContext, nothing, refuse } from "./outcome.js";

const NAMED = { tenant: field.label, name: field.label };

type Named = field.ValuesOf<typeof NAMED>;

/**
 * Withdraws a VIP. An operator's command replaces the reason and the end of a current withdrawal. A command for
 * overload does not, because an operator's command may have been committed since it was detected.
 */
export const WITHDRAW_VIP = defineCommand({
  kind: "withdraw-vip",
  fields: {
    ...NAMED,
    /** Reason for people, 1..256 characters. */
    reason: field.text,
    /** Duration, 30 or more. 0: from the VIP's `overload`, and longer for repeated overload (`overload-backoff`). */
    forSeconds: field.integer(0, 86_400),
    /** True when MUXes detected an overload, false for an operator's request. */
    isOverload: field.flag,
  },
  apply(context, command) {
    const { state, nowMs } = context;
    const vip = find(state, command);
    if (vip === null) return missing(context, command);
    if (command.isOverload && vip.spec.overload.action === "none") {
      const message = `VIP ${command.tenant}/${command.name} is never withdrawn for overload (spec.overload.action: none)`;
      return refuse(context, "FAILED_PRECONDITION", message);
    }
    const before = state.withdrawals.get(vip.vipId);
    if (command.isOverload && before !== null) {
      const message = `VIP ${command.tenant}/${command.name} is withdrawn already (${before.reason})`;
      return refuse(context, "FAILED_PRECONDITION", message);
    }
    const { vipId, spec } = vip;
    const { restoreAfterSeconds } = spec.overload;
    const bySpec = command.isOverload ? state.backoffs.secondsFor(vipId, restoreAfterSeconds) : restoreAfterSeconds;
    const forSeconds = command.forSeconds === 0 ? bySpec : command.forSeconds;
    const untilMs = nowMs + forSeconds * 1_000;
    state.withdrawals.put({ vipId, reason: command.reason, sinceMs: before?.sinceMs ?? nowMs, untilMs });
    if (command.isOverload) state.backoffs.began(vipId, forSeconds, untilMs);
    else state.backoffs.ends(vipId, untilMs);
    state.projection.vipChanged(vip.vipId);
    return nothing(context);
  },
});

export const RESTORE_VIP = defineCommand({
  kind: "restore-vip",
  fields: NAMED,
  apply(context, command) {
    const { state } = context;
    const vip = find(state, command);
    if (vip === null) return missing(context, command);
    if (!state.withdrawals.remove(vip.vipId)) {
      return refuse(context, "FAILED_PRECONDITION", `VIP ${command.tenant}/${command.name} is not withdrawn`);
    }
    state.backoffs.ends(vip.vipId, context.nowMs);
    state.projection.vipChanged(vip.vipId);
    return nothing(context);
  },
});

/** Ends the withdrawals that are due. Runs at the start of every entry. */
export function endWithdrawals(state: State, nowMs: number): void {
  const due: readonly VipId[] = state.withdrawals.due(nowMs);
  if (due.length === 0) return;
  for (const id of due) {
    state.withdrawals.remove(id);
    state.projection.vipChanged(id);
  }
}

function find(state: State, { tenant, name }: Named): VipObject | null {
  const vip = state.objects.get({ kind: "Vip", tenant, name });
  return vip !== null && isVip(vip) && !vip.deleting ? vip : null;
}

const missing = (context: ApplyContext, { tenant, name }: Named): CommandResult =>
  refuse(context, "NOT_FOUND", `VIP ${tenant}/${name} does not exist`);
