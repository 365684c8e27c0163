/**
 * Requests SNAT ports from the Managers: checks the reserve, sends requests, repeats unanswered ones, and handles the
 * answers.
 *
 *     data plane --demand--> reserve --> requests --> Managers --answers--> in force
 *
 * (A2) Requests take the `first` of two streams. That is `preferred`, the one to the leader, or else `active`, whose
 *      replica forwards them. A request without an answer for 300 ms is also sent on the other stream, `second`. When
 *      another stream becomes the first, all open requests are sent again with the same origins. No request is executed
 *      twice, and no answer is handled twice.
 * (A3) If the outcome of a request can no longer be known, the projection decides: the ranges that it shows are ours.
 * (A4) New requests beyond the first stream's window for their tenant wait here (request-windows.ts).
 */
import type { DipId, LogIndex } from "../../lib/core/brands.js";
import { given } from "../../lib/core/present.js";
import { isTransient } from "../../lib/core/retry.js";
import type { HostRangeItem } from "../../lib/dataplane/host-items.js";
import { RANGE_PORTS } from "../../lib/dataplane/layouts.js";
import type { PortProtocol } from "../../lib/dataplane/mux-items.js";
import { comparePositions, type Position } from "../../lib/dataplane/projection-receiver.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { DualStream, ReplicaStream } from "../../lib/control/dual-stream.js";
import type { Env, Timer } from "../../lib/runtime/env.js";
import { encodeBlock, rangesOf } from "../../lib/projection/range-block.js";
import { IDLE_TICKER_MS, untilNext } from "../../lib/runtime/periodic.js";
import type { AgentTimings } from "../config.js";
import type { SnatDemand } from "../dataplane/snat/port-demand.js";
import type { RangeRef } from "../dataplane/snat/snat-ports.js";
import { heldBlocks, type HeldRange } from "./held-range.js";
import type { HeldRanges } from "./held-ranges.js";
import type { InForce } from "./in-force.js";
import { OpenRequests, type OpenRequest } from "./open-requests.js";
import { PortReserve, RESERVE_POLICY, type ReserveAction } from "./port-reserve.js";
import { RequestWindows } from "./request-windows.js";

type ToManager = ananta.v1.AgentToManager.$Properties;
type FromManager = ananta.v1.ManagerToAgent;
type Stream = ReplicaStream<ToManager>;

/** Interval in ms of the check for unanswered requests. A copy on the second stream is at most this late. */
const REQUESTS_MS = 25;
/** Time in ms without an answer from both replicas after which one of them is replaced by a third. */
const EXCHANGE_MS = 3_000;
/** Minimum pause in ms before a request with an unknown or failed outcome is sent again. */
const AGAIN_MS = 50;
/** Interval in ms of the search for idle ranges, which walks over all ranges. */
const RELEASE_MS = 1_000;

export interface PortRequestsOptions {
  readonly env: Env;
  readonly timings: AgentTimings;
  /** True while the host has no flows that could change its demand. Call `restEnded` when that ends. */
  readonly isResting: () => boolean;
  readonly dataplane: {
    snatDemand(nowMs: number): readonly SnatDemand[];
    releasableRanges(nowMs: number, idleMs: number): readonly RangeRef[];
    returnableRanges(): readonly RangeRef[];
  };
  readonly held: HeldRanges;
  readonly inForce: InForce;
  readonly streams: Pick<
    DualStream<ToManager, FromManager>,
    "active" | "standby" | "preferred" | "switchOver" | "replace" | "replaceAll"
  >;
  /** Returns a new session id: 32 hex digits, unpredictable. */
  readonly newSession: () => string;
}

/** An answer that takes effect once the view has reached `position`. */
interface Awaited {
  readonly dipId: DipId;
  readonly protocol: PortProtocol;
  readonly position: Position;
}

export class PortRequests {
  /** Number of requests for ports that were granted. First ports come without a request, and do not count. */
  grants = 0;
  refusals = 0;
  readonly #options: PortRequestsOptions;
  readonly #requests: OpenRequests;
  readonly #reserve: PortReserve;
  readonly #heardAtMs = new WeakMap<Stream, number>();
  readonly #windows = new WeakMap<Stream, RequestWindows>();
  /**
   * Grants that are not in force yet. Until they are, their DIP requests no further ports. `position`: the log position
   * that the view must reach; index 0: the grant is in the queue of `inForce`.
   */
  #granted: Awaited[] = [];
  /** Requests that were refused because no MUX was live, by DIP and protocol. */
  readonly #withoutMux = new Map<string, Awaited>();
  /** Stream that requests are sent on first (A2). */
  #first: Stream | null = null;
  #lastExchangeMs = 0;
  #lastReleaseMs = 0;
  #flush: Timer | null = null;
  #requestCheck: Timer | null = null;
  #reserveCheck: Timer | null = null;
  #isStopped = false;

  constructor(options: PortRequestsOptions) {
    this.#options = options;
    const { env, timings, newSession } = options;
    this.#requests = new OpenRequests(timings.unansweredMs, newSession);
    const policy = { ...RESERVE_POLICY, aheadMs: timings.reserveAheadMs, portsPerRange: RANGE_PORTS };
    this.#reserve = new PortReserve(policy, env.random.fork());
  }

  get openCount(): number {
    return this.#requests.size;
  }

  start(): void {
    this.#scheduleReserve();
  }

  stop(): void {
    this.#isStopped = true;
    for (const timer of [this.#flush, this.#requestCheck, this.#reserveCheck]) timer?.cancel();
  }

  /** Checks the reserve in this event-loop turn, because a flow has found no port. */
  reserveNow(): void {
    if (this.#isStopped) return;
    this.#reserveCheck?.cancel();
    this.#reserveCheck = this.#options.env.clock.nextTurn(() => this.#updateReserve());
  }

  /** Checks the reserve at the usual interval again. */
  restEnded(): void {
    this.#scheduleReserve();
  }

  /** Records the time of the replica's latest message. */
  heard(stream: Stream): void {
    this.#heardAtMs.set(stream, this.#options.env.clock.nowMs());
  }

  welcomed(stream: Stream, initialWindow: number): void {
    this.#windows.set(stream, new RequestWindows(initialWindow));
  }

  /** Sets the reserve sizes. Two replicas may differ, so only the active one is used. */
  reservesReceived(reserves: readonly ananta.v1.PortReserve[], stream: Stream): void {
    if ((this.#options.streams.active ?? stream) === stream) this.#reserve.setReserveSizes(reserves);
  }

  /** Sends waiting requests, because another stream may now be the first one (A2). */
  streamsChanged(): void {
    this.#flushSoon();
  }

  /** Called when all received grants and updates are in force. */
  settled(): void {
    const { position } = this.#options.inForce;
    const waiting = this.#granted;
    this.#granted = [];
    for (const grant of waiting) {
      if (comparePositions(grant.position, position) <= 0)
        this.#reserve.succeeded(grant.dipId, grant.protocol, "allocate");
      else this.#granted.push(grant);
    }
    if (this.#granted.length < waiting.length) this.reserveNow();
    this.#resumeWithMux();
  }

  /** Ends the backoff of DIPs that were refused while no MUX was live, if the view shows that one has joined since. */
  #resumeWithMux(): void {
    const { position, view } = this.#options.inForce;
    if (!view.hasMux) return;
    for (const [key, refused] of this.#withoutMux) {
      if (comparePositions(refused.position, position) > 0) continue; // the view may show a MUX that has left
      this.#withoutMux.delete(key);
      this.#reserve.resume(refused.dipId, refused.protocol, this.#options.env.clock.nowMs());
    }
  }

  answered({ answers, windows }: ananta.v1.SnatAnswers, stream: Stream): void {
    this.#windows.get(stream)?.resize(windows);
    for (const answer of answers) this.#answered(answer, stream);
    if (this.#requests.hasWaiting) this.#flushSoon(); // (A4)
  }

  #answered(answer: ananta.v1.SnatAnswer, stream: Stream): void {
    const request = this.#requests.find(answer.sequence);
    if (request === null) return; // (A2): the same answer has arrived on the other stream
    if (stream !== this.#first) this.#preferAnsweringReplica(request);
    const { env } = this.#options;
    const nowMs = env.clock.nowMs();
    const code = answer.code;
    // The Managers store an answer from the log under the origin: the same request would get it again and again.
    const isStored = answer.index > 0;
    if (code === "") {
      this.#requests.settle(request.sequence);
      this.#succeeded(request, answer);
    } else if (code === "SESSION_EXPIRED") this.#sessionExpired();
    else if (
      !isStored &&
      (isTransient(code) || code === "INTERNAL" || (code === "STAGE_OVERLOADED" && request.attempts > 1))
    ) {
      // One replica was overloaded. Another copy of the request may succeed; the Managers store its answer under the
      // same origin.
      this.#requests.again(request.sequence, nowMs + Math.max(AGAIN_MS, answer.retryAfterMs));
    } else {
      this.#requests.settle(request.sequence);
      this.refusals++;
      this.#options.env.log.info("request refused", {
        kind: request.body.kind,
        dip: request.dipId,
        protocol: request.protocol,
        code,
        reason: answer.reason,
        retryAfterMs: answer.retryAfterMs,
        replica: stream.address,
      });
      const retryAfterMs = answer.retryAfterMs;
      this.#reserve.refused(request.dipId, request.protocol, request.body.kind, { retryAfterMs, nowMs });
      if (request.body.kind === "release") this.#options.inForce.resume(request.body.ranges);
      if (code === "NO_LIVE_MUX" && isStored) {
        const { dipId, protocol } = request;
        const position = { ...this.#options.inForce.position, index: answer.index as LogIndex };
        this.#withoutMux.set(`${dipId}/${protocol}`, { dipId, protocol, position });
        this.#resumeWithMux();
      }
    }
  }

  #succeeded({ dipId, protocol, body }: OpenRequest, answer: ananta.v1.SnatAnswer): void {
    if (body.kind === "release") {
      this.#reserve.succeeded(dipId, protocol, "release");
      this.#options.inForce.released(body.ranges, answer.index as LogIndex);
      return;
    }
    this.grants++;
    const index = answer.index as LogIndex;
    const items: HostRangeItem[] = [];
    for (const block of answer.blocks) {
      const vipId = this.#options.inForce.view.vipId(block.vip as HostRangeItem["vip"]);
      if (vipId === null) continue; // the view does not show the VIP yet; the projection will bring its ranges
      for (const range of rangesOf(block) ?? []) items.push({ kind: "range", vipId, ...range, dipId });
    }
    const known = this.#options.inForce.view.dip(dipId) !== null && items.length > 0;
    const { clusterEpoch } = this.#options.inForce.position;
    this.#granted.push({ dipId, protocol, position: { clusterEpoch, index: known ? (0 as LogIndex) : index } });
    if (known) this.#options.inForce.granted(items, index);
  }

  /** Replaces the first stream if it has been silent since the request was sent, and the second one has answered. */
  #preferAnsweringReplica(request: OpenRequest): void {
    const { streams } = this.#options;
    const first = this.#first;
    if (first === null || request.sentAtMs === null || request.copiedAtMs === null) return;
    if ((this.#heardAtMs.get(first) ?? Number.NEGATIVE_INFINITY) >= request.sentAtMs) return;
    if (first === streams.active) streams.switchOver("the active replica does not answer");
    else streams.replace(first, "it does not answer");
  }

  /** Handles the expiry of the session (A3). */
  #sessionExpired(): void {
    const unknown = this.#requests.expire();
    this.#options.env.log.warn("the session of our requests has expired: their outcome is what the projection shows", {
      requests: unknown.length,
    });
    for (const { dipId, protocol, body } of unknown) {
      this.#reserve.abandoned(dipId, protocol);
      if (body.kind === "release") this.#options.inForce.resume(body.ranges);
    }
    // Late answers to the old session must not arrive, because the new session uses the same sequence numbers.
    this.#options.streams.replaceAll("a new session of requests");
  }

  #scheduleReserve(): void {
    if (this.#isStopped) return;
    const { env, timings, isResting } = this.#options;
    this.#reserveCheck?.cancel();
    const periodMs = isResting() ? IDLE_TICKER_MS : timings.reserveMs;
    this.#reserveCheck = env.clock.setTimer(untilNext(env.clock, periodMs), () => this.#updateReserve());
  }

  #updateReserve(): void {
    this.#scheduleReserve();
    if (this.#options.inForce.position.index === 0) return; // the host's ranges are not known yet
    const { env, dataplane, timings } = this.#options;
    const nowMs = env.clock.nowMs();
    const isReleaseDue = nowMs - this.#lastReleaseMs >= RELEASE_MS;
    if (isReleaseDue) this.#lastReleaseMs = nowMs;
    const actions = this.#reserve.step(
      dataplane.snatDemand(nowMs),
      isReleaseDue ? dataplane.releasableRanges(nowMs, timings.idleReleaseMs) : [],
      nowMs,
      isReleaseDue ? dataplane.returnableRanges() : [],
    );
    for (const action of actions) this.#execute(action);
    if (actions.length > 0) this.#flushSoon();
  }

  #execute(action: ReserveAction<RangeRef>): void {
    const { dipId, protocol } = action;
    const tenant = this.#options.inForce.view.dip(dipId)?.tenant ?? "";
    if (action.kind === "allocate") {
      const { kind, ports, groupId } = action;
      this.#requests.add({ tenant, dipId, protocol, body: { kind, ports, ...given({ groupId }) } });
      return;
    }
    const held = action.ranges
      .map((range) => this.#options.held.get(range))
      .filter((range): range is HeldRange => range !== null);
    void this.#options.inForce.prepareRelease(held).then((ranges) => {
      if (this.#isStopped) return;
      if (ranges.length === 0) this.#reserve.abandoned(dipId, protocol);
      else {
        this.#requests.add({ tenant, dipId, protocol, body: { kind: "release", ranges } });
        this.#flushSoon();
      }
    });
  }

  /** Schedules the next check of the open requests. Without any, no timer wakes the process. */
  #checkRequestsLater(): void {
    if (this.#isStopped || this.#requests.size === 0) return;
    this.#requestCheck ??= this.#options.env.clock.setTimer(REQUESTS_MS, () => {
      this.#requestCheck = null;
      this.#sendRequests();
    });
  }

  /** Sends the requests of one event-loop turn in one message. */
  #flushSoon(): void {
    if (this.#isStopped) return;
    this.#flush ??= this.#options.env.clock.nextTurn(() => {
      this.#flush = null;
      this.#sendRequests();
    });
  }

  #sendRequests(): void {
    this.#checkRequestsLater();
    const { active, standby, preferred } = this.#options.streams;
    if (active === null) return; // the requests are sent once there is an active stream
    const first = preferred ?? active; // (A2)
    const second = first === active ? standby : active;
    if (first !== this.#first) {
      this.#first = first;
      this.#requests.firstChanged();
    }
    const nowMs = this.#options.env.clock.nowMs();
    const windows = this.#windows.get(first);
    const { onFirst, onSecond } = this.#requests.due(nowMs, second, (tenant) => windows?.sizeOf(tenant) ?? Infinity);
    const wantedWindows = windows?.wanted(this.#requests.backlogs()) ?? [];
    if (onFirst.length + wantedWindows.length > 0)
      first.send({ requests: { requests: onFirst.map(wireRequest), wantedWindows } });
    if (onSecond.length > 0) second?.send({ requests: { requests: onSecond.map(wireRequest) } });
    if (
      standby === null ||
      this.#requests.longestOpenMs(nowMs) < EXCHANGE_MS ||
      nowMs - this.#lastExchangeMs < EXCHANGE_MS
    )
      return;
    this.#lastExchangeMs = nowMs;
    this.#options.streams.replace(standby, "neither replica answers");
  }
}

function wireRequest({ session, sequence, dipId, protocol, body }: OpenRequest): ananta.v1.SnatRequest.$Properties {
  const origin = { session, sequence };
  return body.kind === "allocate"
    ? { origin, dipId, allocate: { protocol, ports: body.ports, groupId: body.groupId ?? null } }
    : { origin, dipId, release: { blocks: heldBlocks(body.ranges).map(encodeBlock) } };
}
