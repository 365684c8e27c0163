/** Types the commands of docs/how-to/database-primary.md and promote-a-standby.md. */
import { readFileSync } from "node:fs";
import { type Check, defer } from "../checks/check.js";
import { Guide, type Terminal } from "../install/guide.js";
import { signal, untilOrFallen } from "../site/processes.js";
import { GALERA } from "./galera.js";
import { POSTGRESQL } from "./postgresql.js";
import { REDIS, startInstances } from "./redis.js";
import type { Server } from "./server.js";
import { ananta, CLIENT, down, given } from "./site.js";

export const followingPage: Check = {
  title: "docs/how-to/database-primary.md gives the primaries of PostgreSQL, Galera and Redis an address",
  async run() {
    await down(); // the page shows the pool's first addresses, which earlier checks leave in quarantine
    const servers = await given(3);
    for (const database of [POSTGRESQL, REDIS]) {
      await database.start(servers);
      await untilOrFallen("the replicas", () => database.isWhole(servers[0]!, servers.slice(1))); // a site has servers
    }
    await GALERA.start(servers);
    defer(() => ananta("delete vip/db vip/galera vip/cache pool/db pool/galera pool/cache"));
    return new Guide("how-to/database-primary", terminalOf(servers)).followAll();
  },
};

export const promotingPage: Check = {
  title: "docs/how-to/promote-a-standby.md switches a Redis pair",
  async run() {
    const servers = await given(2);
    await startRedisPair(servers);
    defer(() => ananta("delete vip/cache pool/cache"));
    await new Guide("how-to/promote-a-standby", terminalOf(servers)).follow("A Redis pair");
    const [former, next] = servers as [Server, Server];
    await untilOrFallen("s1 to follow s2", () => REDIS.isWhole(next, [former]));
    return "s1 follows s2";
  },
};

/** Starts two instances that know nothing of each other, and gives their hosts the script and settings of the page. */
export async function startRedisPair(servers: readonly Server[]): Promise<void> {
  const guide = new Guide("how-to/promote-a-standby", terminalOf(servers));
  const [line] = /^"memberCommands": .*redis-role.*/m.exec(readFileSync("docs/how-to/promote-a-standby.md", "utf8"))!;
  await startInstances(servers);
  for (const server of servers) {
    const settings = JSON.parse(readFileSync(server.pathOf("etc/ananta/agent.json"), "utf8")) as object;
    server.write("etc/ananta/agent.json", JSON.stringify({ ...settings, ...(JSON.parse(`{${line}}`) as object) }));
    server.write("etc/ananta/redis-role", guide.file("/etc/ananta/redis-role"));
    signal(server.processOf("agent"), "SIGHUP");
  }
}

const terminalOf =
  (servers: readonly Server[]): Terminal =>
  async (place, command) => {
    const server = servers.find(({ name }) => name === place) ?? CLIENT;
    return { code: 0, output: await server.run(`exec 2>&1; ${command}`) }; // any other code throws
  };
