/** A VIP as an address: ping, refused ports, and ranges of ports. */
import { mkdirSync, writeFileSync } from "node:fs";
import { on, Program } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { addressOf, CLIENT, CONTAINER, FAMILIES, inFolder, type Backend, SERVER, urlHost, VIP } from "../site/plan.js";
import { untilRouted } from "../site/router.js";
import { expect, type Check } from "./check.js";
import { listening } from "./tools.js";
import { addTable, changeServer, create } from "./undone.js";

const FTP = "203.0.113.47";
const DOWNLOADS = 100;
/** Addresses of the client. With this many, each of two backends gets some. */
const SOURCES = Array.from({ length: 20 }, (_, at) => `198.51.100.${200 + at}`);
const SOURCE_PREFIX = "198.51.100.192/27";

const ping: readonly Check[] = FAMILIES.map((family) => ({
  title: `A VIP answers ping, ${family}, also in fragments, and traceroute with ICMP and UDP`,
  async run() {
    const address = addressOf(VIP, family);
    await on("client", `ping -c 1 -w 20 ${address}`);
    // In IPv6, a fragment that its MUX must relay is too long for the tunnel. The error tells the client what fits.
    await on("client", `ping -c 1 -W 5 -s 4000 ${address} || true`);
    await on("client", `ping -c 1 -w 20 -s 4000 ${address}`);
    const hops = await on("client", `for how in -I ""; do traceroute $how -n -m 8 ${address} | tail -1; done`);
    const ends = hops.trim().split("\n");
    return expect(ends.filter((line) => line.includes(` ${address} `)).length === 2, ends.join("; "));
  },
}));

const pingNearby: Check = {
  title: "A VIP answers ping from the servers' network, whose routers send no reply back into it",
  async run() {
    const replies = "icmp type echo-reply drop; icmpv6 type echo-reply drop";
    for (const router of ["router1", "router2"])
      await addTable(router, "inet replies", `chain replies { type filter hook forward priority 0; ${replies}; }`);
    const servers = ["neighbour", "mux1", "mux2"];
    for (const server of servers) await on(server, `ping -c 1 -w 20 ${VIP.ipv4} && ping -c 1 -w 20 ${VIP.ipv6}`);
    return servers.join(", ");
  },
};

/** Serves the file `who`, which has the backend's name. */
async function startFtp({ name }: Backend): Promise<void> {
  const root = inFolder(`ftp-${name}`);
  mkdirSync(root, { recursive: true });
  writeFileSync(`${root}/who`, `${name}\n`);
  const settings = `listen=YES anonymous_enable=YES run_as_launching_user=YES seccomp_sandbox=NO isolate=NO
    isolate_network=NO pasv_min_port=30000 pasv_max_port=30100 pasv_address=${FTP}`;
  writeFileSync(`${root}.conf`, [...settings.split(/\s+/), `anon_root=${root}`, ""].join("\n"));
  new Program(name, `vsftpd ${root}.conf`);
  await listening(name, 21);
}

const passiveFtp: Check = {
  title: `A range of ports: curl fetches a file by passive FTP from two servers ${DOWNLOADS} times; other ports refuse`,
  async run() {
    await Promise.all([CONTAINER, SERVER].map(startFtp));
    const rules = `{ name: control, protocol: tcp, port: 21, pool: ftp, distribution: clientIp }
    - { name: data, protocol: tcp, port: 30000, endPort: 30100, pool: ftp, distribution: clientIp }`;
    await create([
      pool("ftp", [CONTAINER.ipv4, SERVER.ipv4], { probe: "protocol: tcp, allPorts: true" }),
      vipOnly("ftp", FTP, rules, "  closedPorts: reject\n"),
    ]);
    await untilRouted(FTP);
    const sources = (verb: string) => SOURCES.map((source) => `ip address ${verb} ${source}/32 dev lo`).join("\n");
    await changeServer("client", sources("add"), sources("del"));
    await changeServer("upstream", `ip route add ${SOURCE_PREFIX} via ${CLIENT.ipv4}`, `ip route del ${SOURCE_PREFIX}`);
    const fetches = Array.from({ length: DOWNLOADS }, (_, at) => {
      const mode = at < DOWNLOADS / 2 ? "--epsv" : "--disable-epsv --no-ftp-skip-pasv-ip";
      return `curl -sS -m 20 ${mode} --interface ${SOURCES[at % SOURCES.length]!} ftp://${FTP}/who`;
    });
    const names = (await on("client", fetches.join("\n"))).trim().split("\n");
    const closed = await on("client", `nc -vz -w 20 ${FTP} 30101 2>&1 || true`);
    return expect(
      names.length === DOWNLOADS && new Set(names).size === 2 && closed.includes("refused"),
      `${names.length} files from ${[...new Set(names)].join(" and ")}; ${closed.trim()}`,
    );
  },
};

const hairpin: readonly Check[] = FAMILIES.map((family) => ({
  title: `Hairpin, ${family}: a server that its VIP leads back to itself sees a source in its own network`,
  async run() {
    const calls = `for _ in $(seq 100); do curl -sS -m 20 http://${urlHost(VIP, family)}/who | grep ${SERVER.name} && break; done`;
    const [source = ""] = (await on(SERVER.name, calls)).split(" ");
    return expect(source === { IPv4: "10.20.0.0", IPv6: "fd00:20::a9fe:6401" }[family], source);
  },
}));

export const addresses: readonly Check[] = [...ping, pingNearby, passiveFtp, ...hairpin];
