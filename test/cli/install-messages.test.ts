/** Section "Setting up a server" of docs/reference/messages.md. */
import { AnantaError } from "../../lib/core/errors.js";
import { obstacle } from "../../lib/linux/check/finding.js";
import { provokeAll } from "../manager/messages/document.js";
import { FakeServer, link, SILENT, surveysOf } from "./fake-server.js";

const INIT = "init --addresses 10.0.0.50-10.0.0.59";
const JOIN = "join 10.0.0.1 TOKEN";
const TWO_INTERFACES = { interfaces: [link("eth0", "10.0.0.11"), link("eth1", "10.0.1.11")] };
const failing = (command: string): Partial<FakeServer> => ({
  failure: (text) => (text.startsWith(command) ? new AnantaError("STORAGE_FAILED", "the disk is full") : null),
});

/** Facts of the server, or a function that prepares it. */
type Given = Partial<FakeServer> | ((server: FakeServer) => unknown);

const answering =
  (...answers: Parameters<typeof surveysOf>): Given =>
  (server) =>
    server.run(INIT).then(() => (server.site.surveys = surveysOf(...answers)));

const provocations: Readonly<Record<string, readonly [words: string, given?: Given]>> = {
  "only root can set up this server; repeat the command with sudo": ["init", { isRoot: false }],
  '"my_server" cannot name a server; give --name with 1 to 63 of a-z, 0-9 and "-"': ["init", { hostName: "my_server" }],
  '--roles: "agent" is not a role; use manager, mux, host': ["init --roles agent"],
  '--addresses: "10.0.0.59-10.0.0.50" ends before it begins; write 10.0.0.50-10.0.0.59': [
    "init --addresses 10.0.0.59-10.0.0.50",
  ],
  "--addresses: 10.0.0.11 is this server's; choose free ones": ["init --addresses 10.0.0.0/24"],
  "--addresses: the device 02:00:00:00:00:99 answers for 10.0.0.53; choose addresses that no device has and DHCP does not give out":
    [INIT, { neighbours: { "10.0.0.53": "02:00:00:00:00:99" } }],
  "AS numbers are for BGP; name the router with --router": ["init --asn 65001"],
  '--router: "gateway" is not 1 to 16 IP addresses; write for example 10.0.0.1': ["init --router gateway"],
  '--asn: "0" is not an AS number; use 1 to 4294967294': ["init --router 10.0.0.1 --asn 0"],
  "no Ethernet interface is up and has an IPv4 address; give one a fixed address": ["init", { interfaces: [] }],
  "name the interface towards the clients with --interface: eth0, eth1": ["init", TWO_INTERFACES],
  "--interface: eth2 is not up with an IPv4 address; use one of eth0, eth1": ["init --interface eth2", TWO_INTERFACES],
  "the site's MUXes answer ARP in 10.0.7.0/24, and this server is 10.0.0.11; name another --interface, or add --roles host":
    [JOIN, ({ site }) => (site.setup = JSON.stringify({ bgp: null, vipPrefixes: [], muxSubnet: "10.0.7.0/24" }))],
  "this token is for a program that manages the site; a server needs manager, mux or host": [
    JOIN,
    ({ site }) => (site.tokenRoles = ["operator"]),
  ],
  "systemd would not find ananta-mux; install the package, or link the programs into /usr/local/bin": [
    "init",
    ({ files }) => files.delete("/usr/bin/ananta-mux"),
  ],
  "ananta-manager needs 10.0.0.11:7400, which is in use; end the program that this shows: ss -ltnp sport = 7400": [
    "init",
    { takenPorts: [7_400] },
  ],
  "this server is unfit for ananta-mux: eth0 is down; run: ip link set eth0 up": [
    "init",
    { findings: [obstacle("interface", "eth0 is down", "ip link set eth0 up")] },
  ],
  "this server belongs to a site that was set up by hand; stop its processes, and move these away: /etc/ananta/mux.json":
    ["init", ({ files }) => files.set("/etc/ananta/mux.json", "{}")],
  'this server belongs to a site as web1, by "ananta join"; to begin again, run: ananta leave': [
    "init",
    (server) => server.run(JOIN),
  ],
  "this server was set up with other --name; leave that out, or to begin again, run: ananta leave": [
    "init --name web9",
    (server) => server.run(INIT),
  ],
  "this server was set up without --addresses; leave that out, and apply an AddressPool; see: ananta explain addresspool":
    [INIT, (server) => server.run("init")],
  "this server was set up with other --addresses; leave that out, and change them with: ananta edit addresspool default":
    ["init --addresses 10.0.0.60", (server) => server.run(INIT)],
  "/etc/ananta/setup.json is damaged; restore it, or run: ananta leave --force": [
    "init",
    ({ files }) => files.set("/etc/ananta/setup.json", "{"),
  ],
  '"systemd-sysusers /etc/sysusers.d/ananta.conf" has failed: the disk is full': ["init", failing("systemd-sysusers")],
  "ananta-mux does not start: the disk is full; see: journalctl -u ananta-mux": [
    "init",
    {
      ...failing("systemctl start ananta-mux"),
      outputs: { journalctl: "ananta: the disk is full (STORAGE_FAILED)\nFailed." },
    },
  ],
  "ananta-manager does not serve (leader: none is known); check that the Managers run and that firewalls let servers reach their TCP ports 7100 and 7400, and see: journalctl -u ananta-manager":
    [JOIN, { notReady: { manager: { leader: "none is known" } } }],
  "web1 is the last server, and the site has VIPs; --force ends the site with all its objects": [
    "leave",
    (server) => server.run(INIT).then(() => (server.site.vips = 1)),
  ],
  "ananta-mux runs without a unit of systemd; end it with SIGTERM, and repeat this command": [
    "leave",
    async (server) => {
      server.hasSystemd = false;
      await server.run(INIT);
      server.start("mux");
    },
  ],
  'this needs systemd, and a server on which "ananta init" or "ananta join" has finished; restart the processes by hand':
    ["restart"],
  "nothing was restarted, because ananta-mux would not start: /etc/ananta/mux.json holds no JSON object": [
    "restart",
    (server) => server.run(INIT).then(() => server.files.set("/etc/ananta/mux.json", "[]")),
  ],
  "the Managers have a majority, so there is nothing to recover; take a dead server out with: ananta server remove NAME":
    ["recover", answering({}, {}, SILENT)],
  "the Manager of this server does not answer, or has no state; start it, or name a backup with --from": [
    "recover",
    answering(SILENT, SILENT),
  ],
  "the state of web2 is at least as new; run this command there first, and then here": [
    "recover",
    answering({}, { commitIndex: 41 }, SILENT, SILENT, SILENT),
  ],
  '--epoch: "next" is not a number from 1 to 4294967295': ["recover --epoch next"],
  "this server's MUX or Host Agent has followed epoch 500, and its state is of epoch 1; name an epoch above all that the site has had, with --epoch":
    ["recover", (server) => server.run(INIT).then(() => (server.site.heardEpochs = [500]))],
  "the site has had epoch 1; --epoch must be above that": ["recover --epoch 1", answering({}, SILENT)],
  "this server runs no Manager; recover the site on one that does": [
    "recover",
    (server) => server.run(`${JOIN} --roles host`),
  ],
  "another server has recovered the site, and does not answer this one; if this one was removed, run: ananta leave": [
    "recover",
    (server) => server.run(INIT).then(() => server.files.set("/var/lib/ananta/manager/superseded", "")),
  ],
  "nothing was changed; to agree without a question, add --yes": ["recover", answering({}, SILENT)],
  "old.snap is of another site, or older than this server's Manager": ["recover --from old.snap", answering(SILENT)],
  "this server is a copy of the one that still runs at 10.0.0.11; purge the package here, install it, and join": [
    "readdress",
    (server) => server.run(INIT).then(() => (server.interfaces = [link("eth0", "10.0.0.21")])),
  ],
  '--manager: "web1" is not an IP address': ["readdress --manager web1"],
  'this server has its settings; to open or close its metrics, change "opsAddress" in /etc/ananta/*.json, and run: ananta restart':
    ["init --metrics", (server) => server.run(INIT)],
};

provokeAll("Setting up a server", provocations, async ([words, given]) => {
  const server = new FakeServer();
  if (typeof given === "function") await given(server);
  else Object.assign(server, given);
  const { err } = await server.run(words);
  return [err.replace(/^error: /, "").replace(/( \([A-Z_]+\))?\n$/, "")]; // it is the only line
});
