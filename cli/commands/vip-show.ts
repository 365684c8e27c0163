/**
 * `ananta vip show`: lists VIP, protocol, port and backend port of each rule. These are the inputs for diagnosing a
 * fault.
 */
import { Command } from "commander";
import { API_VERSION, DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { Client } from "../../lib/client/client.js";
import { isRange, portsText } from "../../lib/core/rule-ports.js";
import type { Context } from "../context.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { protocolText } from "../objects/object-columns.js";
import { readObjects } from "../objects/read-objects.js";
import { type ReadOptions, reportAge, STALE, tenantAsked } from "../reading.js";
import { EXIT } from "../terminal/exit-codes.js";
import { formatOption, isStructured, listDocument, type ReadAt, serialize } from "../terminal/output.js";
import { vipRefOf } from "../objects/vip-address.js";
import { metadataOf, vipSpecOf } from "../../lib/client/message-parts.js";

export function vipShowCommand(context: Context): Command {
  return new Command("show")
    .description("what a VIP serves: VIP, protocol, port and backend port of each rule")
    .argument("[vip...]", "names or addresses of VIPs; left out: all of the tenant")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the VIPs", DEFAULT_TENANT)
    .option("-A, --all-tenants", "VIPs of all tenants")
    .option(...STALE)
    .action(context.runsWithOptions(show));
}

async function show(context: Context, named: readonly string[], options: ReadOptions, command: Command) {
  const client = context.client(command);
  const { output, stale = false } = options;
  const { vips, read, endpoint } = await vipsOf(client, named, options);
  if (stale) reportAge(context, endpoint, read);
  const tenants = [...new Set(vips.map((vip) => metadataOf(vip).tenant))];
  const pools = new Map<string, DecodedObject>();
  for (const tenant of tenants) {
    const ofTenant = await readObjects(client, { kind: "BackendPool", tenant, stale });
    for (const pool of ofTenant) pools.set(`${tenant}/${metadataOf(pool).name}`, pool);
  }
  const entries = vips.flatMap((vip) => entriesOf(vip, (name) => pools.get(`${metadataOf(vip).tenant}/${name}`)));
  if (isStructured(output)) context.print(serialize(listDocument(entries.map(documentOf), read, stale), output));
  else if (entries.length === 0) context.notify(vips.length === 0 ? "no VIPs" : "no rules");
  else {
    const ofAll = options.allTenants === true;
    const header = ["NAME", "RULE", "VIP", "PROTOCOL", "PORT", "BACKEND-PORT", "POOL", ...(ofAll ? ["TENANT"] : [])];
    const rows = entries.map((entry) => [
      entry.name,
      entry.isNat ? `${entry.rule} (inbound NAT)` : entry.rule,
      entry.vip,
      entry.protocol,
      entry.port,
      backendText(entry),
      entry.pool,
      ...(ofAll ? [entry.tenant] : []),
    ]);
    context.printTable(header, rows);
  }
  return EXIT.ok;
}

async function vipsOf(
  client: Client,
  named: readonly string[],
  options: ReadOptions,
): Promise<{ readonly vips: readonly DecodedObject[]; readonly read: ReadAt; readonly endpoint: string }> {
  const { stale = false } = options;
  const tenant = tenantAsked(options, named);
  const vips: DecodedObject[] = [];
  if (named.length === 0) {
    const listed = await client.readPages(operator.list, { kind: "Vip", tenant, stale });
    for (const { objects } of listed.pages) vips.push(...objects);
    return { vips, read: listed, endpoint: listed.endpoint };
  }
  let last = { read: { index: 0, ageMs: 0 }, endpoint: "" };
  for (const vip of named) {
    const ref = await vipRefOf(client, { vip, tenant, stale });
    const { response, endpoint } = await client.read(operator.get, { ref: { kind: "Vip", ...ref }, stale });
    if (response.object) vips.push(response.object);
    last = { read: { index: response.index, ageMs: response.ageMs }, endpoint };
  }
  return { vips, ...last };
}

/** One rule or inbound NAT, with everything that decides where its packets go. */
interface Entry {
  readonly name: string;
  readonly tenant: string;
  readonly rule: string;
  readonly isNat: boolean;
  readonly vip: string;
  readonly protocol: string;
  /** Port text: "80", "50000-50099" or "all". */
  readonly port: string;
  /** Port on the DIPs; 0: the same as the client's destination port. */
  readonly backendPort: number;
  readonly pool: string;
  /** Members whose own port overrides `backendPort`. */
  readonly ownPorts: readonly { readonly dip: string; readonly port: number }[];
}

function entriesOf(object: DecodedObject, poolOf: (name: string) => DecodedObject | undefined): readonly Entry[] {
  const { name, tenant } = metadataOf(object);
  const vip = vipSpecOf(object);
  const common = { name, tenant, vip: vip.address };
  const rules = vip.rules.map((rule): Entry => {
    const [port, pool] = [rule.port, rule.pool];
    const members = poolOf(pool)?.backendPool?.members ?? [];
    // Packets for a floating VIP, a range or all ports keep their port, even if a member has its own port.
    const keepsPort = rule.floatingIp || port === 0 || isRange(rule);
    return {
      ...common,
      rule: rule.name,
      isNat: false,
      protocol: protocolText(rule.protocol),
      port: port === 0 ? "all" : portsText(rule),
      backendPort: isRange(rule) ? 0 : rule.floatingIp ? port : rule.backendPort,
      pool,
      ownPorts: keepsPort ? [] : members.flatMap(({ dip, port: own }) => (own ? [{ dip, port: own }] : [])),
    };
  });
  const forwarded = vip.inboundNat.map((nat): Entry => {
    return {
      ...common,
      rule: nat.name,
      isNat: true,
      protocol: nat.protocol,
      port: nat.ports,
      backendPort: nat.backendPort,
      pool: nat.pool,
      ownPorts: [],
    };
  });
  return [...rules, ...forwarded];
}

/** Text such as "8080", "8080; 81 on 10.1.0.5" or "the same". */
function backendText({ backendPort, ownPorts }: Entry): string {
  const own = ownPorts.slice(0, LISTED_MAX).map(({ dip, port }) => `${port} on ${dip}`);
  const more = ownPorts.length > LISTED_MAX ? [`${ownPorts.length - LISTED_MAX} more`] : [];
  return [backendPort === 0 ? "the same" : String(backendPort), ...own, ...more].join("; ");
}

/** Maximum number of items in a table cell; `-o json` shows all. */
const LISTED_MAX = 3;

const documentOf = ({ isNat, ...entry }: Entry): Readonly<Record<string, unknown>> => ({
  apiVersion: API_VERSION,
  kind: "Endpoint",
  type: isNat ? "inboundNat" : "rule",
  ...entry,
});
