/**
 * `ananta flow explain` shows which MUX, rule and DIP a flow gets, and why. `ananta flow reset` ends open flows. The
 * other subcommands show records of flows.
 */
import { Command, Option } from "commander";
import { pick } from "../../lib/core/present.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { formatFlow, parseFlow } from "../flows/five-tuple.js";
import { operator } from "../../lib/client/methods.js";
import { formatOption, isStructured, type Format, serializeAs } from "../terminal/output.js";
import type { Cell } from "../terminal/table.js";
import { vipAddressOf } from "../objects/vip-address.js";
import { flowDiffCommand, flowListCommand } from "./flow-list.js";
import { alternativeText, flowWhyCommand } from "./flow-why.js";

export function flowCommand(context: Context): Command {
  const flow = new Command("flow").description("flows through the load balancer");
  flow
    .command("explain")
    .description("which MUX, rule and DIP a flow gets, and why")
    .argument("<flow...>", "tcp SOURCE:PORT DESTINATION:PORT, or tcp:SOURCE:PORT->DESTINATION:PORT (in quotes)")
    .addOption(formatOption(["table", "json", "yaml"]))
    .addHelpText("after", "\nExits 3 when its packets are dropped, or lead to a DIP that no host has.\n")
    .action(context.runs(explain));
  flow
    .command("reset")
    .description("end open flows: both ends of a TCP connection are reset; new flows begin as before")
    .option("--dip <address>", "flows of this DIP")
    .option("--vip <address|name>", "flows through this VIP; with --dip: of that DIP through this VIP")
    .option("-t, --tenant <tenant>", "tenant of the DIP, or of the VIP's name", DEFAULT_TENANT)
    .addOption(new Option("--protocol <name>", "only these").choices(["tcp", "udp"]))
    .addHelpText("after", "\nExits 3 when a host or MUX gave no answer: its flows may continue.\n")
    .action(context.runs(reset, { isChange: true }));
  for (const create of [flowWhyCommand, flowListCommand, flowDiffCommand]) flow.addCommand(create(context));
  return flow;
}

interface ResetOptions {
  readonly dip?: string;
  readonly vip?: string;
  readonly tenant: string;
  readonly protocol?: "tcp" | "udp";
}

async function reset(context: Context, command: Command) {
  const { dip, vip, tenant, protocol } = command.opts<ResetOptions>();
  if (dip === undefined && vip === undefined) throw new UsageError("give --dip or --vip to select the flows to end");
  const { PROTOCOL_TCP, PROTOCOL_UDP, PROTOCOL_UNSPECIFIED } = ananta.v1.Protocol;
  const client = context.client(command);
  const { response } = await client.changeAgain(operator.resetFlows, {
    tenant,
    dip: dip ?? "",
    vip: await vipAddressOf(client, { vip: vip ?? "", tenant }),
    protocol: protocol === undefined ? PROTOCOL_UNSPECIFIED : protocol === "tcp" ? PROTOCOL_TCP : PROTOCOL_UDP,
  });
  const { hosts, muxes } = response;
  const rows = [...hosts.map((one) => ["host", one] as const), ...muxes.map((one) => ["mux", one] as const)];
  context.printTable(
    ["ON", "NAME", "FLOWS"],
    rows.map(([on, { name, flows, answered }]): readonly Cell[] => [
      on,
      name,
      answered ? flows : { text: "unknown: no answer", style: "bad" },
    ]),
  );
  return rows.every(([, { answered }]) => answered) ? EXIT.ok : EXIT.unhealthy;
}

async function explain(context: Context, words: readonly string[], command: Command) {
  const { output } = command.opts<{ readonly output: Format }>();
  const flow = parseFlow(words);
  const { response } = await context.client(command).read(operator.explainFlow, { flow });
  const { steps, dip, host, muxes } = response;
  const exitCode = dip === "" || host === "" ? EXIT.unhealthy : EXIT.ok;
  if (isStructured(output)) {
    const document = {
      flow: formatFlow(flow),
      dip,
      host,
      steps: steps.map(({ what, found }) => ({ what, found })),
      muxes: muxes.map((mux) => pick(mux, "mux", "answered", "inFlowTable", "dip", "reason")),
    };
    context.print(serializeAs("FlowExplanation", document, output));
    return exitCode;
  }
  const goesTo: Cell =
    dip === ""
      ? { text: "nowhere: its packets are dropped", style: "bad" }
      : host === ""
        ? `${dip} (no host has it)`
        : `${dip} on host ${host}${alternativeText(response)}`;
  const fields = context.fields([
    ["Flow", formatFlow(flow)],
    ["Goes to", goesTo],
  ]);
  const stepRows = steps.map(({ what, found }) => [what, found]);
  const lines = [fields, "\n", context.table(["STEP", "FOUND"], stepRows)];
  if (muxes.length > 0) {
    const rows = muxes.map((mux): readonly Cell[] => [
      mux.mux,
      mux.answered ? (mux.inFlowTable ? "yes" : "no") : "?",
      mux.answered ? mux.dip : "?",
      mux.reason,
    ]);
    lines.push("\n", context.table(["MUX", "IN-FLOW-TABLE", "DIP", "WHY"], rows));
  }
  context.print(lines.join(""));
  return exitCode;
}
