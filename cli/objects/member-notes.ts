/** [pure] What tables say about a member of a pool beside its health. */
import { runText } from "../../lib/dataplane/member-facts.js";
import type { ananta } from "../../proto/gen/wire.js";

type Member = ananta.v1.MemberStatus.$Properties;

/** Returns "" unless the member gets new flows although it is not up, or none although it is. `all`: its pool's. */
export function useOf({ health, serving, activeEpoch }: Member, all: readonly Member[]): string {
  if (serving === true && health !== "up") return "serves anyway";
  if (serving !== false || health !== "up") return ""; // Managers of older builds do not say who serves
  const isBehindOthers = !activeEpoch && all.some((other) => other.serving === true || other.activeEpoch);
  return isBehindOthers ? "stands by" : "does not serve yet";
}

/** Names the carriers whose state is not the member's; "": there are none. */
export const carrierNotes = ({ health, carriers }: Member): string =>
  (carriers ?? [])
    .flatMap((one) => (one.health === health ? [] : `${one.health ?? ""} via ${one.host ?? ""}: ${one.reason ?? ""}`))
    .join("; ");

/** Returns the latest run of the pool's commands, unless the member's reason is that already; else "". */
export function lastRunOf({ lastRun, reason }: Member): string {
  if (!lastRun || (lastRun.reason && lastRun.reason === reason)) return "";
  return runText({ command: lastRun.command ?? "", reason: lastRun.reason ?? "", durationMs: lastRun.durationMs ?? 0 });
}

export function commandsText({
  promote,
  demote,
  timeoutSeconds,
  coldStandby,
}: ananta.v1.MemberCommands.$Properties): string {
  const parts = [promote && `promote ${promote}`, demote && `demote ${demote}`, `${timeoutSeconds ?? 0} s each`];
  return [...parts, coldStandby && "cold standby"].filter(Boolean).join(", ");
}
