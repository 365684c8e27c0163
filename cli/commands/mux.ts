/** `ananta mux drain` withdraws a MUX from the routers for maintenance; `ananta mux undrain` brings it back. */
import { Command } from "commander";
import type { Context } from "../context.js";
import { exitCodeOf, reasonOf } from "../objects/maintenance.js";
import { EXIT } from "../terminal/exit-codes.js";
import { operator, servers } from "../../lib/client/methods.js";

interface DrainOptions {
  readonly reason: string;
  readonly force?: boolean;
}

export function muxCommand(context: Context): Command {
  const mux = new Command("mux").description(
    "MUXes: withdraw one from the routers for maintenance, and announce it again",
  );
  mux
    .command("drain")
    .description(
      "withdraw all routes of a MUX; it serves what still comes, and stays drained until `undrain`, also when it restarts",
    )
    .argument("<mux>", "name of the MUX")
    .option("--reason <text>", "reason, shown to others", "drained by an operator")
    .option("--force", "also if it is the last one that announces: then no traffic arrives")
    .action(context.runsWithOptions(drain, { isChange: true }));
  mux
    .command("undrain")
    .description("announce its routes again")
    .argument("<mux>", "name of the MUX")
    .action(context.runs(undrain, { isChange: true }));
  mux
    .command("remove")
    .description("remove a MUX that has left or is lost from the state and from all lists")
    .argument("<mux>", "name of the MUX")
    .action(context.runs(remove, { isChange: true }));
  mux
    .command("rotate-key")
    .description("replace the key that signs messages between MUXes and hosts, while traffic goes on")
    .action(context.runs(rotateKey, { isChange: true }));
  return mux;
}

async function rotateKey(context: Context, command: Command) {
  await context.client(command).changeAgain(servers.rotateMuxKey, {});
  context.print("key of the MUXes rotated\n");
  return EXIT.ok;
}

async function remove(context: Context, name: string, command: Command) {
  await context.client(command).change(operator.removeMux, { name });
  context.print(`mux/${name} removed\n`);
  return EXIT.ok;
}

async function drain(context: Context, name: string, options: DrainOptions, command: Command) {
  const request = { name, reason: reasonOf(command), force: options.force === true };
  const { response } = await context.client(command).change(operator.drainMux, request);
  const rest = response.announcing === 1 ? "1 MUX announces" : `${response.announcing} MUXes announce`;
  context.print(response.changed ? `mux/${name} drained; ${rest}\n` : `mux/${name} is drained already; ${rest}\n`);
  return exitCodeOf(context, response);
}

async function undrain(context: Context, name: string, command: Command) {
  const { response } = await context.client(command).change(operator.undrainMux, { name });
  context.print(response.changed ? `mux/${name} undrained\n` : `mux/${name} is not drained\n`);
  return exitCodeOf(context, response);
}
