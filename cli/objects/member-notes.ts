/** [pure] What tables say about a member of a pool beside its health. */
import type { ananta } from "../../proto/gen/wire.js";

type Member = ananta.v1.MemberStatus.$Properties;

/** Returns "" unless the member gets new flows although it is not up, or none although it is. `all`: its pool's. */
export function useOf({ health, serving, activeEpoch }: Member, all: readonly Member[]): string {
  if (serving === true && health !== "up") return "serves anyway";
  if (serving !== false || health !== "up") return ""; // Managers of older builds do not say who serves
  const isBehindOthers = !activeEpoch && all.some((other) => other.serving === true || other.activeEpoch);
  return isBehindOthers ? "stands by" : "does not serve yet";
}
