/** `ananta reach`: can clients of a network use a service, and if not, why? */
import { Command } from "commander";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { parseIpAddress } from "../../lib/core/address.js";
import { hostPrefix, parsePrefix, type Prefix, prefixContains } from "../../lib/core/prefix.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { namedService } from "../objects/named-service.js";
import { serviceProblem } from "../objects/object-columns.js";
import { readObjects } from "../objects/read-objects.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { metadataOf, vipSpecOf } from "../../lib/client/message-parts.js";

interface ReachOptions {
  readonly from: string;
  readonly to: string;
  readonly tenant: string;
  readonly output: Format;
}

export function reachCommand(context: Context): Command {
  return new Command("reach")
    .description("tell whether clients of a network can use a service, and why not; exits 3 if they cannot")
    .requiredOption("--from <network>", "network or address of the clients, as in 10.9.0.0/16")
    .requiredOption("--to <name>", "VIP or global endpoint: name, address or DNS name")
    .option("-t, --tenant <tenant>", "tenant of the name", DEFAULT_TENANT)
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runsWithOptions(reach));
}

/** Answer for one VIP. */
interface Answer {
  readonly vip: string;
  readonly address: string;
  /** Why clients of the network cannot connect to the VIP; null: they can. */
  readonly reason: string | null;
}

async function reach(context: Context, options: ReachOptions, command: Command): Promise<ExitCode> {
  const { from, to, tenant, output } = options;
  const address = parseIpAddress(from);
  const network = parsePrefix(address === null ? from : hostPrefix(address));
  if (network === null) throw new UsageError(`--from: "${from}" is not a network; write for example 10.9.0.0/16`);
  const client = context.client(command);
  const { global, vips } = await namedService(client, to, tenant);
  const answers: Answer[] = [];
  for (const vip of vips) {
    const owner = metadataOf(vip).tenant;
    const [own] = await readObjects(client, { kind: "Tenant", tenant: owner, stale: false });
    answers.push({
      vip: `${owner}/${metadataOf(vip).name}`,
      address: vipSpecOf(vip).address,
      reason: refusal(vip, own, network, from),
    });
  }
  const others = (global?.globalEndpoint?.endpoints ?? []).filter(
    ({ address: at }) => !vips.some(({ vip }) => vip?.address === at),
  );
  if (isStructured(output)) {
    const elsewhere = others.map(({ name, address: at }) => ({ name, address: at }));
    context.print(serializeAs("Reach", { from, to, vips: answers, elsewhere }, output));
  } else {
    for (const { vip, address: at, reason } of answers)
      context.print(
        reason === null ? `${from} can use vip ${vip} (${at})\n` : `${from} cannot use vip ${vip} (${at}): ${reason}\n`,
      );
    for (const { name, address: at } of others)
      context.print(`${name} (${at}) is no VIP of this site: ask the Managers of its region\n`);
  }
  return answers.some(({ reason }) => reason !== null) ? EXIT.unhealthy : EXIT.ok;
}

function refusal(
  object: DecodedObject,
  tenant: DecodedObject | undefined,
  network: Prefix,
  from: string,
): string | null {
  const { vip } = object;
  const networks = tenant?.tenant?.regionNetworks ?? [];
  if (vip?.reach === "region" && !networks.some((text) => containsAll(text, network))) {
    const list = networks.length === 0 ? "none" : networks.join(", ");
    return `the endpoint is bound to its region; peering does not change that. Networks of the region: ${list}. To let ${from} in, add it to regionNetworks of the Tenant, or set reach: global`;
  }
  return serviceProblem(object);
}

/** True if every address of the network lies in the prefix. */
function containsAll(text: string, network: Prefix): boolean {
  const prefix = parsePrefix(text);
  if (prefix === null || prefix.length > network.length) return false;
  return prefixContains(prefix, firstOf(network));
}

const firstOf = ({ groups }: Prefix): IpAddress => {
  const [high = 0, low = 0] = groups;
  const text =
    groups.length === 2
      ? [high >> 8, high & 255, low >> 8, low & 255].join(".")
      : groups.map((group) => group.toString(16)).join(":");
  return parseIpAddress(text) ?? (text as IpAddress);
};
