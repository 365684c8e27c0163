/** Commands that the hosts of a pool with one active member run when the role of a member changes. */
import { LEVEL_OF } from "../core/feature-level.js";
import { flag, name, record, seconds, since, type ValueOf } from "./fields.js";
import type { Complain } from "./problems.js";
import { fieldOf, isMapping } from "./unchecked.js";

/** Maximum number of members of a pool with commands. Each member's host gets the addresses of all members. */
export const COMMANDED_MEMBERS_MAX = 32;

const NEEDS_LEVEL = `Needs feature level ${LEVEL_OF.memberCommands} of the cluster.`;

const commandName = (description: string) =>
  name("name one of memberCommands in the settings of the hosts", {
    absent: "",
    description: `${description} It is the name of one of memberCommands in the settings of the member's host. ${NEEDS_LEVEL}`,
  });

export const memberCommands = since(
  LEVEL_OF.memberCommands,
  record(
    "a mapping with promote and demote",
    {
      promote: commandName("Runs for the member that becomes active, which gets traffic only after its success."),
      demote: commandName("Runs for every other member, and first for the one that was active."),
      timeoutSeconds: seconds(1, 600, {
        default: 30,
        description: `Time limit of each command, 1 to 600 seconds. After promote, the health check must pass within it, too. ${NEEDS_LEVEL}`,
      }),
      coldStandby: flag("true if only the active member runs the service", {
        default: false,
        description: `true: only the active member is checked, because promote starts its service. The others are up while their hosts answer. ${NEEDS_LEVEL}`,
      }),
    },
    {
      description: `Commands for a change of the active member, like notify_master and notify_backup of keepalived. ${NEEDS_LEVEL}`,
    },
  ),
);

export type MemberCommands = NonNullable<ValueOf<typeof memberCommands>>;

/** Validates `commands`. A failed command is reported as a failed health check, so nothing may override the check. */
export function checkCommands(pool: unknown, complain: Complain): void {
  if (!isMapping(pool) || !isMapping(pool["commands"])) return;
  const { commands, singleActive, probe, allDown } = pool;
  const members: readonly unknown[] = Array.isArray(pool["members"]) ? pool["members"] : [];
  if (!fieldOf(commands, "promote") && !fieldOf(commands, "demote"))
    complain(["commands"], "names no command; add promote or demote");
  if (!singleActive) complain(["commands"], "needs singleActive: available or fenced");
  if (!probe) complain(["commands"], "needs a probe, which finds the failure of the active member");
  if ((allDown ?? "failOpen") === "failOpen")
    complain(["commands"], "needs allDown: reject or drop, because only a promoted member may serve");
  if (members.length > COMMANDED_MEMBERS_MAX)
    complain(["members"], `${members.length} members; a pool with commands has at most ${COMMANDED_MEMBERS_MAX}`);
  const forced = members.findIndex((member) => fieldOf(member, "adminState") === "up");
  if (forced >= 0) complain(["members", forced, "adminState"], "up would hide a failed command; use none or down");
}
