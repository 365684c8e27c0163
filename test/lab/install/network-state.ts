/** Compares the network of a system with that of its first boot. */
import { readFileSync, writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { expect } from "../checks/check.js";
import { on } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import type { System } from "./system.js";

/** `ip` and `tc` of Debian 12 do not list programs at tcx hooks. The last line finds them as `--remove` does. */
const LISTINGS = `ip -details link; ip address; ip route show table all; ip -6 route show table all; ip rule; ip -6 rule
  ip neighbour show nud permanent; ip neighbour show proxy; ip maddress; ethtool --show-features eth0
  tc qdisc; tc filter show dev eth0 ingress; tc filter show dev eth0 egress; ss -Hlntuw | sort
  sysctl --ignore net.ipv4 net.ipv6 2>/dev/null | grep -v tcp_fastopen_key
  for role in mux agent; do '${process.execPath}' dist/$role/main.js --remove; done`;

const fileOf = (system: System): string => inFolder(system.name, "network");

/** Each boot gives the NIC another index. */
const stateOf = async (system: System): Promise<readonly string[]> =>
  (await on(system.name, LISTINGS)).split("\n").map((line) => line.replaceAll(/^\d+:\s+(?=lo|eth0)|@if\d+/g, ""));

export async function recordBareNetwork(system: System): Promise<void> {
  const hasLinkLocal = async (): Promise<boolean> =>
    (await on(system.name, "ip -6 address show dev eth0 -tentative")).includes("fe80::");
  await until(`the IPv6 address of ${system.name}`, hasLinkLocal);
  writeFileSync(fileOf(system), (await stateOf(system)).join("\n"));
}

export async function expectBareNetwork(system: System): Promise<string> {
  const before = readFileSync(fileOf(system), "utf8").split("\n");
  const after = await stateOf(system);
  const differences = [
    ...before.filter((line) => !after.includes(line)).map((line) => `- ${line}`),
    ...after.filter((line) => !before.includes(line)).map((line) => `+ ${line}`),
  ];
  expect(differences.length === 0, `the network of ${system.name} has changed:\n${differences.join("\n")}`);
  return `${after.length} lines about links, routes, rules, filters, sockets and settings are equal`;
}
