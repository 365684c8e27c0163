/** Types the commands of docs/how-to/database-primary.md. */
import { type Check, defer } from "../checks/check.js";
import { Guide } from "../install/guide.js";
import { untilOrFallen } from "../site/processes.js";
import { POSTGRESQL } from "./postgresql.js";
import { REDIS } from "./redis.js";
import { ananta, CLIENT, given } from "./site.js";

export const followingPage: Check = {
  title: "docs/how-to/database-primary.md gives the primaries of PostgreSQL and Redis an address",
  async run() {
    const servers = await given(3);
    for (const database of [POSTGRESQL, REDIS]) {
      await database.start(servers);
      await untilOrFallen("the replicas", () => database.isWhole(servers[0]!, servers.slice(1))); // a site has servers
    }
    defer(() => ananta("delete vip/db vip/cache pool/db pool/cache"));
    const guide = new Guide("how-to/database-primary", async (place, command) => {
      const server = servers.find(({ name }) => name === place) ?? CLIENT;
      return { code: 0, output: await server.run(`exec 2>&1; ${command}`) }; // any other code throws
    });
    return guide.followAll();
  },
};
