/** Updates the pools after a server's address has changed. Pools name their members by address. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { wireApplyObject } from "../../lib/documents/wire.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { readObjects } from "../objects/read-objects.js";
import { storedOf } from "../objects/updating.js";
import { objectOf, poolSpecIn } from "../objects/written.js";

interface Move {
  readonly host: string;
  readonly from: string;
  readonly to: string;
}

/** Returns the names of the changed pools. A member stays if another host has the old address by now. */
export async function moveMembers(client: Client, { host, from, to }: Move): Promise<readonly string[]> {
  const own = (await client.read(operator.clusterStatus, {})).response.hosts.find(({ name }) => name === host);
  const tenant = own?.dipTenants[own.dips.indexOf(to)] ?? DEFAULT_TENANT;
  const pools = await readObjects(client, { kind: "BackendPool", tenant });
  const changed: string[] = [];
  for (const pool of pools.map(storedOf)) {
    const spec = poolSpecIn(pool);
    const isOfAnother = pool.status.members.some((one) => one.dip === from && !["", host].includes(one.host));
    if (!spec?.members.some(({ dip }) => dip === from) || isOfAnother || pool.status.phase === "Deleting") continue;
    const members = spec.members.some(({ dip }) => dip === to)
      ? spec.members.filter(({ dip }) => dip !== from)
      : spec.members.map((member) => (member.dip === from ? { ...member, dip: to } : member));
    const wanted = { ...objectOf(pool.ref, pool, { ...spec, members }), expectedGeneration: pool.expectedGeneration };
    await client.change(operator.apply, { objects: [wireApplyObject(wanted)], featureLevel: FEATURE_LEVEL_MAX });
    changed.push(pool.ref.name);
  }
  return changed;
}
