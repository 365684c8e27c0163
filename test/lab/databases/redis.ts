/** Debian's Redis. The lab does the work of Sentinel or an operator, with the same commands. */
import { defer } from "../checks/check.js";
import { on, sleep } from "../site/commands.js";
import { pidOf, untilOrFallen } from "../site/processes.js";
import type { Database } from "./database.js";
import type { Server } from "./server.js";

const PORT = 6379;
/** Time in ms from the loss of a primary to the promotion of a replica, as Sentinel's `down-after-milliseconds`. */
const DOWN_AFTER_MS = 1_000;
/** Time in ms for which a former primary is back, and passes its health check, before it is made a replica. */
const SECOND_PRIMARY_MS = 3_000;

/** Asks on the server itself, which also works while it is cut off. */
export const redis = ({ name, address }: Server, command: string): Promise<string> =>
  on(name, `redis-cli -e -h ${address} ${command}`);

/** An instance starts as a primary, also after a crash: its file of settings is empty at each start. */
export async function startInstance(server: Server): Promise<void> {
  const options = "--protected-mode no --save '' --repl-diskless-sync-delay 0 --dir /run";
  if (pidOf(server.processOf("redis")) === null)
    server.start(
      "redis",
      `redis-server $(: >/run/redis.conf; echo /run/redis.conf) --bind ${server.address} ${options}`,
    );
  await untilOrFallen(`Redis on ${server.name}`, () => redis(server, "ping"));
}

/** Starts instances that know nothing of each other. They end with the check. */
export async function startInstances(servers: readonly Server[]): Promise<void> {
  for (const server of servers) defer(() => server.stop("redis", "SIGKILL"));
  await Promise.all(servers.map(startInstance));
}

async function follow(replicas: readonly Server[], primary: Server): Promise<void> {
  for (const replica of replicas) await redis(replica, `replicaof ${primary.address} ${PORT}`);
}

export const REDIS: Database = {
  title: "Redis",
  protocol: "redis",
  port: PORT,
  haproxyCheck: String.raw`option tcp-check
    tcp-check send INFO\ replication\r\nQUIT\r\n
    tcp-check expect string role:master`,

  async start(servers) {
    await startInstances(servers);
    await follow(servers.slice(1), servers[0]!); // a site has servers
  },

  async switchOver(primary, successor) {
    await redis(primary, `failover to ${successor.address} ${PORT}`);
  },

  kill: (server) => server.stop("redis", "SIGKILL"),

  async failOver(successor) {
    await sleep(DOWN_AFTER_MS);
    await redis(successor, "replicaof no one");
  },

  async rejoin(former, primary, others) {
    await follow(others, primary);
    await startInstance(former);
    if ((await redis(former, "role")).startsWith("master")) await sleep(SECOND_PRIMARY_MS);
    await follow([former], primary);
  },

  async isWhole(primary, replicas) {
    const info = await redis(primary, "info replication");
    return replicas.every(({ address }) => info.includes(`ip=${address},port=${PORT},state=online`));
  },
};
