/** BIRD, FRR and GoBGP: starts each of them, and reads what it knows of the MUX. */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { until } from "../../kit/until.js";
import { on, Program, shell } from "../site/commands.js";
import { inFolder, SITE } from "../site/plan.js";
import { ADDRESSES, server } from "./network.js";

export const PASSWORD = "s3cret";
/** An AS number that needs four bytes. The MUX and FRR are in the same AS. */
export const MUX_ASN = 4_200_000_001;
export const BIRD_ASN = 64_512;
export const GOBGP_ASN = 64_514;
/** The interface to which kernel routes of VIPs point. */
const VIP_INTERFACE = "ananta-vips";

export interface Daemon {
  /** Returns the routes of both families as the daemon shows them. */
  routes(): Promise<string>;
  /** Returns the BFD sessions as the daemon shows them. */
  bfd(): Promise<string>;
}

const mux = ADDRESSES.mux;

function fileOf(folder: string, name: string, text: string): string {
  mkdirSync(inFolder("peers", folder), { recursive: true });
  const file = inFolder("peers", folder, name);
  writeFileSync(file, text);
  return file;
}

const frrFolder = (peer: "frr" | "mux"): string => join(tmpdir(), `${SITE}-${server(peer)}-frr`);

export function removeFiles(): void {
  for (const folder of [inFolder("peers"), frrFolder("frr"), frrFolder("mux")])
    rmSync(folder, { recursive: true, force: true });
}

/** With "graceful", BIRD keeps a MUX's routes as its last resort when BFD fails. */
export type BirdBfd = "on" | "graceful" | "off";

/** BIRD writes a line to `log` for each route with the community of a graceful shutdown. */
const BIRD_ROUTER = (log: string, bfdMs: number, bfd: BirdBfd): string => `
log "${log}" all;
protocol device { }
protocol bfd { interface "eth0" { interval ${bfdMs} ms; multiplier 3; }; }
filter vips { if (65535, 0) ~ bgp_community then print "draining ", net; accept; }
protocol bgp mux {
  local as ${BIRD_ASN}; neighbor ${mux.ipv4} as ${MUX_ASN}; password "${PASSWORD}";
  hold time 9; error wait time 1, 3; error forget time 10; bfd ${bfd};
  ipv4 { import filter vips; export none; }; ipv6 { import filter vips; export none; };
}
`;

/** Configuration of BIRD on a MUX's server: it exports the VIPs, which are routes of the kernel. */
const BIRD_BESIDE_MUX = `
protocol device { }
protocol kernel { learn; ipv4 { import all; export none; }; }
protocol kernel { learn; ipv6 { import all; export none; }; }
protocol bgp tor {
  local as ${MUX_ASN}; neighbor ${ADDRESSES.bird.ipv4} as ${BIRD_ASN}; password "${PASSWORD}";
  connect retry time 1; connect delay time 1; error wait time 1, 3;
  ipv4 { import none; export where ifname = "${VIP_INTERFACE}"; };
  ipv6 { import none; next hop address ${mux.ipv6}; export where ifname = "${VIP_INTERFACE}"; };
}
`;

export function startBird(peer: "bird" | "mux", bfdMs = 200, bfd: BirdBfd = "on"): Daemon & { readonly log: string } {
  const log = inFolder("peers", peer, "bird.log");
  const text = `router id ${ADDRESSES[peer].ipv4};\n${peer === "bird" ? BIRD_ROUTER(log, bfdMs, bfd) : BIRD_BESIDE_MUX}`;
  const file = fileOf(peer, "bird.conf", text);
  const control = inFolder("peers", peer, "bird.ctl");
  const ask = (question: string): Promise<string> => on(server(peer), `birdc -s ${control} "${question}"`);
  new Program(server(peer), `bird -f -c ${file} -s ${control}`);
  return {
    log,
    routes: () => ask("show route all"),
    bfd: () => ask("show bfd sessions"),
  };
}

const FRR_ROUTER = `
log file LOG
debug bgp updates in
router bgp ${MUX_ASN}
 bgp router-id ${ADDRESSES.frr.ipv4}
 neighbor ${mux.ipv4} remote-as ${MUX_ASN}
 neighbor ${mux.ipv4} timers connect 1
 neighbor ${mux.ipv4} bfd
 address-family ipv6 unicast
  neighbor ${mux.ipv4} activate
 exit-address-family
`;

const FRR_BESIDE_MUX = `
log file LOG
ip prefix-list vips seq 5 permit 203.0.113.0/24 ge 32
ipv6 prefix-list vips seq 5 permit 2001:db8:113::/48 ge 128
route-map vips permit 10
 match ip address prefix-list vips
route-map vips6 permit 10
 match ipv6 address prefix-list vips
 set ipv6 next-hop global ${mux.ipv6}
router bgp ${MUX_ASN}
 bgp router-id ${mux.ipv4}
 no bgp ebgp-requires-policy
 neighbor ${ADDRESSES.bird.ipv4} remote-as ${BIRD_ASN}
 neighbor ${ADDRESSES.bird.ipv4} password ${PASSWORD}
 neighbor ${ADDRESSES.bird.ipv4} timers connect 1
 address-family ipv4 unicast
  redistribute kernel route-map vips
 exit-address-family
 address-family ipv6 unicast
  redistribute kernel route-map vips6
  neighbor ${ADDRESSES.bird.ipv4} activate
 exit-address-family
`;

export async function startFrr(peer: "frr" | "mux"): Promise<Daemon & { readonly log: string }> {
  // FRR's daemons give up root's permissions, and could not open files in every folder.
  const folder = frrFolder(peer);
  await shell(`install -d -o frr -g frr ${folder}`);
  const log = `${folder}/bgpd.log`;
  const text = (peer === "frr" ? FRR_ROUTER : FRR_BESIDE_MUX).replace("LOG", log);
  const start = async (daemon: "zebra" | "bgpd" | "bfdd", options = ""): Promise<void> => {
    const file = `${folder}/${daemon}.conf`;
    writeFileSync(file, daemon === "bgpd" ? text : "");
    new Program(
      server(peer),
      `/usr/lib/frr/${daemon} -f ${file} -i ${folder}/${daemon}.pid --vty_socket ${folder} \
         -z ${folder}/zserv.api -P 0 ${options}`,
    );
    await until(`${daemon} of FRR`, () => on(server(peer), `test -e ${folder}/${daemon}.vty`).then(() => true));
  };
  await start("zebra");
  await start("bfdd", `--bfdctl ${folder}/bfdd.sock`);
  await start("bgpd");
  const ask = (...questions: readonly string[]): Promise<string> =>
    on(server(peer), `vtysh --vty_socket ${folder} ${questions.map((question) => `-c "${question}"`).join(" ")}`);
  return {
    log,
    routes: () => ask("show bgp ipv4 unicast", "show bgp ipv6 unicast"),
    bfd: () => ask("show bfd peers"),
  };
}

const GOBGP = `
[global.config]
  as = ${GOBGP_ASN}
  router-id = "${ADDRESSES.gobgp.ipv4}"
[[neighbors]]
  [neighbors.config]
    neighbor-address = "${mux.ipv6}"
    peer-as = ${MUX_ASN}
    auth-password = "${PASSWORD}"
  [neighbors.timers.config]
    hold-time = 3
    keepalive-interval = 1
  [neighbors.transport.config]
    passive-mode = true
  [[neighbors.afi-safis]]
    [neighbors.afi-safis.config]
      afi-safi-name = "ipv4-unicast"
  [[neighbors.afi-safis]]
    [neighbors.afi-safis.config]
      afi-safi-name = "ipv6-unicast"
`;

/** GoBGP connects over IPv6, without BFD. */
export function startGobgp(): Daemon {
  const file = fileOf("gobgp", "gobgpd.toml", GOBGP);
  const name = server("gobgp");
  new Program(name, `gobgpd -f ${file} --api-hosts 127.0.0.1:20051 --pprof-disable`);
  return {
    routes: () => on(name, "gobgp -p 20051 global rib -a ipv4; gobgp -p 20051 global rib -a ipv6"),
    bfd: () => Promise.resolve(""),
  };
}
