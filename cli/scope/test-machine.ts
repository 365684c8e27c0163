/** The machine from which `ananta scope` sends its test traffic. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import type { ServiceClient } from "../../lib/runtime/service-client.js";
import type { Context } from "../context.js";

/**
 * Calls `test` with this machine's own sockets. If the site has a built-in network, which they do not reach, it gets a
 * machine there instead, until the test ends.
 */
export async function withTestMachine<Result>(
  { shell }: Context,
  client: Client,
  test: (services: ServiceClient) => Promise<Result>,
): Promise<Result> {
  const { response } = await client.read(operator.clusterStatus, {});
  if (!response.builtInNetwork) return test(shell.services);
  const visitor = await shell.joinNetwork(response.builtInNetwork);
  try {
    return await test(visitor);
  } finally {
    visitor.leave();
  }
}
