/** Reports about SNAT ports for operators: former owners, numbers, forecasts (proto/ananta/v1/snat.proto). */
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { HistoryGap, Space } from "../history/history-keys.js";
import type { OwnershipHistory } from "../history/ownership-history.js";
import { forecast, stockPoints } from "../history/stock-trend.js";
import { checkAddress } from "../projection/address-wire.js";
import { checkProtocol } from "../projection/range-wire.js";
import { encodeBlock } from "../../lib/projection/range-block.js";
import type { ReplicaView } from "../replica-view.js";
import type { SnatShare } from "../state/state-machine.js";
import { FIRST_RANGE, PORTS_PER_RANGE, rangeOfPort, SNAT_PROTOCOLS } from "../state/snat/port-ranges.js";
import { usableHistory } from "./change-reports.js";
import { budget } from "./commit.js";
import { readPoint } from "./read-state.js";
import { snat } from "./methods.js";
import { gather, type Question } from "./other-replicas.js";
import type { Parts, SnatHandlers } from "./parts.js";
import { pageOf, spaceOfPage } from "./snat-service.js";

const PORT_MIN = FIRST_RANGE * PORTS_PER_RANGE;
const PORT_MAX = 65_535;
/**
 * Age in ms up to which a report of port usage counts. Hosts report about every 9 s. A host without a recent report may
 * have reported to another replica.
 */
const USE_FRESH_MS = 20_000;
const WINDOW_SECONDS = { min: 60, max: 2_592_000, default: 86_400 };
const HORIZON_SECONDS = { min: 60, max: 31_536_000, default: 604_800 };

type Interval = ananta.v1.SnatInterval.$Properties;
type Share = ananta.v1.SnatShare.$Properties;
type PortsOfShare = Pick<Share, "inUse" | "onHold" | "useAgeMs">;

const keyOf = ({ vip, protocol, tenant, dip }: Share): string => [vip, protocol, tenant, dip].join("/");

/** Port usage that hosts have reported. The newest report wins. */
const PORT_USE: Question<typeof snat.usage, PortsOfShare> = {
  method: snat.usage,
  deadlineMs: 500, // the reports are in memory, so only a paused replica takes longer
  answersIn: ({ shares }) =>
    (shares ?? []).flatMap((share) => {
      const { inUse, onHold, useAgeMs } = share;
      if (typeof inUse !== "number" || typeof onHold !== "number") return [];
      return [[keyOf(share), { inUse, onHold, useAgeMs: useAgeMs ?? 0 }] as const];
    }),
  merge: (one, other) => ((other.useAgeMs ?? 0) < (one.useAgeMs ?? 0) ? other : one),
};

export const who: SnatHandlers["who"] = async ({ replica }, request, call) => {
  const vip = checkAddress(request.vip, "vip");
  const port = request.port;
  if (!(port >= PORT_MIN && port <= PORT_MAX))
    throw new AnantaError("INVALID_ARGUMENT", `port: ${port} is not a SNAT port; those are ${PORT_MIN} to ${PORT_MAX}`);
  const protocols = request.protocol ? [checkProtocol(request.protocol, "protocol")] : SNAT_PROTOCOLS;
  const atMs = request.atMs;
  const history = usableHistory(replica.history(), "ownership history");
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const intervals: Interval[] = [];
  for (const protocol of protocols) {
    const space = { vip, protocol };
    const range = rangeOfPort(port);
    const now = await ownersNow(replica, history, space, range);
    if (atMs === 0) intervals.push(...now);
    else {
      const owned = now.filter(({ state }) => state === "owned");
      const past = await pastOwners(history, space, range);
      intervals.push(...[...owned, ...past].filter((interval) => covers(interval, atMs)));
    }
  }
  const gaps = atMs === 0 ? [] : history.gaps().filter((gap) => mayHide(gap, atMs));
  return { intervals, gaps: gaps.map(wireGap), sinceMs: history.sinceMs ?? 0, index, ageMs };
};

export const usage: SnatHandlers["usage"] = async (parts, request, call) => {
  const { replica } = parts;
  const vip = optionalAddress(request.vip, "vip");
  const dip = optionalAddress(request.dip, "dip");
  const tenant = request.tenant === "" ? null : request.tenant;
  const after = spaceOfPage(request.page);
  const { index, ageMs } = await readPoint(replica, request.onlyHere || request.stale, budget(call));
  const { shares: found, end } = replica.state.snatShares({ vip, dip, tenant }, after);
  const shares = found.map((share) => ({
    ...useOf(parts, share),
    vip: share.vip,
    protocol: share.protocol,
    tenant: share.dip.tenant,
    dip: share.dip.address,
    host: share.host ?? "",
    owned: share.owned * PORTS_PER_RANGE,
    guaranteed: share.guaranteed * PORTS_PER_RANGE,
    recalled: share.recalled * PORTS_PER_RANGE,
    waiting: share.waiting * PORTS_PER_RANGE,
    limit: share.limit * PORTS_PER_RANGE,
  }));
  const isKnown = shares.every(
    ({ host, owned, useAgeMs }) => host === "" || owned === 0 || (useAgeMs ?? Infinity) < USE_FRESH_MS,
  );
  const here = new Map(PORT_USE.answersIn({ shares }));
  const reports = await gather(replica, PORT_USE, request, { here, isComplete: () => isKnown });
  return {
    shares: shares.map((share) => ({ ...share, ...reports.get(keyOf(share)) })),
    nextPage: pageOf(end),
    index,
    ageMs,
  };
};

/** Usage that the DIP's host has reported to this replica; empty without a report. */
function useOf({ replica, agentStreams }: Parts, { vip, protocol, dip, host }: SnatShare): PortsOfShare {
  const hostId = host === null ? null : (replica.state.hostByName(host)?.hostId ?? null);
  const use = hostId === null ? null : agentStreams.portReports.find(hostId, { vip, protocol, dipId: dip.dipId });
  return use === null ? {} : { inUse: use.inUse, onHold: use.onHold, useAgeMs: Math.round(use.ageMs) };
}

export const forecastUsage: SnatHandlers["forecast"] = async ({ replica }, request, call) => {
  const vip = optionalAddress(request.vip, "vip");
  const windowMs = seconds(request.windowSeconds, "window_seconds", WINDOW_SECONDS) * 1_000;
  const horizonMs = seconds(request.horizonSeconds, "horizon_seconds", HORIZON_SECONDS) * 1_000;
  const history = usableHistory(replica.history(), "ownership history");
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const nowMs = replica.env.clock.wallMs();
  const past = stockPoints(await history.stockSince(nowMs - windowMs));
  const forecasts = replica.state
    .snatUsage()
    .filter((usage) => vip === null || usage.vip === vip)
    .map(({ vip: address, protocol, owned, quarantined, free }) => {
      const stock = owned + quarantined + free;
      const points = [...(past.get(`${address}/${protocol}`) ?? []), { atMs: nowMs, taken: owned + quarantined }];
      const { rangesPerHour, exhaustedInMs, vipsNeeded } = forecast(points, stock, horizonMs);
      return {
        vip: address,
        protocol,
        stock: stock * PORTS_PER_RANGE,
        owned: owned * PORTS_PER_RANGE,
        quarantined: quarantined * PORTS_PER_RANGE,
        free: free * PORTS_PER_RANGE,
        perHour: rangesPerHour * PORTS_PER_RANGE,
        ...(exhaustedInMs === null ? {} : { exhaustedInSeconds: Math.floor(exhaustedInMs / 1_000) }),
        vipsNeeded,
        windowSeconds: Math.floor((nowMs - (points[0]?.atMs ?? nowMs)) / 1_000),
      };
    });
  return { forecasts, index, ageMs };
};

/** Current owner of the range, or its last owner during quarantine, with the start of the ownership. */
async function ownersNow(
  replica: ReplicaView,
  history: OwnershipHistory,
  space: Space,
  range: number,
): Promise<readonly Interval[]> {
  const block = replica.state
    .snatBlocks(space)
    .find((found) => found.range <= range && range < found.range + found.count);
  if (block === undefined) return [];
  if (block.state === "quarantined") {
    const [last] = await pastOwners(history, space, range);
    if (last?.dip === block.dip.address && last.identity === (block.dip.identity ?? ""))
      return [{ ...last, state: "quarantined" }];
  }
  return [
    {
      block: encodeBlock(block),
      tenant: block.dip.tenant,
      dip: block.dip.address,
      name: block.dip.name ?? "",
      identity: block.dip.identity ?? "",
      fromMs: (await history.wallOf(block.grantedIndex)) ?? 0,
      fromIndex: block.grantedIndex,
      state: block.state,
    },
  ];
}

async function pastOwners(history: OwnershipHistory, space: Space, range: number): Promise<readonly Interval[]> {
  const owners = await history.ownersOf(space, range);
  return owners.map((owner) => ({
    block: encodeBlock({ ...space, range: owner.first, count: owner.count }),
    tenant: owner.tenant,
    dip: owner.dip,
    name: owner.name ?? "",
    identity: owner.identity ?? "",
    fromMs: owner.fromMs ?? 0,
    untilMs: owner.untilMs,
    fromIndex: owner.fromIndex,
    untilIndex: owner.untilIndex,
    state: "ended",
  }));
}

const covers = ({ fromMs, untilMs }: Interval, atMs: number): boolean =>
  (fromMs ?? 0) <= atMs && ((untilMs ?? 0) === 0 || atMs <= (untilMs ?? 0));

/** True when the gap may hide an interval that included `atMs`. A gap that ended before `atMs` hides none. */
const mayHide = (gap: HistoryGap, atMs: number): boolean => atMs <= gap.untilMs;

const wireGap = (gap: HistoryGap): ananta.v1.HistoryGap.$Properties => ({ ...gap, fromMs: gap.fromMs ?? 0 });

function optionalAddress(text: string | null | undefined, field: string): IpAddress | null {
  return (text ?? "") === "" ? null : checkAddress(text, field);
}

function seconds(
  given: number | null | undefined,
  field: string,
  bounds: { readonly min: number; readonly max: number; readonly default: number },
): number {
  const value = given ?? 0;
  if (value === 0) return bounds.default;
  if (value >= bounds.min && value <= bounds.max) return value;
  throw new AnantaError("INVALID_ARGUMENT", `${field}: ${value} is not in ${bounds.min} to ${bounds.max}`);
}
