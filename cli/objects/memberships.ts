/** Finds the pool memberships of a server's backends. They remain when the server leaves the site. */
import type { Client } from "../../lib/client/client.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { metadataOf, poolSpecOf, statusOf } from "../../lib/client/message-parts.js";
import { readObjects } from "./read-objects.js";

/** Maximum number of commands that are printed. */
const COMMANDS_MAX = 10;

export interface Membership {
  readonly tenant: string;
  readonly pool: string;
  readonly dip: string;
}

/** Must be called before the host is removed: afterwards its backends are unknown. Needs no quorum. */
export async function membershipsOf(client: Client, host: string): Promise<readonly Membership[]> {
  const pools = await readObjects(client, { kind: "BackendPool", tenant: "", stale: true });
  return pools.flatMap((pool) => {
    const { tenant, name } = metadataOf(pool);
    // The status also has former members that drain.
    const members = statusOf(pool).members.slice(0, poolSpecOf(pool).members.length);
    return [...new Set(members.filter((member) => member.host === host).map(({ dip }) => dip))].map((dip) => ({
      tenant,
      pool: name,
      dip,
    }));
  });
}

/** Lines that say how to take the backends of a former server out of their pools. */
export function cleanUpLines(server: string, memberships: readonly Membership[]): readonly string[] {
  if (memberships.length === 0) return [];
  const commands = memberships.slice(0, COMMANDS_MAX).map(({ tenant, pool, dip }) => {
    return `  ananta pool remove ${pool} ${dip}${tenant === DEFAULT_TENANT ? "" : ` -t ${tenant}`}`;
  });
  const more = memberships.length - commands.length;
  return [
    `Pools still list ${server}. Unless it joins again, run on a server of the site:`,
    ...commands,
    ...(more > 0 ? [`  and likewise for ${more} more`] : []),
  ];
}
