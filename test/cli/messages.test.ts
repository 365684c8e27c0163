/**
 * Section "On the command line" of docs/reference/messages.md: errors that `ananta` prints without a request, or when
 * an object does not exist.
 */
import { OBJECT_TYPE_WORDS, TYPE_WORDS } from "../../cli/objects/resource-types.js";
import { provokeAll } from "../manager/messages/document.js";
import type { Desk } from "../site/desk.js";
import { type CliSite, siteWithWeb, WEB_VIP } from "./cli-site.js";
import { SITE_FILE } from "./site-file.js";

const named = (spec = "address: 203.0.113.20"): string =>
  `{apiVersion: ananta/v1, kind: Vip, metadata: {name: web}, spec: {${spec}}}`;
const files = {
  "empty/readme": "",
  "none.yaml": "# nothing\n",
  "web.yaml": named(),
  "twice.yaml": `${named()}\n---\n${named()}`,
};
const many = Array.from({ length: 1_001 }, (_, at) => named().replace("name: web", `name: v${at}`)).join("\n---\n");

interface Given extends Desk {
  /** Names of running captures. */
  readonly captures?: readonly string[];
  /** True: no host runs a backend. */
  readonly isWithoutHosts?: boolean;
  /** True: the command runs on a member of the Vip "looped", which drops flows that lead back. */
  readonly isLooped?: boolean;
}

/** Command line, existing files and captures. */
const provocations: Readonly<Record<string, readonly [words: string, options?: Given]>> = {
  '--from: "far" is not a network; write for example 10.9.0.0/16': ["reach --from far --to web"],
  'no Vip or GlobalEndpoint of tenant "default" is named "nope"': ["path show nope"],
  '--endpoints: "here" is not host:port; write for example 127.0.0.1:7401,127.0.0.1:7402': ["status --endpoints here"],
  '--timeout: "soon" is not a time span; write for example 500ms, 10s or 1m': ["status --timeout soon"],
  '--timeout: "720h" is too long; use at most 596h': ["status --timeout 720h"],
  'ANANTA_TLS: "on" is not a mode; use off, both, required': ["status", { variables: { ANANTA_TLS: "on" } }],
  "-f FILE is missing": ["apply"],
  [`name a type: one of ${TYPE_WORDS}`]: ["delete"],
  "empty: no .yaml, .yml or .json files in this folder": ["apply -f empty", { files }],
  "no objects in none.yaml": ["apply -f none.yaml", { files }],
  "more than 1000 objects for one request; ananta apply --in-steps takes them in several": [
    "apply -f many.yaml",
    { files: { "many.yaml": many } },
  ],
  'metadata.tenant: "default" is not the tenant given with --tenant, "bank"': [
    "apply -f own.yaml --tenant bank",
    { files: { "own.yaml": named().replace("name: web", "name: web, tenant: default") } },
  ],
  'metadata.name: Vip "web" is written at twice.yaml:1:53 already; write each object once': [
    "apply -f twice.yaml",
    { files },
  ],
  "items: 7 is not a list of objects": [
    "apply -f list.yaml",
    { files: { "list.yaml": "{apiVersion: ananta/v1, kind: List, items: 7}" } },
  ],
  [`"web" is not a type; use one of ${TYPE_WORDS}; for a Vip of this name, write "vip web"`]: ["describe web"],
  [`this machine is 10.1.0.4, a member of the VIP's own pool, and the VIP has "hairpin: drop"; test from a machine outside the pool, or with --force`]:
    ["scope tcp looped 80", { isLooped: true }],
  '"vipz" is not a type; did you mean "vip"?': ["get vipz"],
  [`a mux cannot be deleted; only ${OBJECT_TYPE_WORDS} can`]: ["delete mux mux-1"],
  "names belong to one type; write for example vip/web": ["get vips,pools web"],
  '"vip/" is not TYPE/NAME; write for example vip/web': ["get vip/"],
  "name what to delete: ananta delete vip NAME...": ["delete vip"],
  "give names or -f FILE, not both": ["delete vip web -f web.yaml", { files }],
  "metadata.name: missing; name the object": [
    "delete -f nameless.yaml",
    { files: { "nameless.yaml": "{apiVersion: ananta/v1, kind: Vip}" } },
  ],
  "name what to describe: ananta describe vip NAME": ["describe vip"],
  'mux "mux-9" does not exist': ["describe mux mux-9"],
  "a JSON Schema is that of a whole type: ananta explain vip --json-schema": ["explain vip.rules --json-schema"],
  "--from-index goes with --watch": ["get vips --from-index 7"],
  '--from-index: "now" is not a log index; use the one that "ananta get -o json" shows': [
    "get vips -w --from-index now",
  ],
  "--watch takes one type": ["get vips,pools -w"],
  "--selector chooses by labels: give no names with it": ["get vip web -l app=shop"],
  "--selector does not go with --watch": ["get vips -w -l app=shop"],
  "--selector: muxes have no labels": ["get muxes -l app=shop"],
  '--selector "app!": "app!" is not a requirement; write app=web, app!=web, app, !app, "app in (web,api)" or "app notin (web,api)"':
    ["get vips --selector=app!"],
  "a name belongs to one tenant: give --tenant, not --all-tenants": ["get vip web -A"],
  "--reason: 0 characters; use 1 to 256": ["mux drain mux-1 --reason="],
  '--for: "5s" is out of bounds; use whole seconds from 30s to 24h': ["vip withdraw web --reason test --for 5s"],
  "no Vip has the address 203.0.113.99": ["vip withdraw 203.0.113.99 --reason test"],
  "give --dip or --vip to select the flows to end": ["flow reset"],
  '--limit: "all" is not a number of flows; use 1 to 1000': ["flow list --limit all"],
  "no host knows the flow tcp:198.51.100.10:40000->203.0.113.10:80": [
    "flow diff tcp:198.51.100.10:40000->203.0.113.10:80 tcp:198.51.100.10:40001->203.0.113.10:80",
  ],
  '"tcp" is not a flow; write for example tcp 198.51.100.10:40000 203.0.113.10:80': ["flow explain tcp"],
  '"tcp:198.51.100.10:40000-" is half a flow: put it in quotes, because ">" writes to a file': [
    "flow why tcp:198.51.100.10:40000-",
  ],
  '"icmp" is not a protocol; use tcp or udp': ["flow explain icmp 198.51.100.10:1 203.0.113.10:80"],
  'source "198.51.100.10" is not ADDRESS:PORT (port 1 to 65535, IPv6 as in [2001:db8::1]:80); write for example tcp 198.51.100.10:40000 203.0.113.10:80':
    ["flow explain tcp 198.51.100.10 203.0.113.10:80"],
  "give one of --dip, --vip and --host to select the packets": ["capture start"],
  "--ring gives the time already; leave --for out": ["capture start --dip 10.1.0.4 --ring 1h --for 5m"],
  '--snaplen: "7" is not a number of bytes; use 64 to 65535': ["capture start --dip 10.1.0.4 --snaplen 7"],
  '--for: "200h" is out of bounds; use 1s to 168h': ["capture start --dip 10.1.0.4 --for 200h"],
  "no capture is running": ["capture stop"],
  '--report: "-o" is not a file name; write for example report.zip': ["scope tcp web 80 --report -o"],
  '--symptom runs no test; leave it out, or leave out "tcp" and its arguments': ["scope tcp web 80 --symptom timeout"],
  "2 are running; name one of dns, web": ["capture stop", { captures: ["web", "dns"] }],
  "there are no captures": ["capture get packets.pcapng"],
  'there is no capture "web"': ["capture get packets.pcapng web"],
  '--port: "http" is not a port; use 1 to 65535': ["console --port http"],
  '--dip: "10.1" is not an IP address': ["snat list --dip 10.1"],
  '--from: "here" is not an IP address': ["scope tcp web 80 --from here"],
  'port: "http" is not a number from 1 to 65535': ["scope tcp web http"],
  '"web" is not a test; use tcp, udp or outbound': ["scope web 80"],
  "name what to test: ananta scope tcp VIP PORT, or --symptom NAME": ["scope"],
  '--symptom: "slow" is not known; use http-STATUS, connection-refused, connection-reset, timeout, tls-certificate, tls-handshake, dns-nxdomain, dns-timeout, no-x-forwarded-for':
    ["scope --symptom slow"],
  'no servers have joined this site; scrape the "opsAddress" of each process': ["server prometheus"],
  "no host runs 10.1.0.4": ["dip sockets 10.1.0.4", { isWithoutHosts: true }],
  "host-1 does not see into 10.1.0.4: the backends of a built-in network are simulated": ["dip sockets 10.1.0.4"],
  '"web" is not VIP:PORT or VIP:PORT/PROTOCOL; write for example 203.0.113.10:40001/tcp': ["snat who web"],
  '--at: "noon" is not a time; write 2026-05-01T12:00:00Z, or how long ago, as 90s or 2h': [
    "snat who 203.0.113.10:40001 --at noon",
  ],
  "--at: 2099-01-01T00:00:00Z is yet to come": ["snat who 203.0.113.10:40001 --at 2099-01-01T00:00:00Z"],
  '--window: "5s" is out of bounds; use 1m to 720h': ["snat forecast --window 5s"],
  '--by: "host" is none of vip, tenant, dip': ["snat usage --by host"],
  '--until: "2h" is before --since, "1h"': ["history --since 1h --until 2h"],
  '--limit: "all" is not a number of rows; use 1 to 5000': ["top --limit all"],
  '--limit: "all" is not a number of changes; use 1 to 100000': ["history --limit all"],
  '"x" is not a node id; it is a number from 1 to 65535': ["cluster remove x"],
  '--keep: "none" is not a number of files; use 1 to 10000': ["cluster snapshot backup . --keep none"],
  "nothing was written; move the changes into the site file, or replace them with --overwrite": [
    "site render site.yaml --out out",
    { files: { "site.yaml": SITE_FILE, "out/lb1/etc/ananta/mux.json": "{}" } },
  ],
};

/** No provocation changes a site, so those that need nothing special share one. */
const shared = await siteWithWeb("messages");

async function siteFor({ captures, isWithoutHosts, isLooped }: Given = {}): Promise<CliSite> {
  if ((captures ?? isWithoutHosts ?? isLooped) === undefined) return shared;
  const site = await siteWithWeb("messages", isWithoutHosts === true ? { hosts: [] } : {});
  for (const name of captures ?? []) {
    await site.run(`capture start --vip web --name ${name}`);
    await site.world.advance(10); // the newest one is listed first
  }
  if (isLooped === true) {
    await site.whole.apply({
      metadata: { name: "looped" },
      vip: { ...WEB_VIP.vip, address: "203.0.113.12", hairpin: "drop" },
    });
    site.services.addresses = () => ["10.1.0.4"];
  }
  return site;
}

provokeAll("On the command line", provocations, async ([words, options]) => {
  const site = await siteFor(options);
  const { err } = await site.run(words, options);
  return err.split("\n").map((line) =>
    line
      .replace(/^error: /, "")
      .replace(/^[a-z]+\.yaml:\d+:\d+: /, "")
      .replace(/ \([A-Z_]+\)$/, ""),
  );
});
