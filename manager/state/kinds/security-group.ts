/** SecurityGroup in the state. All hosts with a backend of its tenant may need it. */
import type { ObjectRef } from "../../../lib/objects/kinds.js";
import { checkGroup } from "../apply/tenant-checks.js";
import type { Stored } from "../objects.js";
import type { State } from "../state.js";
import type { Behaviour } from "./behaviour.js";
import { hostsOfTenantChanged } from "./tenant.js";

export const securityGroup: Behaviour<Stored<"SecurityGroup">> = {
  activation: "staged",
  snapshotTag: "group",
  // These limits protect the Managers' memory. Groups fill no site-wide table of MUXes or hosts.
  shared: [
    { noun: "security groups", limit: 32_768 },
    { noun: "rules of security groups", limit: 262_144, amount: ({ rules }) => rules.length },
  ],
  check: checkGroup,
  users({ objects }, group) {
    const { tenant, name } = group.ref;
    const guarded = [...objects.list("Vip", tenant), ...objects.list("BackendPool", tenant)];
    const others = objects.list("SecurityGroup", tenant).filter((other) => other !== group);
    return [
      ...guarded.filter(({ spec }) => spec.securityGroups.includes(name)),
      ...others.filter(({ spec }) => spec.rules.some(({ peer }) => peer === `sg:${name}`)),
    ];
  },
  store(state, group) {
    state.objects.put(group);
    groupChanged(state, group.ref);
  },
  remove(state, group) {
    state.objects.remove(group);
    groupChanged(state, group.ref);
  },
};

/** Marks the views that use the group: hosts filter flows with it, and MUXes filter pings to its VIPs. */
function groupChanged(state: State, { tenant, name }: ObjectRef): void {
  hostsOfTenantChanged(state, tenant);
  for (const { ref, active, vipId } of state.objects.allVips())
    if (ref.tenant === tenant && active?.securityGroups.includes(name)) state.projection.vipChanged(vipId);
}
