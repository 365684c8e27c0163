/** Adds to the site what the loads need: further VIPs, DNS servers, HAProxy, more clients, and a source of floods. */
import { writeFileSync } from "node:fs";
import { on, until } from "../../lab/site/commands.js";
import { connect, makeServer } from "../../lab/site/network.js";
import { apply, group, pool, vip } from "../../lab/site/objects.js";
import { CLIENT, inFolder } from "../../lab/site/plan.js";
import { startProcess, stopProcess } from "../../lab/site/processes.js";
import { BACKEND_PORTS, routeVip, type Variant, variantOf } from "./site.js";
import { compilePrograms, program } from "./tools.js";

/** The client has all addresses of this /16, which is reserved for benchmarks (RFC 2544). */
export const CLIENTS = "198.18.0.0";
/** Floods come from this /10. The router drops the answers. */
export const FORGED_SOURCES = "100.64.0.0";
/** The cable by which floods reach the router. It is not the client's, whose requests would be lost in its queue. */
export const FLOOD_CABLE = {
  router: { server: "router", nic: "flooder", ipv4: "10.20.70.1", ipv6: "fd00:20:70::1" },
  flooder: { server: "flooder", nic: "eth0", ipv4: "10.20.70.2", ipv6: "fd00:20:70::2" },
} as const;
/** The client's server also is the outside server that backends call. Hosts recognize DNS by its port. */
export const OUTSIDE = { address: CLIENT.ipv4, webPort: BACKEND_PORTS.webPort, dnsPort: 53 } as const;

const READY_SECONDS = 60;

/** Resolves when all of `variants` serve. */
export async function addServices(variants: readonly Variant[]): Promise<void> {
  if (variants.includes(variantOf("haproxy"))) startHaproxy(variantOf("haproxy"), "mux1");
  await Promise.all([addVips(), addSources(), compilePrograms().then(startDnsServers)]);
  for (const { title, address, webPort } of variants)
    await until(`an answer by the way "${title}"`, READY_SECONDS, () => call("client", address, webPort));
  await expectTranslation();
  if (variants.includes(variantOf("guarded"))) await expectFilter();
}

async function addVips(): Promise<void> {
  const [kernel, guarded, server] = [variantOf("kernel"), variantOf("guarded"), variantOf("server")];
  const vipOf = ({ address, backend: { name } }: Variant, more = ""): string => vip(name, address, name, more);
  await apply([
    // By default the Managers may withdraw a flooded VIP, which would end the measurement.
    vipOf(kernel, `  outbound: { pools: [${kernel.backend.name}] }\n  overload: { action: none }\n`),
    group("front", ["in deny all 192.0.2.0/24", `in allow tcp ${CLIENT.ipv4}/32`]),
    group("behind", ["in allow all sg:front", "in allow all probe", "out allow all 0.0.0.0/0"]),
    pool(guarded.backend.name, [guarded.backend.ipv4], { more: "  securityGroups: [behind]\n" }),
    vipOf(guarded, "  securityGroups: [front]\n"),
    pool(server.backend.name, [server.backend.ipv4]),
    vipOf(server),
  ]);
  for (const { address } of [guarded, server]) await routeVip(address, 1);
}

async function addSources(): Promise<void> {
  await on("client", `ip route add local ${CLIENTS}/16 dev lo`);
  await on("router", `ip route add ${CLIENTS}/16 via ${CLIENT.ipv4}; ip route add blackhole ${FORGED_SOURCES}/10`);
  await makeServer(FLOOD_CABLE.flooder.server);
  await connect(FLOOD_CABLE.router, FLOOD_CABLE.flooder);
}

/** Replaces the lab's dnsmasq, which would be the limit. */
async function startDnsServers(): Promise<void> {
  const start = async (server: string, port: number): Promise<void> => {
    await stopProcess(`${server}-dns`);
    startProcess(`${server}-dns`, server, [program("dns-server"), String(port)]);
  };
  for (const { backend } of [variantOf("direct"), variantOf("kernel")])
    await start(backend.name, BACKEND_PORTS.dnsPort);
  await start("client", OUTSIDE.dnsPort);
}

/** The settings save processor time: one thread, no log, and the kernel passes long streams on without copies. */
export function startHaproxy({ address, webPort, backend }: Variant, server: string): void {
  const file = inFolder("haproxy.cfg");
  writeFileSync(
    file,
    `global
  nbthread 1
  maxconn 500
defaults
  mode tcp
  option splice-auto
  timeout connect 5s
  timeout client 60s
  timeout server 60s
listen web
  bind ${address}:${webPort}
  server machine ${backend.ipv4}:${BACKEND_PORTS.webPort}
listen iperf
  bind ${address}:5201
  server machine ${backend.ipv4}:5201
`,
  );
  startProcess("haproxy", server, ["haproxy", "-db", "-f", file]);
}

/** Returns the source address that the web server saw. */
export const call = async (server: string, address: string, port: number, options = ""): Promise<string> =>
  (await on(server, `curl -sSf -m 1 ${options} http://${address}:${port}/who`)).split(" ")[0] ?? "";

async function expectTranslation(): Promise<void> {
  for (const { backend } of [variantOf("kernel"), variantOf("nftables")])
    await until(`outbound NAT for ${backend.name}`, READY_SECONDS, async () => {
      return (await call(backend.name, OUTSIDE.address, OUTSIDE.webPort)) !== backend.ipv4;
    });
}

async function expectFilter(): Promise<void> {
  const { address, webPort } = variantOf("guarded");
  const stranger = CLIENTS.replace(/0$/, "1");
  const seen = await call("client", address, webPort, `--interface ${stranger}`).catch(() => null);
  if (seen !== null) throw new Error(`the security groups admit ${seen}`);
}
