/**
 * The site of `bench -- backends`. HAProxy has containers of its own, so that no agent sees its packets.
 *
 *     client --- router -+- (mux1, mux2) --- host1..host4 --- web1..web8
 *                        `- (HAProxy on the server of mux1) --- host5 --- plain1..plain8
 */
import { resolve } from "node:path";
import { startAgent, startMux } from "../../lab/site/ananta.js";
import { on, shell } from "../../lab/site/commands.js";
import { hashHeaders } from "../../lab/site/network.js";
import { service, TENANT } from "../../lab/site/objects.js";
import { inFolder, VIP, type Backend } from "../../lab/site/plan.js";
import { up } from "../../lab/site/site.js";

const MEMBERS_MAX = 8;
const AGENTS = [1, 2, 3, 4];
const PLAIN_HOST = 5;

const containers = (prefix: string, hostOf: (at: number) => number): readonly Backend[] =>
  Array.from({ length: MEMBERS_MAX }, (_, at) => {
    const [n, host] = [at + 1, hostOf(at)];
    return { name: `${prefix}${n}`, host, link: "veth", ipv4: `10.1.${host}.${n}`, ipv6: `fd00:1:${host}::${n}` };
  });

export const BEHIND_AGENTS = containers("web", (at) => 1 + (at % AGENTS.length));
export const BEHIND_HAPROXY = containers("plain", () => PLAIN_HOST);

/** Path of the compiled `service.c`. */
export const SERVICE = inFolder("service");

export async function makeSite(): Promise<void> {
  await up(
    { muxes: 2, managers: 1, wiring: "star" },
    {
      backends: [...BEHIND_AGENTS, ...BEHIND_HAPROXY],
      agents: AGENTS,
      startMux,
      startAgent: (n) => startAgent(n, BEHIND_AGENTS),
      manifests: [TENANT, ...service("web", VIP, BEHIND_AGENTS.slice(0, 1), false)],
      vip: VIP,
    },
  );
  await hashHeaders("router");
  await on(`host${PLAIN_HOST}`, "sysctl -qw net.ipv4.ip_forward=1");
  await shell(`cc -O2 -o ${SERVICE} ${resolve("test", "bench", "backends", "service.c")}`);
}
