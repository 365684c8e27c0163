/** The leader's checks around the feature level: whether it may be raised, and whether it is too low for a server. */
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF, levelMessage } from "../../lib/core/feature-level.js";
import type { RaftNode } from "../raft/index.js";
import type { Command } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";
import { refusal, type Submission } from "./submission.js";

/**
 * Refuses the submission and returns null if the level is not the next one or a replica does not support it. From now
 * on replicas without this level cannot connect, so the check still holds when the entry is committed.
 */
export function admitRaise(
  submission: Submission,
  level: number,
  raft: RaftNode,
  state: Pick<StateMachine, "featureLevel">,
): Submission | null {
  const present = state.featureLevel;
  const problem = level > present + 1 ? [`level ${present + 1} comes before it`] : withoutLevel(raft, level);
  if (problem.length > 0) {
    const message = `feature level ${level}: ${problem.join("; ")}`;
    submission.reply(refusal(new AnantaError("FAILED_PRECONDITION", message, { featureLevel: present })));
    return null;
  }
  raft.requireFeatureLevel(Math.max(present, level));
  return {
    ...submission,
    reply: (result) => {
      if (!result.ok) raft.requireFeatureLevel(state.featureLevel);
      submission.reply(result);
    },
  };
}

/** Returns the reasons why the cluster cannot use the level, one for each replica that prevents it. */
function withoutLevel(raft: RaftNode, level: number): readonly string[] {
  const supported = raft.featureLevels();
  return raft.status().members.flatMap(({ id }) => {
    const highest = supported.get(id);
    if (highest === undefined) return [`replica ${id} is not connected: start it, or remove it from the cluster`];
    return highest < level ? [`the build of replica ${id} supports level ${highest}: replace it`] : [];
  });
}

/**
 * Returns an error if a MUX and a DIP would share an address below `LEVEL_OF.sharedAddress`, or null. The state machine
 * refuses this too, but its stored answer lacks the advice to upgrade, and would outlast the upgrade.
 */
export function sharedAddressProblem(command: Command, state: StateMachine): AnantaError | null {
  if (state.has("sharedAddress")) return null;
  let shared: string | undefined;
  if (command.kind === "join-mux")
    shared = [command.address, command.addressIpv6].find((at) => at !== undefined && state.dipAtLocator(at) !== null);
  if (command.kind === "register-host") {
    const live = state.muxes().filter((mux) => mux.state === "live");
    const addresses = new Set(live.flatMap(({ address, addressIpv6 }) => [address, addressIpv6]));
    shared = command.dips.find(({ locator }) => addresses.has(locator))?.locator;
  }
  if (shared === undefined) return null;
  const featureLevel = LEVEL_OF.sharedAddress;
  const message = `address ${shared} for both a MUX and a DIP ${levelMessage(featureLevel, state.featureLevel)}`;
  return new AnantaError("FAILED_PRECONDITION", message, { featureLevel });
}
