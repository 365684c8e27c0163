/** [pure] Notes that tables show beside a pool member's health. */
import { runText } from "../../lib/dataplane/member-facts.js";
import type { ananta } from "../../proto/gen/wire.js";

type Member = ananta.v1.MemberStatus.$Properties;

/** Returns a note if the member serves while not up, or is up but does not serve; else "". `all`: its pool. */
export function useOf({ health, serving, activeEpoch }: Member, all: readonly Member[]): string {
  if (serving === true && health !== "up") return "serves anyway";
  if (serving !== false || health !== "up") return ""; // older Managers do not report `serving`
  const isBehindOthers = !activeEpoch && all.some((other) => other.serving === true || other.activeEpoch);
  return isBehindOthers ? "stands by" : "does not serve yet";
}

/** Lists the carriers that report another health than the member's overall one; "": there are none. */
export const carrierNotes = ({ health, carriers }: Member): string =>
  (carriers ?? [])
    .flatMap((one) => (one.health === health ? [] : `${one.health ?? ""} via ${one.host ?? ""}: ${one.reason ?? ""}`))
    .join("; ");

/** Describes the member's latest promote or demote command; "" if there is none or `reason` reports it. */
export function lastRunOf({ lastRun, reason }: Member): string {
  if (!lastRun || (lastRun.reason && lastRun.reason === reason)) return "";
  return runText({ command: lastRun.command ?? "", reason: lastRun.reason ?? "", durationMs: lastRun.durationMs ?? 0 });
}

export function commandsText(commands: ananta.v1.MemberCommands.$Properties): string {
  const { promote, demote, timeoutSeconds, coldStandby } = commands;
  const parts = [promote && `promote ${promote}`, demote && `demote ${demote}`, `${timeoutSeconds ?? 0} s each`];
  return [...parts, coldStandby && "cold standby"].filter(Boolean).join(", ");
}
