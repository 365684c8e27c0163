/** Tenant in the state. Its `ref.tenant` is its own name, so its snapshot line stores that name only once. */
import { KINDS } from "../../../lib/objects/kinds.js";
import { checkTenant } from "../apply/tenant-checks.js";
import type { Stored } from "../objects.js";
import type { ObjectFields } from "../snapshot/snapshot-lines.js";
import type { State } from "../state.js";
import type { Behaviour } from "./behaviour.js";

export const tenant: Behaviour<Stored<"Tenant">> = {
  activation: "staged",
  snapshotTag: "tenant",
  // Only operators of the site may write it, because it sets the tenant's limits.
  reservedAction: (name) => `change or delete Tenant "${name}"`,
  shared: [],
  check: checkTenant,
  users: ({ objects }, { ref }) => KINDS.flatMap((kind) => objects.list(kind, ref.name)),
  store(state, object) {
    state.objects.put(object);
    tenantChanged(state, object.ref.name);
  },
  remove(state, object) {
    state.objects.remove(object);
    tenantChanged(state, object.ref.name);
  },
  line: { write: (fields) => fields.slice(1), read: (line) => [[line[0], ...line] as unknown as ObjectFields, {}] },
};

function tenantChanged(state: State, name: string): void {
  state.snat.tenants.weightsChanged();
  for (const vip of state.objects.allVips()) if (vip.ref.tenant === name) state.projection.vipChanged(vip.vipId);
  hostsOfTenantChanged(state, name);
}

/** Updates the views of all hosts with a backend of the tenant. */
export function hostsOfTenantChanged(state: State, name: string): void {
  for (const dip of state.dips.all())
    if (dip.tenant === name && dip.hostId !== null) state.projection.hostChanged(dip.hostId);
}
