/**
 * The site of `bench:real`: the lab's servers around one router. All ways to a container lead over the same number and
 * kind of cables, apart from the one to a MUX and back:
 *
 *     client --- router -+- (mux1) -+- host1 --- web1      offloaded flows in the kernel
 *                        |          |        `-- guarded   the same with security groups
 *                        |          `- host5               the server itself is the backend
 *                        +- (mux2) --- host2 --- web2      all packets through the pipelines
 *                        +------------ host3 --- web3      no load balancer and no netfilter; HAProxy's backend
 *                        +------------ host4 --- web4      nftables: DNAT and masquerade
 */
import { setTimeout } from "node:timers/promises";
import { whyNot, type Packages } from "../../lab/requirements.js";
import { isReady, startAgent, startMux } from "../../lab/site/ananta.js";
import { on, until } from "../../lab/site/commands.js";
import { service, TENANT } from "../../lab/site/objects.js";
import { hostCable, muxCable, serverSide, type Addresses, type Backend } from "../../lab/site/plan.js";
import { stopProcess } from "../../lab/site/processes.js";
import { down, downIfInterrupted, expectNone, up } from "../../lab/site/site.js";
import { progress } from "../measure/benchmark.js";

/** The ways of this site, and those of `agentless-site.ts`. */
export type VariantName =
  | ("direct" | "kernel" | "pipeline" | "nftables" | "guarded" | "server" | "haproxy")
  | ("plain" | "agentless" | "masquerade" | "proxy");

export type Tunnel = "udp" | "ip-in-ip";

export interface Variant {
  readonly name: VariantName;
  readonly title: string;
  /** Address at which the client reaches the backend's services. */
  readonly address: string;
  readonly webPort: number;
  readonly dnsPort: number;
  readonly backend: Backend;
  /** Ananta's processes on this way; null: none. */
  readonly mux: string | null;
  readonly agent: string | null;
  /** The server of both, if it carries the backend's connections. Otherwise each has a server of its own name. */
  readonly carrier?: string;
}

const backendOn = (host: number): Backend => ({
  name: `web${host}`,
  host,
  link: "veth",
  ipv4: `10.1.${host}.1`,
  ipv6: `fd00:1:${host}::1`,
});
const [PLAIN, BEHIND_NFTABLES] = [backendOn(3), backendOn(4)];
const GUARDED: Backend = { name: "guarded", host: 1, link: "veth", ipv4: "10.1.1.2", ipv6: "fd00:1:1::2" };
const SERVER: Backend = { name: "host5", host: 5, link: null, ...serverSide(hostCable(5)) };
/** Members of the two pools of `dispatch.ts`. */
export const POOLED = [3, 4, 5, 6].map((n): Backend => {
  return { name: `pooled${n}`, host: 1, link: "veth", ipv4: `10.1.1.${n}`, ipv6: `fd00:1:1::${n}` };
});
export const BACKENDS = [backendOn(1), backendOn(2), PLAIN, BEHIND_NFTABLES, GUARDED, SERVER, ...POOLED];
const vipOf = (n: number): Addresses => ({ ipv4: `203.0.113.${n}`, ipv6: `2001:db8:113::${n}` });
/** VIP whose host and MUX are upgraded. */
export const UPGRADED = vipOf(1);
/** An address that the router sends to host4, where nftables translates it. */
const TRANSLATED = "10.1.4.2";

/** Ports of the backends' services, and those to which a load balancer leads. */
export const BACKEND_PORTS = { webPort: 8080, dnsPort: 5353 } as const;
export const PUBLIC_PORTS = { webPort: 80, dnsPort: 53 } as const;

const byVip = (name: VariantName, title: string, vip: number, backend: Backend, mux = "mux1"): Variant => {
  return { name, title, address: vipOf(vip).ipv4, ...PUBLIC_PORTS, backend, mux, agent: `host${backend.host}` };
};
export const withoutVip = (name: VariantName, title: string, address: string, backend: Backend): Variant => {
  const ports = address === backend.ipv4 ? BACKEND_PORTS : PUBLIC_PORTS;
  return { name, title, address, ...ports, backend, mux: null, agent: null };
};

export const VARIANTS: readonly Variant[] = [
  withoutVip("direct", "without a load balancer", PLAIN.ipv4, PLAIN),
  byVip("kernel", "Ananta", 1, backendOn(1)),
  byVip("guarded", "Ananta, security groups", 3, GUARDED),
  byVip("server", "Ananta, to the server itself", 5, SERVER),
  byVip("pipeline", "Ananta, pipelines only", 2, backendOn(2), "mux2"),
  withoutVip("nftables", "nftables at the host", TRANSLATED, BEHIND_NFTABLES),
  withoutVip("haproxy", "HAProxy on the MUX's server", serverSide(muxCable(1)).ipv4, PLAIN),
];

/** Callers name one of `VARIANTS`. */
export const variantOf = (name: VariantName): Variant => VARIANTS.find((variant) => variant.name === name)!;

/** Lets the router send a VIP's packets to one MUX only: BIRD's own routes have a higher metric. */
export const routeVip = (address: string, mux: number): Promise<string> =>
  on("router", `ip route replace ${address}/32 via ${serverSide(muxCable(mux)).ipv4} metric 1`);

/**
 * Makes the two ways through Ananta equal to one of them, except that only the host `recorder` keeps records of flows.
 * Resolves when they forward.
 */
export async function makeTwins(like: VariantName, recorder: 1 | 2): Promise<void> {
  for (const n of [1, 2]) {
    await routeVip(vipOf(n).ipv4, like === "kernel" ? 1 : 2);
    await stopProcess(`host${n}`);
    startAgent(n, BACKENDS, { fast: like === "kernel", flowRecords: n === recorder ? undefined : 0 });
  }
  for (const n of [1, 2]) await until(`host${n} to be ready`, 60, () => isReady(`host${n}`));
  await setTimeout(2_000); // the MUXes find the hosts again
}

/** Exit code when this machine lacks a requirement, as in `npm run lab`. */
const CANNOT_RUN = 3;

/** Ends the process if this machine cannot have the site, or has one already. `more`: needed beside the lab's. */
export async function expectRoomForSite(more: Packages = {}): Promise<void> {
  const problem = whyNot(more);
  if (problem !== null) {
    process.stderr.write(`ananta: ${problem}\n`);
    process.exit(CANNOT_RUN);
  }
  await expectNone();
}

export const withSite = <Result>(tunnel: Tunnel, measure: () => Promise<Result>): Promise<Result> =>
  inSite(() => makeSite(tunnel), measure);

/** Makes a site, runs the measurements, and removes it again. */
export async function inSite<Result>(make: () => Promise<void>, measure: () => Promise<Result>): Promise<Result> {
  downIfInterrupted();
  try {
    progress("making the site");
    await make();
    return await measure();
  } finally {
    await down();
  }
}

async function makeSite(tunnel: Tunnel): Promise<void> {
  await up(
    { muxes: 2, managers: 1, wiring: "star" },
    {
      backends: BACKENDS,
      agents: [1, 2, SERVER.host],
      startMux: (n) => startMux(n, { fast: n === 1, tunnel }),
      startAgent: (n) => startAgent(n, BACKENDS, { fast: n !== 2 }),
      manifests: [TENANT, ...[1, 2].flatMap((n) => service(`web${n}`, vipOf(n), [backendOn(n)], false))],
      vip: vipOf(1),
    },
  );
  // The lab's cables cut segments and compute checksums, as NICs do. Here no processor time may go into that.
  await on("router", "for name in $(ls /sys/class/net | grep -v lo); do ethtool -K $name tx on; done");
  for (const n of [1, 2]) await routeVip(vipOf(n).ipv4, n);
  await on("router", `ip route add ${TRANSLATED}/32 via ${serverSide(hostCable(BEHIND_NFTABLES.host)).ipv4}`);
  for (const { host } of [PLAIN, BEHIND_NFTABLES]) await on(`host${host}`, "sysctl -qw net.ipv4.ip_forward=1");
  // NAT makes a server track all its connections, so the direct path has another host.
  await on(
    `host${BEHIND_NFTABLES.host}`,
    `nft 'table ip bench {
       chain in { type nat hook prerouting priority dstnat;
         ip daddr ${TRANSLATED} tcp dport 80 dnat to ${BEHIND_NFTABLES.ipv4}:8080
         ip daddr ${TRANSLATED} dnat to ${BEHIND_NFTABLES.ipv4}; }
       chain out { type nat hook postrouting priority srcnat; ip saddr ${BEHIND_NFTABLES.ipv4} masquerade; }
     }'`,
  );
}
