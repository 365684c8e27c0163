/** Finds the VIPs whose backends would not survive the loss of one server. */
import type { Client } from "../../lib/client/client.js";
import { metadataOf, statusOf, vipSpecOf } from "../../lib/client/message-parts.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { workingHosts } from "../../lib/objects/member-cause.js";
import { readObjects } from "../objects/read-objects.js";

/** The hosts behind one pool of a VIP. */
export interface Backends {
  readonly vip: string;
  /** Hosts with a member that is up, or stands by. */
  readonly hosts: readonly string[];
}

/** Lists the hosts of each pool of each enabled VIP. Needs no quorum. Null: the objects cannot be read. */
export async function backendsOf(client: Client, endpoint: string | undefined): Promise<readonly Backends[] | null> {
  const first = Math.max(0, client.endpoints.indexOf(endpoint ?? ""));
  const all = (kind: string) => readObjects(client, { kind, tenant: "", stale: true }, { first });
  const [vips, pools] = await Promise.all([all("Vip"), all("BackendPool")]).catch(() => [null, null] as const);
  if (vips === null) return null;
  const hostsOf = new Map(
    pools.map((pool) => {
      const { tenant, name } = metadataOf(pool);
      const able = statusOf(pool).members.filter(({ health, standby }) => health === "up" || standby);
      return [`${tenant}/${name}`, [...new Set(able.flatMap(workingHosts))]];
    }),
  );
  return vips.flatMap((object) => {
    if (statusOf(object).conditions.some(({ reason }) => ["AdminDown", "Deleting"].includes(reason))) return [];
    const { tenant, name } = metadataOf(object);
    const vip = tenant === DEFAULT_TENANT ? name : `${tenant}/${name}`;
    const names = new Set(vipSpecOf(object).rules.map(({ pool }) => pool));
    return [...names].map((pool) => ({ vip, hosts: hostsOf.get(`${tenant}/${pool}`) ?? [] }));
  });
}
