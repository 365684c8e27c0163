/** `ananta start`: runs a whole site on this machine, as `npm start` does in a checkout. */
import { Command } from "commander";
import type { Context } from "../context.js";

export function startCommand(context: Context): Command {
  return new Command("start")
    .description("run a whole site on this computer, to try Ananta; needs no root (--help lists the options)")
    .argument("[options...]", "options of the site, such as --demo")
    .helpOption(false) // the site prints its own help
    .allowUnknownOption()
    .action(context.action((options: readonly string[]) => context.shell.startSite(options)));
}
