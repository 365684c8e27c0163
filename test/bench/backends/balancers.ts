/** The load balancers that are compared. All probe by TCP with the times and thresholds of `ananta expose`. */
import { writeFileSync } from "node:fs";
import { listening } from "../../lab/checks/tools.js";
import { ananta } from "../../lab/site/ananta.js";
import { apply, pool, vipOnly } from "../../lab/site/objects.js";
import { inFolder, muxCable, serverSide, type Backend } from "../../lab/site/plan.js";
import { startProcess, stopProcess } from "../../lab/site/processes.js";
import { untilRouted } from "../../lab/site/router.js";
import { LEAST_CONNECTIONS, PLAIN_HASH } from "../real/dispatch.js";
import { routeVip } from "../real/site.js";
import { BEHIND_AGENTS, BEHIND_HAPROXY } from "./site.js";

export interface Balancer {
  readonly title: string;
  readonly address: string;
  /** A pool has the first of these. */
  readonly backends: readonly Backend[];
  /** Balances this port of `address` to the same port of the members. */
  start(members: readonly Backend[], port: number): Promise<unknown>;
  stop(): Promise<unknown>;
}

const NAME = "measured";
const HEALTH_CHECK = "protocol: tcp, intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 2, unhealthyThreshold: 2";

const byVip = (title: string, address: string, muxes: 1 | 2, more: string): Balancer => ({
  title,
  address,
  backends: BEHIND_AGENTS,
  async start(members, port) {
    const dips = members.map(({ ipv4 }) => ipv4);
    const rule = `{ name: http, protocol: tcp, port: ${port}, pool: ${NAME} }`;
    await apply([pool(NAME, dips, { probe: HEALTH_CHECK, more }), vipOnly(NAME, address, rule)]);
    return muxes === 1 ? routeVip(address, 1) : untilRouted(address);
  },
  stop: () => ananta(`delete vip/${NAME} pool/${NAME}`),
});

export const ONE_MUX = byVip("Ananta, one MUX", "203.0.113.1", 1, LEAST_CONNECTIONS);
export const TWO_MUXES = byVip("Ananta, two MUXes", "203.0.113.2", 2, LEAST_CONNECTIONS);
/** The hash chooses the same members with any number of MUXes. */
export const HASH = byVip("Ananta, plain hash", "203.0.113.3", 2, PLAIN_HASH);

export const HAPROXY: Balancer = {
  title: "HAProxy",
  address: serverSide(muxCable(1)).ipv4,
  backends: BEHIND_HAPROXY,
  start(members, port) {
    const file = inFolder("haproxy.cfg");
    writeFileSync(
      file,
      `global
  nbthread 1
  maxconn 2000
defaults
  mode tcp
  timeout connect 1s
  timeout client 60s
  timeout server 60s
listen web
  bind ${this.address}:${port}
  balance leastconn
  retries 3
  option redispatch 1
  default-server check inter 1s rise 2 fall 2
${members.map(({ name, ipv4 }) => `  server ${name} ${ipv4}:${port}`).join("\n")}
`,
    );
    startProcess("haproxy", "mux1", ["haproxy", "-db", "-f", file]);
    return listening("mux1", port);
  },
  stop: () => stopProcess("haproxy"),
};
