/**
 * [pure] Decides when a host requests SNAT ports and when it releases some, so that new connections find a free port
 * and hosts do not hoard ports. For each DIP, protocol and group of VIPs (lib/core/destinations.ts):
 *
 *     need     = max(16, half of the reserve size, ports for 4 s at the current rate,
 *                    half of the ports in use but at most 128)
 *     request  when the busiest destination has fewer than `need` free ports, for as many as make it 2 x `need`
 *     release  ranges idle for 2 minutes, longest idle first, while 2 x `need` ports stay free
 *
 * (R1) There is one open request per DIP and protocol. A release counts as one.
 * (R2) A refusal is followed by a pause. For a request of ports it is as long as the Managers say, plus up to a quarter
 *      at random, so that hosts that were refused together do not return together. Without a hint the pause doubles
 *      each time, half of it random. It ends early when its reason is over. Releases have a separate pause, and so
 *      have the requests of each group. A refused release has cost two durable writes, so its pauses always double.
 * (R3) Every DIP with an outbound VIP has a reserve before its first connection. The Managers set the *reserve size*
 *      (manager/state/snat/reserves.ts), and grant the first ports with the VIP. Names call that size `standing`.
 * (R4) Ranges that the Managers recall are released once their flows are over, whatever the reserve, and before ports
 *      are requested.
 */
import type { DipId } from "../../lib/core/brands.js";
import type { Random } from "../../lib/core/random.js";
import { BACKOFF, backoffMs } from "../../lib/core/retry.js";
import type { PortProtocol } from "../../lib/dataplane/mux-items.js";
import type { PortDemand } from "../dataplane/snat/port-summaries.js";

/** State of the ports of one DIP and protocol in the data plane. */
export interface ReserveDemand extends Readonly<PortDemand> {
  /** Number of flows that wait for a port. */
  readonly waiting: number;
  /** Group of outbound VIPs (lib/core/destinations.ts). Absent: 0. */
  readonly groupId?: number;
  /** Ids of the VIPs in the DIP's other groups, whose ranges this demand must not release. */
  readonly otherVips?: readonly number[];
}

export interface IdleRange {
  readonly vip: string;
  readonly vipId?: number;
  readonly protocol: PortProtocol;
  readonly range: number;
  readonly dipId: DipId;
}

export type ReserveAction<Range extends IdleRange> =
  | {
      readonly kind: "allocate";
      readonly dipId: DipId;
      readonly protocol: PortProtocol;
      readonly ports: number;
      readonly groupId?: number;
    }
  | {
      readonly kind: "release";
      readonly dipId: DipId;
      readonly protocol: PortProtocol;
      readonly ranges: readonly Range[];
    };

export interface ReservePolicy {
  readonly aheadMs: number;
  /** Minimum number of free ports, also for the first connections of an idle DIP. */
  readonly basePorts: number;
  readonly portsPerRange: number;
  /**
   * Maximum number of free ports for bursts. A busy DIP keeps half as many ports free as it uses, because an answer of
   * the Managers may take too long for a burst. An idle DIP keeps `basePorts` only.
   */
  readonly burstPortsMax: number;
  /** Maximum number of ports in one request, so that a burst of one DIP does not empty a VIP. */
  readonly requestPortsMax: number;
}

export const RESERVE_POLICY: Omit<ReservePolicy, "aheadMs"> = {
  basePorts: 16,
  portsPerRange: 8,
  burstPortsMax: 128,
  requestPortsMax: 4_096,
};

/** Maximum random extension of a pause that the Managers have specified, as a fraction. */
const JITTER = 0.25;
/** Maximum number of ranges in one release request. At one request per second, half a VIP's ports take 4 s. */
const RELEASE_MAX = 1_024;
/** Number of unused `Account`s (state per DIP and protocol) above which they are deleted. Each new pod adds some. */
const SPARE_ACCOUNTS = 1_024;
/** Limit of the factor by which `resume` widens its random delay after repeated refusals. */
const RESUME_SLOWEST = 25;

type RequestKind = ReserveAction<IdleRange>["kind"];

interface Pause {
  untilMs: number;
  refusals: number;
}

interface Account {
  open: boolean;
  /** True until the DIP's reserve size is known. It blocks releases: ranges may look idle after a clock jump. */
  awaitsStanding: boolean;
  /** Number of pauses that have ended early since the last grant. */
  resumes: number;
  /** Group of the last request. */
  groupId: number;
  /** Backoff of port requests, by group id. */
  readonly requestPauses: Map<number, Pause>;
  readonly releasePause: Pause;
}

interface StandingReserve {
  readonly dipId: number;
  readonly protocol: number;
  readonly ports: number;
  readonly groupId?: number;
}

export class PortReserve {
  readonly #policy: ReservePolicy;
  readonly #random: Random;
  readonly #accounts = new Map<string, Account>();
  /** Reserve sizes in ports, by DIP, protocol and group; null: none were received. */
  #standing: ReadonlyMap<string, ReadonlyMap<number, number>> | null = null;

  constructor(policy: ReservePolicy, random: Random) {
    this.#policy = policy;
    this.#random = random;
  }

  /** Replaces all reserve sizes. */
  setReserveSizes(reserves: readonly StandingReserve[]): void {
    const standing = new Map<string, Map<number, number>>();
    for (const { dipId, protocol, ports, groupId = 0 } of reserves) {
      standing.getOrInsertComputed(name(dipId, protocol), () => new Map()).set(groupId, ports);
    }
    this.#standing = standing;
    for (const account of this.#accounts.values()) account.awaitsStanding = false;
  }

  /** Number of ports that should be free for the DIP. */
  need(demand: ReserveDemand): number {
    const { basePorts, aheadMs, burstPortsMax } = this.#policy;
    const ahead = Math.ceil((demand.newFlowsPerSecond * aheadMs) / 1_000);
    const burst = Math.min(burstPortsMax, Math.ceil((demand.portsOwned - demand.portsFree) / 2));
    const standing = this.#standing?.get(name(demand.dipId, demand.protocol))?.get(demand.groupId ?? 0) ?? 0;
    return Math.max(basePorts, standing / 2, ahead, burst);
  }

  /**
   * Returns the requests and releases that are due. `demands`: one per outbound DIP, protocol and group. `idle`: ranges
   * that may be released, longest idle first. `recalled`: ranges without a flow that the Managers want back, of any DIP
   * of the host.
   */
  step<Range extends IdleRange>(
    demands: readonly ReserveDemand[],
    idle: readonly Range[],
    nowMs: number,
    recalled: readonly Range[] = [],
  ): readonly ReserveAction<Range>[] {
    const actions: ReserveAction<Range>[] = [...this.#returnRecalled(recalled, nowMs)];
    for (const demand of demands) {
      const account = this.#account(demand.dipId, demand.protocol);
      if (account.open) continue; // (R1)
      const action: ReserveAction<Range> | null =
        this.#request<Range>(demand, account, nowMs) ?? this.#release(demand, idle, account, nowMs);
      if (action === null) continue;
      account.open = true;
      account.groupId = demand.groupId ?? 0;
      actions.push(action);
    }
    if (this.#accounts.size > demands.length + SPARE_ACCOUNTS) this.#forgetAllBut([...demands, ...recalled]);
    return actions;
  }

  /** Deletes the accounts of DIPs that are not in `present`, except those with an open request. */
  #forgetAllBut(present: readonly Pick<ReserveDemand, "dipId" | "protocol">[]): void {
    const names = new Set(present.map(({ dipId, protocol }) => name(dipId, protocol)));
    for (const [key, { open }] of this.#accounts) if (!open && !names.has(key)) this.#accounts.delete(key);
  }

  /** Records that a request or release has succeeded, and resets its backoff. */
  succeeded(dipId: DipId, protocol: PortProtocol, kind: RequestKind): void {
    const account = this.#account(dipId, protocol);
    account.open = false;
    account.resumes = 0;
    const pause = pauseOf(account, kind);
    pause.untilMs = 0;
    pause.refusals = 0;
  }

  /** Begins the pause after a refusal (R2). `retryAfterMs` 0: no hint. */
  refused(
    dipId: DipId,
    protocol: PortProtocol,
    kind: RequestKind,
    { retryAfterMs, nowMs }: { readonly retryAfterMs: number; readonly nowMs: number },
  ): void {
    const account = this.#account(dipId, protocol);
    account.open = false;
    const pause = pauseOf(account, kind);
    pause.refusals++;
    const ownMs = backoffMs(BACKOFF.portRequest, pause.refusals, () => this.#random.nextFloat());
    const hintMs = retryAfterMs * (1 + JITTER * this.#random.nextFloat());
    pause.untilMs = nowMs + (retryAfterMs > 0 && kind === "allocate" ? hintMs : Math.max(retryAfterMs, ownMs));
  }

  /**
   * Ends the pause after a refusal whose cause seems to be gone. Hosts that were refused together retry at random
   * within 200 ms. This time grows with each retry that is refused again.
   */
  resume(dipId: DipId, protocol: PortProtocol, nowMs: number): void {
    const account = this.#account(dipId, protocol);
    const withinMs = BACKOFF.portRequest.minMs * Math.min(++account.resumes, RESUME_SLOWEST);
    const untilMs = nowMs + withinMs * this.#random.nextFloat();
    for (const pause of account.requestPauses.values()) {
      pause.refusals = 0;
      pause.untilMs = Math.min(pause.untilMs, untilMs);
    }
  }

  /** Closes a request whose outcome is unknown. The next `step` decides by the ranges that the projection shows. */
  abandoned(dipId: DipId, protocol: PortProtocol): void {
    this.#account(dipId, protocol).open = false;
  }

  /** Releases recalled ranges (R4). */
  *#returnRecalled<Range extends IdleRange>(recalled: readonly Range[], nowMs: number): Iterable<ReserveAction<Range>> {
    for (const { dipId, protocol } of recalled) {
      const account = this.#account(dipId, protocol);
      if (account.open || nowMs < account.releasePause.untilMs) continue; // (R1)
      account.open = true;
      const ranges = recalled.filter((range) => range.dipId === dipId && range.protocol === protocol);
      yield { kind: "release", dipId, protocol, ranges: ranges.slice(0, RELEASE_MAX) };
    }
  }

  #request<Range extends IdleRange>(
    demand: ReserveDemand,
    account: Account,
    nowMs: number,
  ): ReserveAction<Range> | null {
    const { portsPerRange, requestPortsMax } = this.#policy;
    const { dipId, protocol, portsFree, waiting, groupId = 0 } = demand;
    const pausedUntilMs = account.requestPauses.get(groupId)?.untilMs ?? 0;
    const need = this.need(demand) + waiting;
    if (portsFree >= need || nowMs < pausedUntilMs) return null; // enough are free, or a refusal's pause runs (R2)
    const ports = Math.min(requestPortsMax, Math.ceil((2 * need - portsFree) / portsPerRange) * portsPerRange);
    return { kind: "allocate", dipId, protocol, ports, ...(groupId === 0 ? {} : { groupId }) };
  }

  #release<Range extends IdleRange>(
    demand: ReserveDemand,
    idle: readonly Range[],
    account: Account,
    nowMs: number,
  ): ReserveAction<Range> | null {
    if (account.awaitsStanding || nowMs < account.releasePause.untilMs) return null;
    const { portsPerRange } = this.#policy;
    const { dipId, protocol, portsFree, otherVips = [] } = demand;
    const spare = Math.floor((portsFree - 2 * this.need(demand)) / portsPerRange);
    if (spare < 1) return null;
    const ranges = idle
      .filter((range) => range.dipId === dipId && range.protocol === protocol && !otherVips.includes(range.vipId ?? 0))
      .slice(0, Math.min(spare, RELEASE_MAX));
    return ranges.length === 0 ? null : { kind: "release", dipId, protocol, ranges };
  }

  #account(dipId: DipId, protocol: PortProtocol): Account {
    const key = name(dipId, protocol);
    return this.#accounts.getOrInsertComputed(key, () => ({
      open: false,
      awaitsStanding: this.#standing !== null && !this.#standing.has(key),
      resumes: 0,
      groupId: 0,
      requestPauses: new Map(),
      releasePause: { untilMs: 0, refusals: 0 },
    }));
  }
}

/** Pause that follows a refusal of the account's last request. */
function pauseOf({ groupId, requestPauses, releasePause }: Account, kind: RequestKind): Pause {
  if (kind === "release") return releasePause;
  return requestPauses.getOrInsertComputed(groupId, () => ({ untilMs: 0, refusals: 0 }));
}

const name = (dipId: number, protocol: number): string => `${dipId}/${protocol}`;
