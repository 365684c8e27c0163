/** The CA of a site that `ananta init` has created, and which of its servers still have the former CA. */
import type { Client } from "../../lib/client/client.js";
import { servers } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";

export interface SiteKeys {
  readonly authority: ananta.v1.AuthorityStatus;
  readonly servers: readonly ananta.v1.Server[];
}

/** Reads the site's CA and its servers. With `stale`, no majority of the Managers is needed. */
export async function siteKeys(client: Client, { stale = false } = {}): Promise<SiteKeys> {
  const { authority, servers: joined } = (await client.read(servers.listServers, { stale })).response;
  if (authority) return { authority, servers: joined };
  throw new AnantaError(
    "FAILED_PRECONDITION",
    joined.length === 0
      ? "this site was not created by ananta init; its servers get their certificates from ananta certs"
      : "the Managers are of an older release; upgrade all servers, and run: ananta cluster upgrade",
  );
}

export const namesBehind = ({ servers: joined }: SiteKeys): readonly string[] =>
  joined.filter(({ hasFormerAuthority, leaving }) => hasFormerAuthority && !leaving).map(({ name }) => name);

/** Returns the reasons why the last CA rotation is incomplete, each with its remedy. */
export function rotationProblems(keys: SiteKeys): readonly string[] {
  const { isAheadOfState, needToken } = keys.authority;
  if (isAheadOfState)
    return ["the site's state is older than its CA; check ananta server list, and then run: ananta ca rotate"];
  return namesBehind(keys).map((name) =>
    needToken.includes(name)
      ? `server ${name} trusts only a stolen CA; run there the command that this prints: ananta token create --roles host --uses 1`
      : `server ${name} has the former CA, and follows by itself when it reaches a Manager`,
  );
}
