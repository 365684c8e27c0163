/** Implements `--remove`: undoes the changes that agents made to interfaces, also those of killed agents. */
import { removeBridgePrograms } from "../../lib/linux/bpf/host-bridges.js";
import { removeHostPrograms } from "../../lib/linux/bpf/host-programs.js";
import { removeLocalPrograms } from "../../lib/linux/ports/local-port.js";
import { interfaceNames } from "../../lib/linux/network/interfaces.js";
import { removeAddresses } from "../../lib/linux/network/own-addresses.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";

/** Removes programs and addresses. Returns a line for each interface that had some. */
export function removeFromInterfaces(): readonly string[] {
  const programs = removeHostPrograms(() => true).map((name) => `tc programs at ${name}`);
  const own = removeLocalPrograms(RESERVED_ADDRESSES).map((name) => `tc programs for this server itself at ${name}`);
  const ports = removeBridgePrograms().map((name) => `tc programs for a bridge at ${name}`);
  const addresses = interfaceNames()
    .filter((name) => removeAddresses(name, RESERVED_ADDRESSES))
    .map((name) => `addresses for probes at ${name}`);
  return [...programs, ...own, ...ports, ...addresses];
}
