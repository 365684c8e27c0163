/** `ananta dip list`: the backends that hosts run, with their names and identities. */
import type { ananta } from "../../proto/gen/wire.js";
import type { OperatorHandlers } from "./parts.js";

/** A page ends after the host with which it reaches this number of DIPs. The largest page has less than 2 MB. */
const PAGE_DIPS = 2_000;

export const listDips: OperatorHandlers["listDips"] = ({ replica: { state } }, { tenant, afterHostId }) => {
  const dips: ananta.v1.RunningDip.$Properties[] = [];
  for (const host of state.hosts()) {
    if (host.hostId <= afterHostId) continue;
    for (const dip of host.dips.flatMap((id) => state.dip(id) ?? [])) {
      if (tenant !== "" && dip.tenant !== tenant) continue;
      const { address, identity = "", name = "" } = dip;
      const locator = state.dipAt(dip.tenant, address)?.locator ?? "";
      dips.push({ host: host.name, dip: { tenant: dip.tenant, address, locator, identity, name } });
    }
    if (dips.length >= PAGE_DIPS) return Promise.resolve({ dips, lastHostId: host.hostId });
  }
  return Promise.resolve({ dips });
};
