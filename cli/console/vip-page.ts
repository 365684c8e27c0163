/** Data of the console's page of one VIP. The Managers are asked only while such a page is open. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { portsText } from "../../lib/core/rule-ports.js";
import { ananta } from "../../proto/gen/wire.js";
import { formatEnd } from "../flows/five-tuple.js";
import { lastEventMs, recordOf } from "../flows/record.js";
import { isFine, verdictOn } from "../flows/verdict.js";
import { vipSpecOf } from "../../lib/client/message-parts.js";
import { protocolText, serviceProblem } from "../objects/object-columns.js";
import { missingTexts, readTraffic, type TrafficReport } from "../traffic/traffic-report.js";
import { wordOf } from "./form-commands.js";

/** Time in ms over which rates are measured. The response takes at least this long. */
const WINDOW_MS = 1_000;
const MEMBERS_MAX = 200;
const CLIENTS_MAX = 8;
const FLOWS_MAX = 10;

export interface RuleFacts {
  readonly name: string;
  readonly protocol: string;
  /** Texts such as "80", "50000-50099" or "all". */
  readonly port: string;
  readonly pools: readonly string[];
  readonly backendPort: string;
}

export interface VipPage {
  readonly address: string;
  readonly description: string;
  /** "serving", or the reason why the VIP does not serve. */
  readonly state: string;
  /** Rules, inbound NAT, and outbound NAT. */
  readonly rules: readonly RuleFacts[];
  readonly traffic: TrafficReport;
  /** Sentences about hosts whose numbers are missing. */
  readonly problems: readonly string[];
}

export interface RecentFlow {
  readonly lastAtMs: number;
  readonly protocol: string;
  /** `remote` is the external peer and `member` the backend, each as address and port. */
  readonly remote: string;
  readonly member: string;
  readonly isOutbound: boolean;
  readonly lastedMs: number;
  /** Bytes in both directions. */
  readonly bytes: number;
  readonly result: string;
  readonly isFine: boolean;
}

function refOf(form: unknown): { readonly kind: string; readonly tenant: string; readonly name: string } {
  const fields = { ...(typeof form === "object" ? form : null) };
  return { kind: "Vip", tenant: wordOf(fields, "tenant"), name: wordOf(fields, "name") };
}

const vipOf = async (client: Client, form: unknown): Promise<ananta.v1.Object> =>
  (await client.read(operator.get, { ref: refOf(form), stale: true })).response.object ?? new ananta.v1.Object();

/** Reads the page's data for the VIP that `form` names by tenant and name. */
export async function readVipPage(client: Client, form: unknown): Promise<VipPage> {
  const { tenant, name } = refOf(form);
  const request = { tenant, vip: name, members: true, clients: true, windowMs: WINDOW_MS, limit: MEMBERS_MAX };
  const [object, report] = await Promise.all([vipOf(client, form), readTraffic(client, request)]);
  const spec = vipSpecOf(object);
  return {
    address: spec.address,
    description: spec.description,
    state: serviceProblem(object) ?? "serving",
    rules: rulesOf(spec),
    traffic: { ...report, clients: report.clients.slice(0, CLIENTS_MAX) },
    problems: missingTexts(report),
  };
}

const rulesOf = ({ rules, inboundNat, outbound }: ananta.v1.VipSpec): readonly RuleFacts[] => [
  ...rules.map(({ name, protocol, port, endPort, pool, backendPort }) => ({
    name,
    protocol: protocolText(protocol),
    port: port === 0 ? "all" : portsText({ port, endPort }),
    pools: [pool],
    backendPort: endPort ? "the same" : String(backendPort || port || "the same"),
  })),
  ...inboundNat.map(({ name, protocol, ports, pool, backendPort }) => {
    return { name: `${name} (inbound NAT)`, protocol, port: ports, pools: [pool], backendPort: String(backendPort) };
  }),
  ...(outbound ? [{ name: "outbound", protocol: "", port: "", pools: outbound.pools, backendPort: "" }] : []),
];

/** Returns the newest flows of the VIP in `form`, optionally only failed ones, and unresponsive hosts. */
export async function readRecentFlows(
  client: Client,
  form: unknown,
): Promise<{ readonly flows: readonly RecentFlow[]; readonly missingHosts: readonly string[] }> {
  const { address } = vipSpecOf(await vipOf(client, form));
  const failed = (form as { readonly failed?: unknown }).failed === true;
  const request = { tenant: refOf(form).tenant, vip: address, failed, limit: FLOWS_MAX };
  const { response } = await client.read(operator.findFlows, request);
  const flows = response.flows.map(recordOf).map((record): RecentFlow => {
    const { flow, inside, isOutbound, firstPacketAtMs } = record;
    const verdict = verdictOn(record);
    return {
      lastAtMs: lastEventMs(record),
      protocol: protocolText(flow.protocol),
      remote: isOutbound ? formatEnd(flow.destination, flow.destinationPort) : formatEnd(flow.source, flow.sourcePort),
      member: formatEnd(record.dip, isOutbound ? inside.sourcePort : inside.destinationPort),
      isOutbound,
      lastedMs: lastEventMs(record) - firstPacketAtMs,
      bytes: record.client.bytes + record.server.bytes,
      result: verdict.cause === "open" ? "open" : verdict.text,
      isFine: isFine(verdict),
    };
  });
  return { flows, missingHosts: response.hosts.filter(({ answered }) => !answered).map(({ host }) => host) };
}
