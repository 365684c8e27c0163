/**
 * Adapts the election timeout to a busy machine. The configured timeout is right while every process gets the processor
 * when it needs it. On an overloaded machine a live leader is sometimes silent for longer. An election then does not
 * reduce the load: the next leader is as slow, clients repeat all open requests, and replicas keep electing new leaders
 * as long as the load lasts.
 *
 * Followers therefore remember the silences of a live leader and tolerate twice the longest one, up to three times the
 * configured minimum. A leader tolerates the same from its quorum, without that bound. The adaptation decays within
 * seconds: on an idle machine silences are shorter than half a timeout, and the configured timeout applies. A dead
 * leader process is detected without any timeout (`unreachable`). Cf. Hayashibara et al., "The phi accrual failure
 * detector" (2004).
 *
 * A replica whose own process has waited for the processor for more than 1 s of the last 10 is *starved*. It would lead
 * no better, and the leader probably waits longer, because it has more work. It tolerates three times the excess, up to
 * 8 s. A single pause, such as a VM migration, is not load: one wait counts for at most the sum of the earlier waits
 * plus one timeout.
 *
 * An election needs two disk writes and a round trip, which may take longer than any of these timeouts. A replica that
 * knows of an election therefore allows it some time before it begins the next one: three of its own writes, and a
 * back-off that doubles with each term that had no working leader.
 *
 * (P1) The timeout is never shorter than configured, because leases and the refusal of votes for a fresh leader depend
 * on that.
 */
import type { CoreConfig } from "./types.js";

/** Measured delays of one replica, in active ticks: those that were not missed in a stall of the process. */
export interface Slowness {
  /** Longest recent silence of the live leader. On the leader itself: longest silence of its quorum. */
  longestSilenceTicks: number;
  backoffTicks: number;
  /** Sum of this process's recent waits for the processor. It decays. */
  waitedTicks: number;
  /** Ticks since the last message of a leader or quorum, or the term's start. Includes waits for the processor. */
  unheardTicks: number;
  /** Durations of the last two writes. */
  writeTicks: readonly [number, number];
}

interface Replica {
  readonly slowness: Slowness;
  readonly role: { readonly kind: string };
  readonly config: Pick<CoreConfig, "electionTimeoutMinTicks" | "electionTimeoutMaxTicks">;
}

/** The election timeout tolerates this multiple of the longest recent silence, up to `EXTENDED_TIMEOUT_MAX`. */
const MARGIN = 2;
/**
 * Upper bound as a multiple of the shortest configured timeout: 450 ms. A leader that hangs is detected after at most
 * this time and half a timeout.
 */
const EXTENDED_TIMEOUT_MAX = 3;
/** The longest silence decays to a third after this many of the longest configured timeouts: 10 s. */
const FORGET_TIMEOUTS = 40;

/** Total processor wait that is normal in a start or a burst, in longest configured timeouts: 1 s. */
const USUAL_WAITS_TIMEOUTS = 4;
/** A starved replica tolerates a silence of 3 times its excess wait, up to 32 longest configured timeouts: 8 s. */
const STARVED_MARGIN = 3;
const STARVED_TIMEOUTS = 32;

/** Upper bound of all other extensions, as a multiple of the longest configured timeout: 5 s. */
const SLOWEST_TIMEOUTS = 20;
/** Number of disk writes that an election needs time for: the candidate's, a voter's, and one in progress. */
const WRITES_PER_ELECTION = 3;

const slowestTicks = (s: Replica): number => SLOWEST_TIMEOUTS * s.config.electionTimeoutMaxTicks;

/** Limit of the extended timeout. Lower for a follower: a longer silence has another cause, such as a partition. */
const timeoutMaxTicks = (s: Replica): number =>
  s.role.kind === "leader" ? slowestTicks(s) : EXTENDED_TIMEOUT_MAX * s.config.electionTimeoutMinTicks;

/** Records a message of the leader (on a leader: of a quorum), `silenceTicks` after any announced pause ended. */
export function silenceEnded(s: Replica, silenceTicks: number, pauseTicks = 0): void {
  const { slowness } = s;
  const kept = Math.max(0, 1 - (silenceTicks + pauseTicks) / (FORGET_TIMEOUTS * s.config.electionTimeoutMaxTicks));
  const longest = Math.max(silenceTicks, slowness.longestSilenceTicks * kept);
  slowness.longestSilenceTicks = Math.min(timeoutMaxTicks(s) / MARGIN, longest);
  slowness.backoffTicks *= kept;
  slowness.unheardTicks = 0;
}

/** Records that time has passed, of which this process has waited `lateTicks` for the processor. */
export function timePassed(s: Replica, elapsedTicks: number, lateTicks: number): void {
  const kept = Math.max(0, 1 - elapsedTicks / (FORGET_TIMEOUTS * s.config.electionTimeoutMaxTicks));
  const before = s.slowness.waitedTicks * kept;
  s.slowness.unheardTicks += elapsedTicks;
  s.slowness.waitedTicks = before + Math.min(lateTicks, before + s.config.electionTimeoutMinTicks);
}

/** Delay in ticks to expect of other replicas, estimated from this process's own waits for the processor. */
export function starvedTicks({ slowness, config }: Replica): number {
  const excessTicks = Math.max(0, slowness.waitedTicks - USUAL_WAITS_TIMEOUTS * config.electionTimeoutMaxTicks);
  return Math.min(Math.floor(STARVED_MARGIN * excessTicks), STARVED_TIMEOUTS * config.electionTimeoutMaxTicks);
}

/** (P1) Number of ticks by which the election timeout is extended. */
export function timeoutExtensionTicks(s: Replica): number {
  const { longestSilenceTicks, backoffTicks } = s.slowness;
  const tolerated = Math.min(Math.ceil(MARGIN * longestSilenceTicks), timeoutMaxTicks(s));
  const forFirstRound = s.role.kind === "leader" ? Math.floor(backoffTicks) : 0;
  // Active ticks pass slowly in a starved process, so this extension expires by real time.
  const starved = s.slowness.unheardTicks < starvedTicks(s) ? starvedTicks(s) : 0;
  return Math.max(forFirstRound, Math.max(tolerated, starved) - s.config.electionTimeoutMinTicks);
}

export function writeEnded({ slowness }: Replica, ticks: number): void {
  slowness.writeTicks = [slowness.writeTicks[1], ticks];
}

/** Ticks for the disk writes of an election. Uses the faster of the last two writes, to ignore a single stall. */
export const writesTicks = (s: Replica): number =>
  Math.min(slowestTicks(s), WRITES_PER_ELECTION * Math.min(...s.slowness.writeTicks));

/** Records that a term has ended without a leader that a quorum had answered. */
export function termFailed(s: Replica): void {
  s.slowness.backoffTicks = Math.min(slowestTicks(s), 2 * s.slowness.backoffTicks + s.config.electionTimeoutMinTicks);
}

/** Time that an election may take before this replica begins another one, if that is more than its timeout. */
export const electionTicks = (s: Replica): number => writesTicks(s) + Math.floor(s.slowness.backoffTicks);
