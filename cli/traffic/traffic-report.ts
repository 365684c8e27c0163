/** Traffic by VIP, member and client as `ananta top -o json` and the console show it. Unknown numbers are null. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { listed } from "../../lib/core/listed.js";
import { given } from "../../lib/core/present.js";
import { type Counts, countsOf } from "../../lib/dataplane/traffic-counts.js";
import type { ananta } from "../../proto/gen/wire.js";
import { timeText } from "../terminal/times.js";
import { memberName } from "../../lib/objects/member-names.js";

/** Time in ms after the measuring window at which a second replica is asked. Replicas wait 1.5 s for silent hosts. */
const HEDGE_MS = 2_500;

export interface Flows {
  readonly tenant: string;
  readonly vip: string;
  readonly address: string;
  readonly flows: "inbound" | "outbound";
  readonly open: number | null;
  readonly perSecond: Counts | null;
}

export interface CountedFlows extends Flows {
  readonly total: Counts | null;
  /** Latest start time among the Host Agents that contribute to `total`; each counts from its own start. */
  readonly since: string | null;
  /** Number of hosts whose numbers are missing. */
  readonly missingHosts: number;
}

export interface VipTraffic extends CountedFlows {
  /** Number of members by health. */
  readonly members: Readonly<Record<string, number>>;
  /** Number of members that are "down" only because another member is the primary. Absent: none. */
  readonly standbys?: number;
}

export interface MemberTraffic extends CountedFlows {
  readonly dip: string;
  readonly host: string;
  readonly health: string;
  readonly reason: string;
  /** Present if the member is "down" only because another member is the primary. */
  readonly standby?: true;
}

export interface ClientTraffic extends Flows {
  readonly remote: string;
}

export interface TrafficReport {
  readonly at: string;
  readonly windowMs: number;
  readonly vips: readonly VipTraffic[];
  readonly members: readonly MemberTraffic[];
  readonly clients: readonly ClientTraffic[];
  readonly hasMore: boolean;
  readonly missingHosts: readonly { readonly host: string; readonly cause: string; readonly reason: string }[];
}

export async function readTraffic(
  client: Client,
  request: ananta.v1.GetTrafficRequest.$Properties,
): Promise<TrafficReport> {
  const windowMs = request.windowMs ?? 0;
  const limits = { timeoutMs: client.timeoutMs + windowMs, hedgeMs: windowMs + HEDGE_MS };
  const { response } = await client.read(operator.getTraffic, request, limits);
  return {
    at: timeText(client.clock.wallMs()),
    windowMs: response.windowMs,
    vips: response.vips.map((row) => ({
      ...countedFlows(row),
      members: { ...row.memberHealth },
      ...given({ standbys: row.standbys || undefined }),
    })),
    members: response.members.map((row) => {
      const { host, health, reason } = row;
      return {
        ...countedFlows(row),
        dip: memberName(row),
        host,
        health,
        reason,
        ...given({ standby: row.standby || undefined }),
      };
    }),
    clients: response.clients.map((row) => ({ ...flowsOf(row), remote: row.remote })),
    hasMore: response.hasMore,
    missingHosts: response.missingHosts.map(({ host, cause, reason }) => ({ host, cause, reason })),
  };
}

const plain = (counts: ananta.v1.TrafficCounts | null | undefined): Counts | null =>
  counts ? countsOf((name) => Math.round(counts[name] * 100) / 100) : null;

const flowsOf = ({ tenant, vip, address, outbound, open, perSecond }: ananta.v1.TrafficRow): Flows => ({
  tenant,
  vip,
  address,
  flows: outbound ? "outbound" : "inbound",
  open: open ?? null,
  perSecond: plain(perSecond),
});

const countedFlows = (row: ananta.v1.TrafficRow): CountedFlows => ({
  ...flowsOf(row),
  total: plain(row.total),
  since: row.sinceMs === 0 ? null : timeText(row.sinceMs),
  missingHosts: row.missingHosts,
});

/** One sentence for each reason why hosts are missing. */
export function missingTexts({ missingHosts }: Pick<TrafficReport, "missingHosts">): readonly string[] {
  return [...new Set(missingHosts.map(({ reason }) => reason))].map((reason) => {
    const hosts = missingHosts.filter((missing) => missing.reason === reason).map(({ host }) => host);
    return `no numbers from ${listed(hosts)}: ${reason}`;
  });
}
