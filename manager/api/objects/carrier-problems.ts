/** Faults of a pool's carriers. The members may stay up despite them, so member health alone would not show them. */
import { listed } from "../../../lib/core/listed.js";
import { agentlessMembers } from "../../../lib/objects/backend-pool.js";
import { memberName } from "../../../lib/objects/member-names.js";
import type { PoolObject } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { CARRIER_NEEDS, type Member, type PoolFault } from "./pool-status.js";

/** Returns the worst fault, or null. `members` are those of `memberStatus`. */
export function carrierFault(
  { ref, spec }: PoolObject,
  members: readonly Member[],
  state: StateMachine,
): PoolFault | null {
  const [first] = agentlessMembers(spec);
  const carried = members.slice(0, spec.members.length).filter(({ agentless }) => agentless);
  if (first === undefined || carried.length === 0) return null;
  const alone = carried.find(({ health }) => health === "no-host");
  if (alone) return { reason: "NoCarrier", message: `${memberName(alone)} has no carrier: ${alone.reason}` };
  const up = carried.filter(({ health }) => health === "up");
  for (const member of up) {
    const failing = member.carriers?.find(({ health }) => health === "down");
    if (failing === undefined) continue;
    const message = `${memberName(member)} fails through ${failing.host} (${failing.reason}), and works through other carriers; check the routes and firewalls between the two`;
    return { reason: "CarrierFails", message };
  }
  const able = state.ableHosts(ref.tenant, first.dip);
  const unable = spec.carriers?.filter((name) => !able.some((host) => host.name === name)) ?? [];
  if (unable.length > 0)
    return { reason: "CarrierUnable", message: `${listed(unable)} cannot carry; ${CARRIER_NEEDS}` };
  const inService = able.filter(({ drain }) => drain === undefined).length;
  const weak = up.filter(
    ({ carriers = [] }) => carriers.filter(({ health }) => health === "up" || health === "pending").length < 2,
  );
  if (inService < 2 || weak.length === 0) return null;
  const message = `only one carrier works for ${listed(weak.map(memberName))}, of ${inService} hosts that can carry; see ananta pool health ${ref.name}`;
  return { reason: "OneCarrier", message };
}
