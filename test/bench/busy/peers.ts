/**
 * HAProxy and nftables on lb1 and lb2. keepalived moves the VIPs between them, and also the address of the hosts'
 * gateway, which masquerades outbound calls.
 */
import type { Server } from "../../lab/databases/server.js";
import { on } from "../../lab/site/commands.js";
import { useGateways } from "../../lab/site/network.js";
import { CLIENT, type Addresses } from "../../lab/site/plan.js";
import { untilOrFallen } from "../../lab/site/processes.js";
import { onSwitch } from "../../lab/site/small-site.js";
import { addressesOf, BALANCERS, HOSTS, LB1, PORTS, VIPS } from "./site.js";
import type { Variant } from "./variant.js";

type Family = keyof Addresses;

const FAMILIES: readonly Family[] = ["ipv4", "ipv6"];
const GATEWAY = onSwitch(53);

const vrrpInstance = (server: Server, family: Family): string => `
vrrp_instance ${family} {
  state ${server === LB1 ? "MASTER" : "BACKUP"}
  interface eth0
  virtual_router_id 51
  priority ${server === LB1 ? 150 : 100}
  advert_int 1
  virtual_ipaddress {
    ${[VIPS.web, VIPS.dns, GATEWAY].map((addresses) => addresses[family]).join("\n    ")}
  }
}
`;

const haproxyService = (family: Family): string => `
listen ${family}
  bind ${VIPS.web[family]}:${PORTS.web}
  ${HOSTS.map((host) => `server ${host.name} ${addressesOf(host)[family]}:${PORTS.web}`).join("\n  ")}
`;

/** The health checks are those of `ananta expose`. No time-out ends a download during a stall. */
const HAPROXY_SETTINGS = `
global
  maxconn 8000
defaults
  mode tcp
  balance leastconn
  retries 3
  option redispatch 1
  timeout connect 1s
  timeout client 30m
  timeout server 30m
  default-server check inter 1s rise 2 fall 2
${FAMILIES.map(haproxyService).join("")}`;

function natTable(family: Family, balances: boolean): string {
  const ip = family === "ipv4" ? "ip" : "ip6";
  const members = HOSTS.map((host, at) => `${at} : ${addressesOf(host)[family]}`).join(", ");
  const dnat = `dnat to numgen inc mod ${HOSTS.length} map { ${members} }`;
  const inbound = `chain in { type nat hook prerouting priority dstnat;
    ${ip} daddr ${VIPS.web[family]} tcp dport ${PORTS.web} ${dnat}
    ${ip} daddr ${VIPS.dns[family]} udp dport ${PORTS.dns} ${dnat}; }`;
  return `table ${ip} busy {
    ${balances ? inbound : ""}
    chain out { type nat hook postrouting priority srcnat; ${ip} daddr ${CLIENT[family]} masquerade; }
  }`;
}

async function startGateways(balances: boolean): Promise<void> {
  for (const server of BALANCERS) {
    await on(
      server.name,
      `sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.ip_nonlocal_bind=1
       sysctl -qw net.ipv4.conf.{all,eth0}.send_redirects=0
       ${FAMILIES.map((family) => `nft '${natTable(family, balances)}'`).join("\n")}`,
    );
    server.write("keepalived.conf", FAMILIES.map((family) => vrrpInstance(server, family)).join(""));
    server.start("keepalived", "keepalived --dont-fork --log-console --no-syslog --vrrp -f /srv/keepalived.conf");
  }
  for (const { name } of HOSTS) {
    await on(name, "sysctl -qw net.ipv6.conf.eth0.accept_redirects=0"); // a redirect would lead around the gateway
    await useGateways(name, [GATEWAY]);
  }
  await untilOrFallen("keepalived to add the addresses", async () => {
    const addresses = await on(LB1.name, "ip address");
    return FAMILIES.every((family) => addresses.includes(GATEWAY[family]));
  });
}

const outboundSources = BALANCERS.map(addressesOf);

export const NFTABLES: Variant = {
  name: "nftables",
  title: "nftables",
  hasUdp: true,
  outboundSources,
  start: () => startGateways(true),
};

export const HAPROXY: Variant = {
  name: "haproxy",
  title: "HAProxy",
  hasUdp: false,
  outboundSources,
  async start() {
    await startGateways(false);
    for (const server of BALANCERS) {
      server.write("haproxy.cfg", HAPROXY_SETTINGS);
      server.start("haproxy", "haproxy -db -f haproxy.cfg");
    }
  },
};
