/** `ananta dip sockets`: checks that a backend listens on the ports that rules forward to. */
import { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import { parseIpAddress } from "../../lib/core/address.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { protocolText } from "../objects/object-columns.js";
import { EXIT, type ExitCode, SOCKETS_UNKNOWN_EXIT } from "../terminal/exit-codes.js";
import { formatOption, isStructured, type Format, serializeAs } from "../terminal/output.js";
import type { Cell } from "../terminal/table.js";
import { dipListCommand } from "./dip-list.js";

interface SocketsOptions {
  readonly output: Format;
  readonly tenant: string;
}

export function dipCommand(context: Context): Command {
  const dip = new Command("dip").description("backends behind VIPs").addCommand(dipListCommand(context));
  dip
    .command("sockets")
    .description("listening sockets of a backend, and the rules that lead to them; exits 3 when one is missing")
    .argument("<dip>", "address of the backend")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the backend", DEFAULT_TENANT)
    .addHelpText("after", "\nExits 2 when the sockets are unknown, for example those of a virtual machine.\n")
    .action(context.runsWithOptions(sockets));
  return dip;
}

/** A port of the backend with its socket, its rules, or both. */
interface Row {
  readonly protocol: string;
  readonly port: number;
  /** Address of the socket, "*" for all; null: nothing listens. */
  readonly address: string | null;
  readonly waiting: number;
  /** Rules that forward to the port, each as "VIP/RULE". */
  readonly rules: readonly string[];
}

async function sockets(
  context: Context,
  written: string,
  { tenant, output }: SocketsOptions,
  command: Command,
): Promise<ExitCode> {
  const dip = parseIpAddress(written) ?? written; // hosts report addresses in this canonical form
  const { response } = await context.client(command).read(operator.dipSockets, { tenant, dip });
  const { host, sockets: seen, served } = response;
  const hiddenBecause = host === "" ? "no host runs it" : seen ? seen.hiddenBecause : "the host did not answer";
  const rows = hiddenBecause === "" ? rowsOf(seen?.sockets ?? [], served, dip) : [];
  if (isStructured(output)) {
    context.print(serializeAs("DipSockets", { tenant, dip, host, hiddenBecause, ports: rows }, output));
  } else if (hiddenBecause !== "")
    context.notify(host === "" ? `no host runs ${dip}` : `${host} does not see into ${dip}: ${hiddenBecause}`);
  else context.printTable(["PROTOCOL", "PORT", "ADDRESS", "WAITING", "RULE"], rows.map(cells));
  if (hiddenBecause !== "") return SOCKETS_UNKNOWN_EXIT;
  return rows.some(({ address }) => address === null) ? EXIT.unhealthy : EXIT.ok;
}

function rowsOf(
  found: readonly ananta.v1.ListeningSocket[],
  served: readonly ananta.v1.ServedPort[],
  dip: string,
): readonly Row[] {
  const rows = new Map<string, Row>();
  for (const { protocol, port, address, waiting } of found) {
    // A socket bound to another address, such as loopback, receives no packets from clients.
    if (address !== "*" && address !== dip) continue;
    const key = `${protocolText(protocol)}/${port}`;
    // A port has several sockets if the service has one for IPv4 and one for IPv6, or one for each of its processes.
    const other = rows.get(key);
    rows.set(key, {
      protocol: protocolText(protocol),
      port,
      rules: [],
      address: other?.address === "*" ? "*" : address,
      waiting: (other?.waiting ?? 0) + waiting,
    });
  }
  for (const { protocol, port, vip, rule } of served) {
    const key = `${protocolText(protocol)}/${port}`;
    const missing = { protocol: protocolText(protocol), port, address: null, waiting: 0, rules: [] };
    const row = rows.get(key) ?? missing;
    rows.set(key, { ...row, rules: [...row.rules, `${vip}/${rule}`] });
  }
  return [...rows.values()].sort((a, b) => a.port - b.port || a.protocol.localeCompare(b.protocol));
}

const cells = ({ protocol, port, address, waiting, rules }: Row): readonly Cell[] => [
  protocol,
  port,
  address ?? { text: "missing", style: "bad" },
  waiting,
  rules.join(", "),
];
