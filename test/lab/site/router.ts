/**
 * The routers: BIRD learns VIPs from the MUXes by BGP, and each router spreads packets over all MUXes that announce a
 * VIP.
 */
import { writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { on } from "./commands.js";
import { inFolder, muxCable, serverSide, VIP, VIP_PREFIXES, type Addresses } from "./plan.js";
import { startProcess, stopProcess } from "./processes.js";
import { muxCount, muxNumbers } from "./size.js";
import { wiring } from "./wiring.js";

export const ROUTER_ASN = 64512;
export const MUX_ASN = 64513;
export const BGP_PASSWORD = "s3cret";

/** Configuration that an operator writes for a router with BIRD. `muxes` are the addresses of its neighbours. */
const configuration = (router: string, id: string, muxes: readonly string[]): string => `
router id ${id};
log "${inFolder("logs", `${router}-routes.log`)}" all;
protocol device { scan time 1; }
protocol bfd { interface "*" { min rx interval 300 ms; min tx interval 300 ms; multiplier 5; }; }
protocol kernel { scan time 2; merge paths on; ipv4 { export where source = RTS_BGP; }; }
protocol kernel { scan time 2; merge paths on; ipv6 { export where source = RTS_BGP; }; }

template bgp muxes {
  local as ${ROUTER_ASN};
  password "${BGP_PASSWORD}";
  hold time 9;
  bfd graceful;
  # Without these two lines a MUX that comes back is ignored for a minute or more.
  error wait time 1, 3;
  error forget time 10;
  # Host routes of the range that VIPs come from, and nothing else.
  ipv4 { import where net ~ [ ${VIP_PREFIXES.ipv4}{32,32} ]; export none; };
  ipv6 { import where net ~ [ ${VIP_PREFIXES.ipv6}{128,128} ]; export none; };
}
${muxes.map((address, at) => `protocol bgp mux${at + 1} from muxes { neighbor ${address} as ${MUX_ASN}; }`).join("\n")}
`;

export function startRouter(router: string, id: string, muxes: readonly string[]): void {
  startBird(`${router}-bird`, router, configuration(router, id, muxes));
}

export function startRouters(): void {
  const { routers, gateways } = wiring();
  const muxes = muxNumbers().map((n) => serverSide(muxCable(n)).ipv4);
  for (const [at, { ipv4 }] of gateways(muxCable(1)).entries()) startRouter(routers[at]!, ipv4, muxes); // one each
}

/**
 * Configuration that an operator writes for BIRD on a MUX with `routes: kernel`. It exports the VIPs, which are routes
 * to one interface.
 */
const besideMux = (n: number): string => `
router id ${serverSide(muxCable(n)).ipv4};
protocol device { scan time 1; }
protocol kernel { learn; ipv4 { import all; export none; }; }
protocol kernel { learn; ipv6 { import all; export none; }; }
protocol bfd { interface "eth0" { min rx interval 300 ms; min tx interval 300 ms; multiplier 5; }; }
template bgp routers {
  local as ${MUX_ASN};
  password "${BGP_PASSWORD}";
  bfd;
  connect delay time 1;
  connect retry time 1;
  error wait time 1, 3;
  ipv4 { import none; export where ifname = "ananta-vips"; };
  ipv6 { import none; export where ifname = "ananta-vips"; next hop address ${serverSide(muxCable(n)).ipv6}; };
}
${wiring()
  .gateways(muxCable(n))
  .map(({ ipv4 }) => `protocol bgp from routers { neighbor ${ipv4} as ${ROUTER_ASN}; }`)
  .join("\n")}
`;

export function startMuxDaemon(n: number): void {
  startBird(`mux${n}-bird`, `mux${n}`, besideMux(n));
}

export const stopMuxDaemon = (n: number): Promise<void> => stopProcess(`mux${n}-bird`);

function startBird(name: string, server: string, text: string): void {
  writeFileSync(inFolder(`${name}.conf`), text);
  startProcess(name, server, ["bird", "-f", "-c", inFolder(`${name}.conf`), "-s", inFolder(`${name}.ctl`)]);
}

/** Returns the addresses to which a router sends packets for this address. */
export async function nextHopsAt(router: string, address: string): Promise<readonly string[]> {
  const routes = await on(router, `ip ${address.includes(":") ? "-6" : "-4"} route show ${address}`);
  return (routes.match(/(?<=\bvia )\S+/g) ?? []).sort();
}

/** Returns the number of MUXes to which the routers send packets for this VIP, as soon as they agree. */
export const nextHops = (vip: Addresses = VIP): Promise<{ readonly ipv4: number; readonly ipv6: number }> =>
  until("the routers to have the same number of next hops", async () => {
    const [ipv4 = null, ipv6 = null] = await Promise.all([vip.ipv4, vip.ipv6].map(commonCount));
    return ipv4 === null || ipv6 === null ? null : { ipv4, ipv6 };
  });

async function commonCount(address: string): Promise<number | null> {
  const [first = [], ...others] = await Promise.all(wiring().routers.map((router) => nextHopsAt(router, address)));
  return others.every(({ length }) => length === first.length) ? first.length : null;
}

/** Waits until each router sends packets for these addresses to all MUXes. */
export async function untilRouted(...addresses: readonly string[]): Promise<void> {
  for (const address of addresses)
    await until(`the routers to send ${address} to all MUXes`, async () => (await commonCount(address)) === muxCount());
}

/** Returns the number of routers that have a route to this VIP. */
export async function routersWith(address: string): Promise<number> {
  const hops = await Promise.all(wiring().routers.map((router) => nextHopsAt(router, address)));
  return hops.filter(({ length }) => length > 0).length;
}
