/**
 * [pure] The membership of a MUX in its pool, as a state machine from process start to the end.
 *
 *     catching-up --caught up--> joining --is a member--> joined --lease held, or alone--> announcing
 *          ^                                                 |                                 |
 *          |                                                 +---- lease lost, and relieved ---+--> withdrawn
 *          |                                                                                           | withdrawMs
 *          +----- no longer a member: lost, or has left -----------------------------------------  leaving
 *
 *     announcing <--drained by an operator, undrained--> drained
 *     announcing <--lags behind its peers, caught up--> stale
 *     any state --a later member has this name and another boot id--> replaced: never announces again
 *     any state --stop--> withdrawn, leaving --no longer a member--> stopped
 *
 * (M1) Only a drain or a stop takes away the last routes of a VIP. For any other reason a MUX withdraws only when a
 * peer has relieved it (peers/cover.ts). It *stands in* (announces in any state) if no other member is announcing.
 * (M2) Each membership has its own incarnation. After a withdrawal for a lost lease the MUX leaves and joins again, so
 * that a pending proposal to declare it lost cannot affect it while it announces.
 * (M3) A request is repeated with the same origin until it has an effect or is refused for good, and never after that.
 * (M4) A drained MUX announces nothing and stays a member: it renews its lease and forwards the packets that still
 * arrive.
 * (M5) The same holds for a stale MUX. It also announces again when its lease is over and not lost, because it may be
 * the only MUX left (L2).
 * (M6) A process that cannot join announces in place of the MUX's previous process, if that is still a member.
 * (M7) A restore from a backup may bring back the membership of an earlier process. That does not replace this process,
 * which joins again. A restore may also give the current membership another incarnation.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import type { MuxPeerItem } from "../../lib/dataplane/mux-items.js";
import type { Standing } from "../peers/peer-channel.js";
import type { LeaseState } from "./lease.js";

export interface Origin {
  readonly session: string;
  readonly sequence: number;
}

export type MembershipState =
  | { readonly kind: "catching-up" }
  | { readonly kind: "joining"; readonly origin: Origin; readonly askAtMs: number }
  | { readonly kind: "joined"; readonly incarnation: number; readonly joinedIndex: LogIndex }
  | { readonly kind: "announcing"; readonly incarnation: number }
  | { readonly kind: "drained" | "stale"; readonly incarnation: number }
  | { readonly kind: "withdrawn"; readonly untilMs: number }
  | { readonly kind: "leaving"; readonly incarnation: number; readonly origin: Origin; readonly askAtMs: number }
  | { readonly kind: "replaced"; readonly by: string }
  | { readonly kind: "stopped" };

export type MembershipAction =
  | { readonly kind: "join"; readonly origin: Origin }
  | { readonly kind: "leave"; readonly origin: Origin; readonly incarnation: number };

export const leaveMessage = ({ origin, incarnation }: MembershipAction & { readonly kind: "leave" }) => ({
  origin,
  incarnation: incarnation % 2 ** 32,
  longIncarnation: incarnation,
});

/** State of the rest of the MUX, from which the next step follows. */
export interface MembershipFacts extends Standing {
  /** Log index in force here; 0: none. */
  readonly inForce: LogIndex;
  /** True once the index in force reaches what the active replica had applied when it sent its welcome. */
  readonly caughtUp: boolean;
  /** Member with this MUX's name in the projection in force, or null. */
  readonly self: MuxPeerItem | null;
  /** True if `self` has the address of this MUX, and the view is the newest that this process can get (M6). */
  readonly isSuccessor: boolean;
  readonly lease: LeaseState;
  /** True while hosts are filling the stick table. Until then a sticky client could get another backend. */
  readonly awaitsHosts?: boolean;
}

export interface MembershipTimings {
  /** Time from withdrawing the routes until no router uses them. */
  readonly withdrawMs: number;
  /** Interval between repetitions of a join or leave request. */
  readonly repeatMs: number;
}

export class Membership {
  state: MembershipState = { kind: "catching-up" };
  readonly #bootId: string;
  readonly #timings: MembershipTimings;
  readonly #nextOrigin: () => Origin;
  #stopping = false;
  #isAnnouncing = false;
  /** True if this process or its predecessor has been a member, and was not drained at the end of that membership. */
  #mayStandIn = false;
  /** Log index of the latest join of this process. */
  #joinedIndex = 0;

  constructor(bootId: string, timings: MembershipTimings, nextOrigin: () => Origin) {
    this.#bootId = bootId;
    this.#timings = timings;
    this.#nextOrigin = nextOrigin;
  }

  get announces(): boolean {
    return this.#isAnnouncing;
  }

  /** True if this MUX may announce, even while withdrawn, the VIPs that no peer can announce (M1). */
  get standsBy(): boolean {
    return this.#mayStandIn && !this.#stopping && this.state.kind !== "replaced";
  }

  /**
   * Performs due transitions and returns the request to send, or null. Call after every change of the facts and at
   * least with every tick.
   */
  step(facts: MembershipFacts, nowMs: number): MembershipAction | null {
    if (facts.self?.bootId === this.#bootId) this.#joinedIndex = facts.self.joinedIndex;
    // Several transitions can be due at once. They form no cycle, so the loop ends.
    for (let before: MembershipState | null = null; before !== this.state;) {
      before = this.state;
      this.state = this.#next(before, facts, nowMs);
    }
    if (facts.self?.bootId === this.#bootId || facts.isSuccessor) this.#mayStandIn = facts.self?.drained !== true;
    this.#isAnnouncing = this.state.kind === "announcing" || this.#standsIn(facts);
    return this.#due(nowMs);
  }

  /** Withdraws the routes now, leaves after `graceMs`, and does not join again. */
  stop(nowMs: number, graceMs: number): void {
    this.#stopping = true;
    this.#isAnnouncing = false;
    const { kind } = this.state;
    if (kind === "joined" || kind === "announcing" || kind === "drained" || kind === "stale")
      this.state = { kind: "withdrawn", untilMs: nowMs + graceMs };
    else if (kind === "catching-up" || kind === "joining") this.state = { kind: "stopped" };
  }

  /** Handles the final refusal of a join or leave: the next attempt is a new request (M3). */
  refused(retryAtMs: number): void {
    const { state } = this;
    if (state.kind === "joining" || state.kind === "leaving")
      this.state = { ...state, origin: this.#nextOrigin(), askAtMs: retryAtMs };
  }

  /** Makes a pending request due at once, because the stream has changed. */
  streamChanged(nowMs: number): void {
    const { state } = this;
    if (state.kind === "joining" || state.kind === "leaving")
      this.state = { ...state, askAtMs: Math.min(state.askAtMs, nowMs) };
  }

  /** True if a MUX that is leaving or joining the pool must announce, because no peer serves the VIPs (M1). */
  #standsIn({ cover }: MembershipFacts): boolean {
    const { kind } = this.state;
    if (this.#stopping || !this.#mayStandIn || kind === "replaced" || kind === "stale") return false;
    return this.#isAnnouncing ? cover !== "relieved" : cover === "alone";
  }

  #next(state: MembershipState, facts: MembershipFacts, nowMs: number): MembershipState {
    const { self, lease, cover } = facts;
    const mustWithdraw = lease === "lost" && cover === "relieved"; // (M1)
    const isOurs = self !== null && self.bootId === this.#bootId;
    switch (state.kind) {
      case "catching-up":
        return facts.caughtUp ? { kind: "joining", origin: this.#nextOrigin(), askAtMs: nowMs } : state;
      case "joining":
        return isOurs ? { kind: "joined", incarnation: self.incarnation, joinedIndex: self.joinedIndex } : state;
      case "joined":
        if (!isOurs) return this.#gone(self);
        if (mustWithdraw) return { kind: "withdrawn", untilMs: nowMs + this.#timings.withdrawMs };
        const isEarly = lease !== "held" || facts.awaitsHosts === true;
        if ((isEarly && cover !== "alone") || facts.inForce < state.joinedIndex) return state;
        return { kind: memberState(self, facts), incarnation: state.incarnation };
      case "announcing":
      case "drained":
      case "stale": {
        if (!isOurs) return this.#gone(self);
        if (mustWithdraw) return { kind: "withdrawn", untilMs: nowMs + this.#timings.withdrawMs };
        const kind = memberState(self, facts);
        const { incarnation } = self; // (M7)
        return kind === state.kind && incarnation === state.incarnation ? state : { kind, incarnation };
      }
      case "withdrawn":
        if (!isOurs) return this.#gone(self);
        if (cover === "alone" && !this.#stopping)
          return { kind: memberState(self, facts), incarnation: self.incarnation };
        if (nowMs < state.untilMs) return state;
        return { kind: "leaving", incarnation: self.incarnation, origin: this.#nextOrigin(), askAtMs: nowMs }; // (M2)
      case "leaving":
        if (!isOurs) return this.#gone(self);
        if (self.incarnation === state.incarnation) return state;
        return { kind: "leaving", incarnation: self.incarnation, origin: this.#nextOrigin(), askAtMs: nowMs }; // (M7)
      case "replaced":
      case "stopped":
        return state;
    }
  }

  /** Returns the next state of a MUX that was a member and no longer is. */
  #gone(self: MuxPeerItem | null): MembershipState {
    if (this.#stopping) return { kind: "stopped" };
    const isVacant = self === null || self.joinedIndex < this.#joinedIndex; // (M7)
    return isVacant ? { kind: "catching-up" } : { kind: "replaced", by: self.bootId };
  }

  #due(nowMs: number): MembershipAction | null {
    const { state } = this;
    if ((state.kind !== "joining" && state.kind !== "leaving") || nowMs < state.askAtMs) return null;
    this.state = { ...state, askAtMs: nowMs + this.#timings.repeatMs };
    const { origin } = state;
    return state.kind === "joining"
      ? { kind: "join", origin }
      : { kind: "leave", origin, incarnation: state.incarnation };
  }
}

/** Returns the state of a member that need not withdraw for its lease. */
function memberState(self: MuxPeerItem, { isStale }: MembershipFacts): "announcing" | "drained" | "stale" {
  if (self.drained === true) return "drained"; // (M4)
  return isStale ? "stale" : "announcing"; // (M5)
}
