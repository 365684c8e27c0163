/** Answers questions of the Managers about traffic (`proto/ananta/v1/traffic.proto`), each after its window. */
import { formatIpv4 } from "../../lib/core/address.js";
import type { Ipv4 } from "../../lib/core/brands.js";
import { type Counts, countsOf } from "../../lib/dataplane/traffic-counts.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";
import { busiestFirst, TRAFFIC_WINDOW_MS_MAX } from "../../lib/control/traffic-order.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { FinishWindow, VipTraffic } from "../dataplane/records/vip-traffic.js";

type Answer = ananta.v1.CountedTraffic.$Properties;

/** Maximum number of concurrent measurements by client. Each needs up to 4 MB. */
const CLIENT_WINDOWS_MAX = 16;
/** Maximum numbers of items in an answer. They need up to 3.3 MB, and a message may have 4 MB. */
const MEMBERS_MAX = 16_384;
const CLIENTS_MAX = 1_000;

export class TrafficAnswers {
  readonly #clock: Clock;
  readonly #traffic: Pick<VipTraffic, "begin">;
  readonly #sinceMs: number;
  /** Timers of running measurements. The value is true for a measurement by client. */
  readonly #windows = new Map<Timer, boolean>();

  constructor(clock: Clock, traffic: Pick<VipTraffic, "begin">) {
    this.#clock = clock;
    this.#traffic = traffic;
    this.#sinceMs = Math.round(clock.wallMs());
  }

  answer(query: ananta.v1.TrafficQuery, send: (answer: Answer) => void): void {
    if (query.clients && [...this.#windows.values()].filter(Boolean).length >= CLIENT_WINDOWS_MAX) {
      send({ overloaded: true });
      return;
    }
    const [hasVip, hasDip] = [amongOrAny(query.vipIds), amongOrAny(query.dipIds)];
    const beginMs = this.#clock.nowMs();
    const finish = this.#traffic.begin(
      { has: (vipId, dipId) => hasVip(vipId) && hasDip(dipId), withClients: query.clients },
      beginMs,
    );
    const timer = this.#clock.setTimer(Math.min(query.windowMs, TRAFFIC_WINDOW_MS_MAX), () => {
      this.#windows.delete(timer);
      const nowMs = this.#clock.nowMs();
      send(this.#toWire(query, finish(nowMs), nowMs - beginMs));
    });
    this.#windows.set(timer, query.clients);
  }

  stop(): void {
    for (const timer of this.#windows.keys()) timer.cancel();
    this.#windows.clear();
  }

  #toWire(query: ananta.v1.TrafficQuery, { members, clients }: ReturnType<FinishWindow>, tookMs: number): Answer {
    if (members.length > MEMBERS_MAX) return { overloaded: true };
    const rates = (recent: Counts) =>
      query.windowMs === 0 ? null : withoutReturned(countsOf((name) => (recent[name] * 1_000) / Math.max(1, tookMs)));
    const busiest = [...clients].sort(busiestFirst(query.order)).slice(0, CLIENTS_MAX);
    return {
      sinceMs: this.#sinceMs,
      members: members.map(({ vipId, isOutbound, dipId, open, total, recent }) => {
        return { vipId, outbound: isOutbound, dipId, open, total: withoutReturned(total), perSecond: rates(recent) };
      }),
      clients: busiest.map(({ vipId, isOutbound, remote, open, recent }) => {
        const address = typeof remote === "string" ? remote : formatIpv4((remote >>> 0) as Ipv4);
        return { vipId, outbound: isOutbound, remote: address, open, perSecond: rates(recent) };
      }),
    };
  }
}

/** Subtracts redispatched connections, so that a VIP counts each connection once, at the member that accepts it. */
const withoutReturned = (counts: Counts): Counts => ({
  ...counts,
  connections: Math.max(0, counts.connections - counts.redispatched),
});

function amongOrAny(ids: readonly number[]): (id: number) => boolean {
  const set = new Set(ids);
  return (id) => set.size === 0 || set.has(id);
}
