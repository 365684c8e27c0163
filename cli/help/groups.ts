/** The first page of the help: the commands in groups, the everyday ones first, each with one line. */
const GROUPS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  "Every day": {
    status: "health of the site, and the failures that it survives",
    expose: "put backends behind a virtual IP address (VIP)",
    pool: "health of backends; add, drain or remove one",
    get: "list VIPs, pools and other objects",
    describe: "everything about one object",
    top: "live traffic by VIP, backend and client",
    console: "the site in a browser",
  },
  "Set up": {
    start: "try a whole site on this computer, without root",
    init: "create a site on this server",
    join: "add this server to a site",
    leave: "take this server out of its site",
    server: "list servers; remove a dead one",
    site: "render settings and units from a site file",
  },
  Configure: {
    apply: "create or change objects from files",
    plan: "what apply would do to backends and ports",
    diff: "fields that apply would change",
    edit: "change an object in an editor",
    delete: "delete objects",
    wait: "wait until a change is in force",
    history: "audit log: who changed what",
    rollback: "undo the change of an object",
    explain: "fields of the objects",
  },
  Troubleshoot: {
    scope: "test a service, and name the cause of a failure",
    flow: "list, explain or reset connections",
    capture: "capture packets for Wireshark",
    dip: "backends and their listening sockets",
    snat: "owners and usage of outbound ports",
    reach: "whether a network can use a service",
    path: "paths to the regions of a service",
    dns: "print the DNS zone of the VIPs",
  },
  Maintain: {
    restart: "restart this server's processes while the others serve",
    host: "drain a server's backends before a reboot",
    mux: "drain a MUX, so that its VIPs fail over",
    vip: "show the ports of a VIP; withdraw it for a while",
    cluster: "upgrades, backups and replicas of the Managers",
    recover: "go on after the loss of most Managers",
    readdress: "follow this server's new IP address",
  },
  "Access and keys": {
    token: "tokens with which servers join",
    credential: "access for a laptop, Ansible or OpenTofu",
    ca: "show or rotate the site's CA",
    certs: "certificates for sites that init has not created",
    "sync-keys": "give each role of this server its own key",
  },
  Other: { version: "versions of this program and of the Managers", completion: "completion for bash, zsh or fish" },
};

/** All commands, in the order in which the help lists them. */
export const ENTRIES = Object.entries(GROUPS).flatMap(([group, summaries]) =>
  Object.entries(summaries).map(([name, summary]) => ({ name, summary, heading: `${group}:` })),
);
