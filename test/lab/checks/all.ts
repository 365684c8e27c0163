/** All checks. None depends on another, so they pass in any order. */
import { randomChanges, type Plan } from "../changes/check.js";
import { addresses } from "./addresses.js";
import { balancing } from "./balancing.js";
import { bgpPeers } from "./bgp-peers.js";
import { captures } from "./captures.js";
import type { Check } from "./check.js";
import { deadHosts } from "./dead-hosts.js";
import { dns } from "./dns.js";
import { encryption } from "./encryption.js";
import { failures } from "./failures.js";
import { fairPorts } from "./fair-ports.js";
import { fastPathLoad } from "./fastpath-load.js";
import { floods } from "./floods.js";
import { flowRecords } from "./flow-records.js";
import { growth } from "./growth.js";
import { health } from "./health.js";
import { inbound } from "./inbound.js";
import { layouts } from "./layouts.js";
import { localNetwork } from "./local-network.js";
import { manyMuxes } from "./many-muxes.js";
import { mirrors } from "./mirrors.js";
import { networks } from "./networks.js";
import { outbound } from "./outbound.js";
import { overload } from "./overload.js";
import { path } from "./path.js";
import { pools } from "./pools.js";
import { realServers } from "./real-servers.js";
import { regions } from "./regions.js";
import { resets } from "./resets.js";
import { scope } from "./scope.js";
import { security } from "./security.js";
import { sharedPort } from "./shared-port.js";
import { smallSites } from "./small-sites.js";
import { tenants } from "./tenants.js";
import { traffic } from "./traffic.js";
import { twoServers } from "./two-servers.js";

/** Checks of the site of the lab. */
export const siteChecks = (muxes: number): readonly Check[] => [
  ...inbound,
  ...addresses,
  ...outbound,
  fairPorts,
  ...layouts,
  ...dns,
  ...path,
  ...health,
  ...flowRecords,
  traffic,
  ...captures,
  ...resets,
  ...scope,
  fastPathLoad,
  ...mirrors,
  ...security,
  encryption,
  ...tenants,
  ...pools,
  ...balancing,
  sharedPort,
  ...manyMuxes(muxes),
  ...regions,
  ...deadHosts,
  ...overload,
  ...floods,
  growth,
  ...localNetwork,
  ...failures,
];

/** Checks that build networks of their own. */
export const separateChecks = (changes: Plan): readonly Check[] => [
  ...bgpPeers,
  realServers,
  ...smallSites,
  ...twoServers,
  ...networks,
  randomChanges(changes),
];
