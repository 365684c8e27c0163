/** `ananta snat`, and `snat list`, which shows the owners of source-NAT ports. */
import { Command } from "commander";
import { API_VERSION } from "../../lib/objects/kinds.js";
import { parseIpAddress } from "../../lib/core/address.js";
import { PORTS_PER_RANGE } from "../../lib/core/ports.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { snat } from "../../lib/client/methods.js";
import { protocolText } from "../objects/object-columns.js";
import { formatOption, isStructured, listDocument, serialize, type Document } from "../terminal/output.js";
import { snatReportCommands } from "./snat-reports.js";
import type { UsageOptions } from "./snat-usage.js";
import type { Cell } from "../terminal/table.js";
import { STALE, reportAge } from "../reading.js";
import { vipAddressOf } from "../objects/vip-address.js";
import { blockOf } from "../../lib/client/message-parts.js";

type SnatOptions = Omit<UsageOptions, "by">;

export function snatCommand(context: Context): Command {
  const snat = new Command("snat").description("source-NAT ports");
  snat
    .command("list")
    .description("the owners of VIPs' ports")
    .addOption(formatOption())
    .option("--vip <address|name>", "only ports of this VIP")
    .option("--dip <address>", "only ports of this DIP")
    .option("-t, --tenant <tenant>", "tenant of the DIP or of the VIP's name")
    .option(...STALE)
    .action(context.runs(list));
  for (const report of snatReportCommands(context)) snat.addCommand(report);
  return snat;
}

async function list(context: Context, command: Command) {
  const { output, vip = "", dip = "", tenant = "", stale = false } = command.opts<SnatOptions>();
  if (dip !== "" && parseIpAddress(dip) === null) throw new UsageError(`--dip: "${dip}" is not an IP address`);
  const client = context.client(command);
  const vipAddress = await vipAddressOf(client, { vip, tenant, stale });
  const listed = await client.readPages(snat.list, { vip: vipAddress, dip, tenant, stale });
  const { endpoint, index, ageMs } = listed;
  const blocks = listed.pages.flatMap((page) => page.blocks);
  if (stale) reportAge(context, endpoint, { index, ageMs });
  if (isStructured(output))
    context.print(serialize(listDocument(blocks.map(blockDocument), { index, ageMs }, stale), output));
  else if (output === "name") context.print(blocks.map((block) => `${nameOf(block)}\n`).join(""));
  else if (blocks.length === 0) context.notify("no ports are owned or resting");
  else {
    const wide = output === "wide";
    const header = ["VIP", "PROTOCOL", "PORTS", "COUNT", "DIP", "HOST", "STATE", ...(wide ? ["TENANT", "RANGES"] : [])];
    context.printTable(
      header,
      blocks.map((block) => row(block, wide)),
    );
  }
  return EXIT.ok;
}

type Ownership = ananta.v1.SnatOwnership;

/** First and last port of the block, both included. */
function portsOf(ownership: Ownership): { readonly first: number; readonly last: number; readonly count: number } {
  const block = blockOf(ownership);
  const first = block.range * PORTS_PER_RANGE;
  const count = block.count * PORTS_PER_RANGE;
  return { first, last: first + count - 1, count };
}

function nameOf(ownership: Ownership): string {
  const { first, last } = portsOf(ownership);
  const { vip, protocol } = blockOf(ownership);
  return `${vip}:${first}-${last}/${protocolText(protocol)}`;
}

function row(ownership: Ownership, wide: boolean): readonly Cell[] {
  const { dip, host, state, tenant, freeInSeconds } = ownership;
  const block = blockOf(ownership);
  const { first, last, count } = portsOf(ownership);
  const stateText = state === "quarantined" ? `quarantined, ${freeInSeconds} s left` : state;
  const narrow = [block.vip, protocolText(block.protocol), `${first}-${last}`, count, dip, host, stateText];
  return wide ? [...narrow, tenant, `${block.range}+${block.count}`] : narrow;
}

function blockDocument(ownership: Ownership): Document {
  const { dip, host, state, tenant, freeInSeconds } = ownership;
  const block = blockOf(ownership);
  const { first, last, count } = portsOf(ownership);
  return {
    apiVersion: API_VERSION,
    kind: "SnatOwnership",
    vip: block.vip,
    protocol: protocolText(block.protocol),
    firstPort: first,
    lastPort: last,
    portCount: count,
    range: block.range,
    rangeCount: block.count,
    tenant,
    dip,
    host,
    state,
    ...(state === "quarantined" ? { freeInSeconds } : {}),
  };
}
