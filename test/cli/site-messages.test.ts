/** Section "In a site file" of docs/reference/messages.md: what `ananta site render` says about mistakes there. */
import { readSite } from "../../cli/site/site-file.js";
import { provokeAll } from "../manager/messages/document.js";
import { SITE_FILE } from "./site-file.js";

/** Replaces the first match in a correct site file. Fails if there is none. */
const edited = (from: string | RegExp, to: string): string => {
  const text = SITE_FILE.replace(from, to);
  if (text === SITE_FILE) throw new Error(`the site file has no ${String(from)}`);
  return text;
};
const withServer = (fields: string): string => `${SITE_FILE}  - { name: new1, address: 10.0.0.99, ${fields} }\n`;
const withServers = (count: number): string =>
  SITE_FILE +
  Array.from(
    { length: count },
    (_, at) => `  - { name: more${at}, address: 10.0.1.${at + 1}, roles: [manager], nodeId: ${at + 10} }\n`,
  ).join("");

const provocations: Readonly<Record<string, string>> = {
  "empty; write clusterId and servers": "# nothing\n",
  "not a mapping; write clusterId and servers": "- ctl1\n",
  "a second document; write one site a file": `${SITE_FILE}---\n${SITE_FILE}`,
  "clusterId: missing; make one with: openssl rand -hex 16": edited(/clusterId: .*\n/, ""),
  'clusterId: "ananta" is not 32 hex digits; make one with: openssl rand -hex 16': edited(
    /clusterId: .*/,
    "clusterId: ananta",
  ),
  'clusterId: YAML reads it as a number; write "12345678901234567890123456789012" in quotes': edited(
    /clusterId: .*/,
    "clusterId: 12345678901234567890123456789012",
  ),
  'routrs: "routrs" is not a field here; did you mean "routers"?': edited("routers:", "routrs:"),
  "servers: empty; list at least one server": edited(/servers:\n[^]*/, "servers: []\n"),
  'backups.schedule: "noon" is not a schedule; use hourly, daily, weekly, or a time of day as in "02:00"': edited(
    "interface: eth0",
    "interface: eth0\nbackups: { schedule: noon }",
  ),
  'interface: "eth 0" is not the name of a network interface; use at most 15 characters without spaces, as in eth0':
    edited("interface: eth0", "interface: eth 0"),
  'routers[0].passwordFile: "secret" is not an absolute path; begin it with "/", without spaces': edited(
    "/etc/ananta/bgp-password",
    "secret",
  ),
  'servers[3].roles[0]: "muxx" is not a role; did you mean mux?': edited("roles: [mux] }", "roles: [muxx] }"),
  "servers[3].roles: empty; name at least one of manager, mux and host": edited("roles: [mux] }", "roles: [] }"),
  'servers[3].name: "ctl1" is the name of servers[0] already; each has a name of its own': edited("lb1", "ctl1"),
  "servers[3].address: 10.0.0.21 is the address of ctl1 already; list a server once, with all its roles": edited(
    "10.0.0.11",
    "10.0.0.21",
  ),
  "servers: no server is a manager; give one, three or five of them the role manager": `clusterId: ${"0".repeat(31)}a
servers: [{ name: web1, address: 10.0.0.31, roles: [host], interface: eth0 }]`,
  "servers[5].roles: 4 Managers are no safer than 3: a majority of them must run; use 3 or 5": withServers(1),
  "servers[12].roles: 11 Managers; use at most 9": withServers(8),
  "servers[1].nodeId: 1 is the node id of ctl1 already; use a number that no Manager ever had": edited(
    "nodeId: 2",
    "nodeId: 1",
  ),
  "servers[1].nodeId: missing; give each Manager a number that no Manager ever had, from 1": edited(", nodeId: 2", ""),
  "servers[5].nodeId: new1 is no manager; leave nodeId out, or add manager to its roles":
    withServer("roles: [host], nodeId: 4"),
  "servers[5].mux: new1 has no such role; add mux to its roles, or leave the settings out": withServer(
    "roles: [host], mux: { ipv6: false }",
  ),
  "muxes.managers: the site file says this elsewhere; leave it out here": edited("muxes:", "muxes:\n  managers: []"),
  "muxes.routes.routers: list the routers once for the site, under routers": edited("bfd: {}", "routers: []"),
  "servers[4].interface: missing; name the interface towards the router, here or once for the site": edited(
    "interface: eth0\n",
    "",
  ),
  'routers[0].muxes[0]: there is no server "lb2"; did you mean "lb1"?': edited(
    "asn: 64512",
    "asn: 64512, muxes: [lb2]",
  ),
  'routers[0].muxes[0]: "web1" is no mux; add mux to its roles, or remove it here': edited(
    "asn: 64512",
    "asn: 64512, muxes: [web1]",
  ),
  "servers[3].roles: no router knows the MUX lb1; add it to the muxes of r1": edited(
    "asn: 64512",
    "asn: 64512, muxes: [all3]",
  ),
  "servers[3].roles: no router knows the MUX lb1; list the site's routers, or set muxes.routes.kind to kernel, layer2 or static":
    edited(/routers:\n.*\n/, ""),
  "muxes.routes.asn: missing; write a number": edited("asn: 64513, ", ""),
  'managers.historyDay: "historyDay" is not a field here; did you mean "historyDays"?': edited(
    "muxes:",
    "managers: { historyDay: 7 }\nmuxes:",
  ),
  'servers[4].host.dips[0].adress: "adress" is not a field here; did you mean "address"?': edited(
    "dips: [{ address",
    "dips: [{ adress",
  ),
};

provokeAll("In a site file", provocations, (text) => {
  const read = readSite("site.yaml", text);
  const lines = "problems" in read ? read.problems : [];
  return lines.map((line) => line.replace(/^site\.yaml:\d+:\d+: /, ""));
});
