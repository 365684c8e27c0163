/** Implements `--remove`: undoes the changes that agents made to interfaces, also those of killed agents. */
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { removeBridgePrograms } from "../kernel/host-bridges.js";
import { removeHostPrograms } from "../kernel/host-programs.js";
import { removeLocalPrograms } from "../kernel/ports/local-port.js";
import { interfaceNames } from "../kernel/network/interfaces.js";
import { ipBatch } from "../../lib/linux/network/ip-batch.js";
import { removeAddresses } from "../kernel/network/own-addresses.js";
import { removeTable } from "../kernel/netfilter/nft-table.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";
import { EGRESS_TABLE } from "./egress-rules.js";
import { entryCommands } from "./neighbour-sources.js";
import { QUARANTINE_TABLE } from "./quarantine.js";
import { LOCAL_ADDRESSES } from "./routed-packets.js";
import { readMainTable } from "../kernel/network/main-table.js";
import { TABLE_MAX } from "./host-routes.js";
import { hairpinRemovals } from "./hairpin-routes.js";

/** Removes the agent's nftables tables, programs, addresses, neighbours and routes. Returns a line for each. */
export function removeFromInterfaces(): readonly string[] {
  // Tables go first: without the programs, the packets that they mark would leave with their backend's address.
  const tables = [EGRESS_TABLE, QUARANTINE_TABLE].filter(removeTable).map((name) => `nftables table ${name}`);
  const programs = removeHostPrograms(() => true).map((name) => `tc programs at ${name}`);
  const own = removeLocalPrograms(LOCAL_ADDRESSES).map((name) => `tc programs for this server itself at ${name}`);
  const ports = removeBridgePrograms().map((name) => `tc programs for a bridge at ${name}`);
  const addresses = interfaceNames()
    .filter((name) => removeAddresses(name, RESERVED_ADDRESSES))
    .map((name) => `addresses for health checks at ${name}`);
  return [
    ...tables,
    ...programs,
    ...own,
    ...ports,
    ...addresses,
    ...removeNeighbourEntries(),
    ...removeHairpinRoutes(),
  ];
}

function removeNeighbourEntries(): readonly string[] {
  const network = HostNetwork.shared;
  network.refresh();
  const commands = entryCommands(network.view, []);
  if (commands.length === 0) return [];
  ipBatch(commands);
  return ["neighbour entries for health checks"];
}

function removeHairpinRoutes(): readonly string[] {
  const commands = hairpinRemovals(readMainTable(TABLE_MAX) ?? []);
  if (commands.length === 0) return [];
  ipBatch(commands);
  return ["routes to this server's own VIPs"];
}
