/** `ananta path show`: mode, round-trip time and cross-region bytes of each endpoint of a service. */
import { Command } from "commander";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { ClusterView } from "../status/cluster-view.js";
import type { Context } from "../context.js";
import { namedService } from "../objects/named-service.js";
import { surveyedView } from "../reading.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { reportedHosts } from "../status/cluster-rows.js";
import { metadataOf, vipSpecOf } from "../../lib/client/message-parts.js";

interface ShowOptions {
  readonly tenant: string;
  readonly output: Format;
}

export function pathCommand(context: Context): Command {
  const path = new Command("path").description("paths from clients to services");
  path
    .command("show")
    .description("show the mode of each endpoint, its round trip from this site, and the bytes that cross regions")
    .argument("<name>", "VIP or global endpoint: name, address or DNS name")
    .option("-t, --tenant <tenant>", "tenant of the name", DEFAULT_TENANT)
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runsWithOptions(show));
  return path;
}

interface PathRow {
  readonly name: string;
  readonly address: string;
  /** direct: this site's backends bypass the MUXes after the handshake (FastPath). proxy: packets pass a MUX. */
  readonly mode: "direct" | "proxy";
  /** Null: unknown. */
  readonly roundTripMs: number | null;
  /** Bytes between the VIP and clients of other regions. Null: the VIP belongs to another site. */
  readonly otherRegionBytes: number | null;
}

async function show(
  context: Context,
  name: string,
  { tenant, output }: ShowOptions,
  command: Command,
): Promise<ExitCode> {
  const { global, vips } = await namedService(context.client(command), name, tenant);
  const view = await surveyedView(context, command);
  const rows = global === null ? vips.map((vip) => rowOf(vip, view)) : rowsOf(global, vips, view);
  if (isStructured(output)) {
    context.print(serializeAs("Path", { name, endpoints: rows }, output));
    return EXIT.ok;
  }
  const header = ["ENDPOINT", "ADDRESS", "MODE", "ROUND-TRIP", "OTHER-REGIONS"];
  const cells = rows.map(({ name: endpoint, address, mode, roundTripMs, otherRegionBytes }) => [
    endpoint,
    address,
    mode,
    roundTripMs === null ? "unknown" : `${roundTripMs} ms`,
    otherRegionBytes === null ? "another site" : `${otherRegionBytes} bytes`,
  ]);
  context.printTable(header, cells);
  return EXIT.ok;
}

function rowsOf(global: DecodedObject, vips: readonly DecodedObject[], view: ClusterView): readonly PathRow[] {
  const known = new Map((global.status?.endpoints ?? []).map((endpoint) => [endpoint.name, endpoint]));
  return (global.globalEndpoint?.endpoints ?? []).map(({ name, address }) => {
    const roundTripMs = known.get(name)?.roundTripMs || null;
    const vip = vips.find((one) => one.vip?.address === address);
    const own = vip === undefined ? null : rowOf(vip, view);
    return { mode: "proxy", otherRegionBytes: null, ...own, name, address, roundTripMs };
  });
}

function rowOf(object: DecodedObject, view: ClusterView): PathRow {
  const { tenant, name } = metadataOf(object);
  const vip = vipSpecOf(object);
  return {
    name,
    address: vip.address,
    mode: vip.rules.every(({ fastpath }) => fastpath !== false) ? "direct" : "proxy",
    roundTripMs: null,
    otherRegionBytes: bytesOf(tenant, name, view),
  };
}

/** Sums cross-region bytes over hosts. A host reports to one or two replicas; the larger count is newer. */
function bytesOf(tenant: string, vip: string, { replicas }: ClusterView): number {
  const byHost = new Map<string, number>();
  for (const host of reportedHosts(replicas)) {
    const bytes = host.otherRegion.find((one) => one.tenant === tenant && one.vip === vip)?.bytes ?? 0;
    byHost.set(host.name, Math.max(byHost.get(host.name) ?? 0, bytes));
  }
  return [...byHost.values()].reduce((sum, bytes) => sum + bytes, 0);
}
