/** Predicts the site's state without a server. It is read before the server leaves, since the site then refuses it. */
import type { Client } from "../../lib/client/client.js";
import { servers } from "../../lib/client/methods.js";
import { backendsOf } from "../status/backends.js";
import { clusterView } from "../status/cluster-view.js";
import { type Membership, membershipsOf } from "../objects/memberships.js";
import { type Survival, survivalWithout } from "../status/survival.js";

export interface Outlook {
  readonly memberships: readonly Membership[];
  /** Returns the remaining single points of failure. `voters`: names of the servers that vote afterwards. */
  survival(voters: readonly string[]): Survival;
}

export async function outlookWithout(client: Client, server: string): Promise<Outlook> {
  const [memberships, { response }, surveys] = await Promise.all([
    membershipsOf(client, server),
    client.read(servers.listServers, { stale: true }),
    client.survey({ digest: false }),
  ]);
  const view = clusterView(surveys, client.clock.wallMs());
  const backends = await backendsOf(client, view.best?.endpoint);
  const nodeIdOf = (name: string): number => response.servers.find((one) => one.name === name)?.nodeId ?? 0;
  return { memberships, survival: (voters) => survivalWithout(view, server, voters.map(nodeIdOf), backends) };
}
