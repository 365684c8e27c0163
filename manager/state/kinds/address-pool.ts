/** AddressPool in the state. `../addresses` has the choice of addresses, and their quarantine after a deletion. */
import { checkAddressPools } from "../addresses/checks.js";
import type { Stored } from "../objects.js";
import type { Behaviour } from "./behaviour.js";

export const addressPool: Behaviour<Stored<"AddressPool">> = {
  activation: "immediate",
  snapshotTag: "address-pool",
  reservedAction: (name) => `change or delete AddressPool "${name}"`,
  isSiteWide: true,
  shared: [],
  checkTogether: checkAddressPools,
  users: ({ objects }, { ref }) => objects.sorted("Vip").filter(({ spec }) => spec.addressPool === ref.name),
  store({ objects, projection }, object) {
    objects.put(object);
    projection.muxesChanged();
  },
  statusRevision: ({ addresses }) => addresses.revision,
};
