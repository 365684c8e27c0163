/** The ports that Linux gives to no socket by itself (ip-sysctl: `ip_local_port_range`, `ip_local_reserved_ports`). */
import { readFileSync } from "node:fs";
import type { PortRun } from "../../../lib/dataplane/carried-flows.js";
import { TUNNEL_PORT } from "../../../lib/packet/tunnel.js";

const FIRST_PORT = 1_024;
const PORTS = 65_536;

/** Returns the longest run of spare ports, given the text of both sysctls. They apply to IPv6, too. */
export function sparePortsBy(range: string, reserved: string): PortRun {
  const [low = 0, high = PORTS] = range.trim().split(/\s+/).map(Number);
  const isSpare = new Uint8Array(PORTS + 1).fill(1, FIRST_PORT, PORTS).fill(0, low, high + 1);
  for (const [, first = "", last = first] of reserved.matchAll(/(\d+)(?:-(\d+))?/g))
    isSpare.fill(1, Math.max(FIRST_PORT, Number(first)), Number(last) + 1);
  isSpare[TUNNEL_PORT] = 0;
  let longest = { first: FIRST_PORT, count: 0 };
  for (let first = isSpare.indexOf(1), end; first >= 0; first = isSpare.indexOf(1, end)) {
    end = isSpare.indexOf(0, first);
    if (end - first > longest.count) longest = { first, count: end - first };
  }
  return longest;
}

export function sparePorts(): PortRun {
  const read = (name: string): string => readFileSync(`/proc/sys/net/ipv4/${name}`, "latin1");
  return sparePortsBy(read("ip_local_port_range"), read("ip_local_reserved_ports"));
}
