/** `ananta pool switch`: makes another member the active one of a pool with `singleActive`. */
import { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { asTyped, backendsOf, splitPort } from "../objects/backends.js";
import { readStored } from "../objects/updating.js";
import { poolSpecIn } from "../objects/written.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";

export function switchCommand(context: Context): Command {
  const command = new Command("switch")
    .description("make another member the active one; the connections of the former one are reset")
    .argument("<backendpool>", "name of a pool with singleActive")
    .argument("[backend]", "name of its server, or its address, and perhaps :PORT; default: the next member that is up")
    .option("-t, --tenant <tenant>", "tenant of the pool", DEFAULT_TENANT);
  return command.action(context.action(() => switchPool(context, command), { isChange: true }));
}

async function switchPool(context: Context, command: Command) {
  const { tenant } = command.opts<{ readonly tenant: string }>();
  const [name = "", word] = command.args;
  const { backend, port = 0 } = word === undefined ? {} : splitPort(word);
  if (word?.endsWith(":0") === true && backend !== word)
    throw new UsageError(`${word}: a switch cannot name a member without a port; give that member its port`);
  const client = context.client(command);
  let dip = "";
  if (backend !== undefined) {
    const pool = await readStored(client, { kind: "BackendPool", tenant, name });
    const near = poolSpecIn(pool)?.members.map((member) => member.dip) ?? [];
    [dip = ""] = await backendsOf(client, [backend], { tenant, near });
  }
  if (backend === undefined)
    context.retryAdvice = `Look with \`ananta pool health ${name}\`: a second switch would choose yet another member.`;
  const { response } = await client.change(operator.switchPool, { tenant, name, dip, port });
  const member = asTyped(word ?? response.dip, response.dip);
  const what = response.changed ? `switched to ${member}` : `has ${member} active already`;
  context.print(`backendpool/${name} ${what}, epoch ${response.epoch}\n`);
  if (response.inForce) return EXIT.ok;
  context.notify(`${member} does not serve yet; "ananta pool health ${name}" shows its state`);
  return EXIT.unhealthy;
}
