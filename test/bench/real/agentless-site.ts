/**
 * The site of the row `agentless`. Each load balancer has a server of its own, because its hooks would see the packets
 * of the others. All lead from the same client to the same backend, which has no agent:
 *
 *     client --- switch -+- lb1   Ananta as `ananta init` and `expose --agentless` set it up
 *                        +- lb2   nftables: DNAT and masquerade
 *                        +- lb3   HAProxy
 *                        `- web   the backend
 */
import { mkdirSync } from "node:fs";
import { Server } from "../../lab/databases/server.js";
import { enrol } from "../../lab/databases/site.js";
import { on } from "../../lab/site/commands.js";
import { addAddresses, makeServer, makeSwitch, plugIn } from "../../lab/site/network.js";
import { inFolder, type Backend } from "../../lab/site/plan.js";
import { untilOrFallen } from "../../lab/site/processes.js";
import { makeCertificate, startServices } from "../../lab/site/services.js";
import { onSwitch } from "../../lab/site/small-site.js";
import { call, startHaproxy } from "./services.js";
import { BACKEND_PORTS, PUBLIC_PORTS, type Variant, type VariantName, withoutVip } from "./site.js";

const CLIENT = { name: "client", ...onSwitch(2) };
const WEB: Backend = { name: "web", host: 0, link: null, ...onSwitch(21) };
const [ANANTA, NFTABLES, HAPROXY] = [new Server("lb1", 11), new Server("lb2", 12), new Server("lb3", 13)];
const VIP = onSwitch(50).ipv4;
const IPERF_PORT = 5201;

const PROXY = withoutVip("proxy", "HAProxy", HAPROXY.address, WEB);
/** Addresses that the backend must see, so that no way is measured by a shorter one. */
const SOURCES: Partial<Record<VariantName, string>> = {
  plain: CLIENT.ipv4,
  agentless: ANANTA.address,
  masquerade: NFTABLES.address,
  proxy: HAPROXY.address,
};

export const AGENTLESS_VARIANTS: readonly Variant[] = [
  withoutVip("plain", "without a load balancer", WEB.ipv4, WEB),
  {
    ...withoutVip("agentless", "Ananta, backend without an agent", VIP, WEB),
    mux: ANANTA.processOf("mux"),
    agent: ANANTA.processOf("agent"),
    carrier: ANANTA.name,
  },
  withoutVip("masquerade", "nftables, DNAT and masquerade", NFTABLES.address, WEB),
  PROXY,
];

/** Resolves when all ways serve. */
export async function makeAgentlessSite(): Promise<void> {
  mkdirSync(inFolder("logs"), { recursive: true });
  await Promise.all([makeCertificate(), makeSwitch("switch")]);
  for (const { name, ipv4, ipv6 } of [CLIENT, WEB]) {
    await makeServer(name);
    await plugIn({ server: "switch", nic: name }, { server: name, nic: "eth0" });
    await addAddresses({ server: name, nic: "eth0", ipv4, ipv6 });
  }
  for (const server of [ANANTA, NFTABLES, HAPROXY]) await server.create();
  // As in the other site, no processor time may go into the work of NICs.
  for (const { name } of [CLIENT, WEB, ANANTA, NFTABLES, HAPROXY]) await on("switch", `ethtool -K ${name} tx on`);
  startServices(WEB);
  startHaproxy(PROXY, HAPROXY.name);
  await Promise.all([startNftables(), startAnanta()]);
  for (const { name, title, address, webPort } of AGENTLESS_VARIANTS) {
    const seen = await untilOrFallen(`an answer by the way "${title}"`, () => call("client", address, webPort));
    if (seen !== SOURCES[name]) throw new Error(`by the way "${title}" the backend sees ${seen}`);
  }
}

async function startAnanta(): Promise<void> {
  await enrol(ANANTA, `ananta init --interface eth0 --addresses ${VIP}-${VIP}`);
  await untilOrFallen("a healthy site", () => ANANTA.run("ananta status"));
  // iperf3 would take a health check for a client.
  const probe = `tcp://:${BACKEND_PORTS.webPort}?allPorts=false`;
  const ports = `${PUBLIC_PORTS.webPort}:${BACKEND_PORTS.webPort},${IPERF_PORT}`;
  await ANANTA.run(`ananta expose web --port ${ports} --to ${WEB.ipv4} --agentless --probe '${probe}' --within 60s`);
}

const startNftables = (): Promise<string> =>
  on(
    NFTABLES.name,
    `sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,eth0}.send_redirects=0
     nft 'table ip bench {
       chain in { type nat hook prerouting priority dstnat;
         tcp dport ${PUBLIC_PORTS.webPort} dnat to ${WEB.ipv4}:${BACKEND_PORTS.webPort}
         tcp dport ${IPERF_PORT} dnat to ${WEB.ipv4}; }
       chain out { type nat hook postrouting priority srcnat; ip daddr ${WEB.ipv4} masquerade; }
     }'`,
  );
