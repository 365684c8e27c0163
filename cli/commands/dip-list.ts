/** `ananta dip list`: the backends that hosts run. */
import { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import { API_VERSION, DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { type ReadOptions, tenantAsked } from "../reading.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { formatOption, isStructured, listDocument, serialize } from "../terminal/output.js";

export function dipListCommand(context: Context): Command {
  return new Command("list")
    .description("the backends that hosts run, with the names of their pods or containers")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the backends", DEFAULT_TENANT)
    .option("-A, --all-tenants", "backends of all tenants")
    .action(context.runsWithOptions(list));
}

async function list(context: Context, options: ReadOptions, command: Command): Promise<ExitCode> {
  const client = context.client(command);
  const running: ananta.v1.RunningDip[] = [];
  let afterHostId = 0;
  do {
    const { response } = await client.read(operator.listDips, { tenant: tenantAsked(options, []), afterHostId });
    running.push(...response.dips);
    afterHostId = response.lastHostId;
  } while (afterHostId > 0);
  const rows = running.map(({ host, dip }) => {
    const { tenant, address, locator, name, identity } = dip ?? new ananta.v1.HostDip();
    return { tenant, dip: address, host, locator, name, identity };
  });
  if (isStructured(options.output)) {
    const documents = rows.map((row) => ({ apiVersion: API_VERSION, kind: "Dip", ...row }));
    context.print(serialize(listDocument(documents, null, false), options.output));
  } else if (rows.length === 0) context.notify("no host runs a backend");
  else {
    context.printTable(
      ["TENANT", "DIP", "HOST", "LOCATOR", "NAME", "IDENTITY"],
      rows.map((row) => Object.values(row).map((cell) => cell || "-")),
    );
  }
  return EXIT.ok;
}
