/**
 * One server as MUX and as DIP needs a feature level at which both may have its address. Below it one of the two
 * processes could never start, so the replica that gets such a request raises the level first, if all builds support
 * it.
 */
import { LEVEL_OF } from "../lib/core/feature-level.js";
import type { ReplicaView } from "./replica-view.js";
import { withoutLevel } from "./stages/feature-level-check.js";
import { type Command } from "./state/commands/commands.js";
import type { StateMachine } from "./state/state-machine.js";

type Submit = ReplicaView["submit"];

/** Returns `submit` with that step in front. If the level cannot be raised, the command's own refusal names it. */
export function raisingForSharedAddress(
  replica: () => Pick<ReplicaView, "env" | "state" | "raft">,
  submit: Submit,
): Submit {
  async function raise(deadlineMs: number): Promise<void> {
    const { env, state } = replica();
    for (let level = state.featureLevel + 1; level <= LEVEL_OF.sharedAddress; level++)
      if (!(await submit({ origin: null, command: { kind: "raise-level", level } }, deadlineMs)).ok) return;
    env.log.warn("feature level raised: a MUX and a DIP share one server", { featureLevel: LEVEL_OF.sharedAddress });
  }
  return (submitted, deadlineMs, wanted) => {
    const { state } = replica();
    const isNeeded = !state.has("sharedAddress") && sharesAddress(state, submitted.command);
    if (!isNeeded || withoutLevel(replica().raft(), LEVEL_OF.sharedAddress).length > 0)
      return submit(submitted, deadlineMs, wanted);
    return raise(deadlineMs).then(() => submit(submitted, deadlineMs, wanted));
  };
}

/** True if the command would give a live MUX and a DIP the same address. */
function sharesAddress(state: StateMachine, command: Command): boolean {
  if (command.kind === "join-mux")
    return [command.address, command.addressIpv6].some((at) => at !== undefined && state.dipAtLocator(at) !== null);
  if (command.kind !== "register-host") return false;
  const live = state.muxes().filter((mux) => mux.state === "live");
  const addresses = new Set(live.flatMap(({ address, addressIpv6 }) => [address, addressIpv6]));
  return command.dips.some(({ locator }) => addresses.has(locator));
}
