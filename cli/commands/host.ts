/**
 * `ananta host drain`, `undrain`, `fence` and `remove`: prepare a host for a reboot, return it to service, declare it
 * dead, or delete it from the Managers' state.
 */
import { Command } from "commander";
import type { Context } from "../context.js";
import { exitCodeOf, reasonOf } from "../objects/maintenance.js";
import { EXIT } from "../terminal/exit-codes.js";
import { operator } from "../../lib/client/methods.js";

export function hostCommand(context: Context): Command {
  const host = new Command("host").description("hosts: the servers that run the backends behind VIPs");
  host
    .command("drain <host>")
    .description("prepare a host for a reboot: its backends get no new connections; prints how many are still open")
    .option("--reason <text>", "reason, shown to others", "drained by an operator")
    .action(context.runs(drain, { isChange: true }));
  host
    .command("undrain <host>")
    .description("let its backends get new connections again")
    .action(context.runs(undrain, { isChange: true }));
  host
    .command("fence <host>")
    .description(
      "declare a host dead: its SNAT ports begin to rest and its present agent is refused. Only when it is switched off or cut from the network",
    )
    .requiredOption("--reason <text>", "reason, shown to others later")
    .action(context.runs(fence, { isChange: true }));
  host
    .command("remove <host>")
    .description("remove a fenced host from the state and from all lists")
    .action(context.runs(remove, { isChange: true }));
  return host;
}

async function remove(context: Context, name: string, command: Command) {
  await context.client(command).change(operator.removeHost, { name });
  context.print(`host/${name} removed\n`);
  return EXIT.ok;
}

async function drain(context: Context, name: string, command: Command) {
  const { response } = await context
    .client(command)
    .change(operator.drainHost, { host: name, reason: reasonOf(command) });
  const open = response.connections?.open ?? 0;
  const left =
    response.connections?.answered === true
      ? `${open} ${open === 1 ? "connection is" : "connections are"} still open`
      : "the host did not say how many connections are open";
  context.print(`host/${name} ${response.changed ? "drained" : "is drained already"}; ${left}\n`);
  return exitCodeOf(context, response);
}

async function undrain(context: Context, name: string, command: Command) {
  const { response } = await context.client(command).change(operator.undrainHost, { host: name });
  context.print(response.changed ? `host/${name} undrained\n` : `host/${name} is not drained\n`);
  return exitCodeOf(context, response);
}

async function fence(context: Context, name: string, command: Command) {
  const { response } = await context
    .client(command)
    .change(operator.fenceHost, { host: name, reason: reasonOf(command) });
  const ranges = response.ranges;
  context.print(ranges === 0 ? `host/${name} fenced\n` : `host/${name} fenced; ${ranges * 8} ports rest for 120 s\n`);
  return EXIT.ok;
}
