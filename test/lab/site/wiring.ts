/** The network between the client and the servers. Servers have the same addresses in each kind of network. */
import { on } from "./commands.js";
import type { Addresses } from "./plan.js";
import { siteSize } from "./size.js";
import { star } from "./star.js";
import { switched } from "./switched.js";

export interface Wiring {
  /** Names of the routers that are BGP neighbours of the MUXes. */
  readonly routers: readonly string[];
  /** Value of `rp_filter` on all servers. */
  readonly reversePathFilter: number;
  /** Returns the addresses of the routers, as the server at this cable sees them. */
  readonly gateways: (cable: number) => readonly Addresses[];
  /** Creates the client, the routers, and the servers of Managers, MUXes and these hosts. */
  readonly make: (hosts: readonly number[]) => Promise<void>;
}

/** Returns the network of the site that is up. */
export const wiring = (): Wiring => (siteSize().wiring === "star" ? star : switched);

export const onRouters = (script: string): Promise<readonly string[]> =>
  Promise.all(wiring().routers.map((router) => on(router, script)));
