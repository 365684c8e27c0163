/**
 * The site of `bench:real`: the lab's servers around one router, with one machine on each of three hosts. All
 * ways lead over the same number and kind of cables:
 *
 *     client --- router -+- (mux1) -- host1 --- web1      known flows in the kernel
 *                        +- (mux2) -- host2 --- web2      all packets through the pipelines
 *                        +----------- host3 --- web3      no load balancer: the host forwards, with or without DNAT
 */
import { setTimeout } from "node:timers/promises";
import { whyNot } from "../../lab/requirements.js";
import { isReady, startAgent, startMux } from "../../lab/site/ananta.js";
import { on, until } from "../../lab/site/commands.js";
import { service, TENANT } from "../../lab/site/objects.js";
import { muxCable, serverSide, type Addresses, type Machine } from "../../lab/site/plan.js";
import { stopProcess } from "../../lab/site/processes.js";
import { down, downIfInterrupted, expectNone, up } from "../../lab/site/site.js";
import { progress } from "../measure/benchmark.js";

export type WayName = "direct" | "kernel" | "pipeline" | "nftables";

export type Tunnel = "udp" | "ip-in-ip";

export interface Way {
  readonly name: WayName;
  readonly title: string;
  /** Address at which the client reaches the machine's web server and iperf3. */
  readonly address: string;
  readonly webPort: number;
  /** Ananta's processes on this way; null: none. */
  readonly mux: string | null;
  readonly agent: string | null;
}

const machineOn = (host: number): Machine => ({
  name: `web${host}`,
  host,
  cable: "veth",
  ipv4: `10.1.${host}.1`,
  ipv6: `fd00:1:${host}::1`,
});
export const MACHINES = [1, 2, 3].map(machineOn);
const vipOf = (host: number): Addresses => ({ ipv4: `203.0.113.${host}`, ipv6: `2001:db8:113::${host}` });
/** VIP whose host and MUX are upgraded. */
export const UPGRADED = vipOf(1);
/** An address that the router sends to host3, where nftables translates it. */
const TRANSLATED = "10.1.3.2";
const PLAIN = machineOn(3);

export const WAYS: readonly Way[] = [
  { name: "direct", title: "without a load balancer", address: PLAIN.ipv4, webPort: 8080, mux: null, agent: null },
  {
    name: "kernel",
    title: "known flows in the kernel",
    address: vipOf(1).ipv4,
    webPort: 80,
    mux: "mux1",
    agent: "host1",
  },
  {
    name: "pipeline",
    title: "all packets through the pipelines",
    address: vipOf(2).ipv4,
    webPort: 80,
    mux: "mux2",
    agent: "host2",
  },
  { name: "nftables", title: "nftables DNAT at the host", address: TRANSLATED, webPort: 80, mux: null, agent: null },
];

/** Lets the router send a VIP's packets to one MUX only: BIRD's own routes have a higher metric. */
const routeVip = (host: number, mux: number): Promise<string> =>
  on("router", `ip route replace ${vipOf(host).ipv4}/32 via ${serverSide(muxCable(mux)).ipv4} metric 1`);

/**
 * Makes the two ways through Ananta equal to one of them, except that only the host `keeper` keeps records of flows.
 * Resolves when they forward.
 */
export async function makeTwins(like: WayName, keeper: 1 | 2): Promise<void> {
  for (const n of [1, 2]) {
    await routeVip(n, like === "kernel" ? 1 : 2);
    await stopProcess(`host${n}`);
    startAgent(n, MACHINES, { fast: like === "kernel", flowRecords: n === keeper ? undefined : 0 });
  }
  for (const n of [1, 2]) await until(`host${n} to be ready`, 60, () => isReady(`host${n}`));
  await setTimeout(2_000); // the MUXes find the hosts again
}

/** Exit code when this machine lacks a requirement, as in `npm run lab`. */
const CANNOT_RUN = 3;

/** Ends the process if this machine cannot have the site, or has one already. */
export async function expectRoomForSite(): Promise<void> {
  const problem = whyNot();
  if (problem !== null) {
    process.stderr.write(`ananta: ${problem}\n`);
    process.exit(CANNOT_RUN);
  }
  await expectNone();
}

/** Makes the site, runs the measurements, and removes it again. */
export async function withSite<Result>(tunnel: Tunnel, measure: () => Promise<Result>): Promise<Result> {
  downIfInterrupted();
  try {
    progress("making the site");
    await makeSite(tunnel);
    return await measure();
  } finally {
    await down();
  }
}

async function makeSite(tunnel: Tunnel): Promise<void> {
  await up(
    { muxes: 2, managers: 1, wiring: "star" },
    {
      machines: MACHINES,
      agents: [1, 2],
      startMux: (n) => startMux(n, { fast: n === 1, tunnel }),
      startAgent: (n) => startAgent(n, MACHINES, { fast: n === 1 }),
      manifests: [TENANT, ...[1, 2].flatMap((n) => service(`web${n}`, vipOf(n), [machineOn(n)], false))],
      vip: vipOf(1),
    },
  );
  // The lab's cables cut segments and compute checksums, as network cards do. Here no processor time may go into that.
  await on("router", "for name in $(ls /sys/class/net | grep -v lo); do ethtool -K $name tx on; done");
  for (const n of [1, 2]) await routeVip(n, n);
  await on("router", `ip route add ${TRANSLATED}/32 via ${serverSide(10 + PLAIN.host).ipv4}`);
  await on(
    "host3",
    `sysctl -qw net.ipv4.ip_forward=1
     nft 'table ip bench { chain in { type nat hook prerouting priority dstnat;
       ip daddr ${TRANSLATED} tcp dport 80 dnat to ${PLAIN.ipv4}:8080
       ip daddr ${TRANSLATED} dnat to ${PLAIN.ipv4}; }; }'`,
  );
}
