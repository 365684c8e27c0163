/** `ananta dns zone`: prints the site's DNS records as a zone file (master file). */
import { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import type { Context } from "../context.js";
import { STALE, reportAge } from "../reading.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";

export function dnsCommand(context: Context): Command {
  const dns = new Command("dns").description("names of VIPs");
  dns
    .command("zone")
    .description("print a zone as a master file, for named-checkzone or another name server")
    .argument("[zone]", "default: the zone with the names of the VIPs")
    .option(...STALE)
    .action(context.runs(printZone));
  return dns;
}

async function printZone(context: Context, zone = "", command: Command): Promise<ExitCode> {
  const { stale = false } = command.opts<{ readonly stale?: boolean }>();
  const { pages, endpoint, index, ageMs } = await context.client(command).readPages(operator.dnsZone, { zone, stale });
  if (stale) reportAge(context, endpoint, { index, ageMs });
  context.print(pages.flatMap(({ lines }) => lines.map((line) => `${line}\n`)).join(""));
  return EXIT.ok;
}
