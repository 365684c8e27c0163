/**
 * [pure] State of one host, as one MUX knows it from its probes. Probes are sent in rounds: one every 200 ms, or two
 * every 100 ms while some are lost.
 *
 *     good --no answer to 5 probes for 500 ms, or 14 of 32 lost--> bad
 *     bad --4 answers, and none lost since the first of them--> good
 *
 * (H1) A probe counts as lost if a later one was answered. The newest probes may still be in flight: a busy host
 *      answers late, and is good. A late answer still counts for its probe.
 * (H2) A host that has never answered is silent after 10 probes. The Managers decide whether this counts, because its
 *      agent may be of a build without probes.
 * (H3) A host whose agent has sent a farewell is good for `FAREWELL_MS`, or until its next agent has answered.
 *      That agent is only late meanwhile.
 */
import { bitCount } from "../../lib/core/bytes.js";
import { type AgentState, isAbsent } from "../../lib/dataplane/host-probe.js";
import { AgentLateness } from "./agent-lateness.js";
import { HostTunnel } from "./host-tunnel.js";

/**
 * Interval of rounds in ms while all probes are answered, and while some are lost. `SUSPECT_ROUND_MS` is also the
 * shortest time that a host has to answer.
 */
export const ROUND_MS = 200;
export const SUSPECT_ROUND_MS = 100;
/** Interval of probes in ms to a host that has never answered, after the first 10 of them. */
const UNKNOWN_ROUND_MS = 1_000;
/** Mask of the first 10 probes (H2). Their 2 s give a host time to learn the address of a new MUX. */
const FIRST_BITS = 0b11_1111_1111;
/** Interval of probes in ms to a host that other MUXes report on, while all or none of them are answered. */
const SPARE_ROUND_MS = 1_000;
/** Time in ms within which a new agent must answer after its predecessor has shut down cleanly. */
export const FAREWELL_MS = 10_000;

/** Bit mask of the last 32 probes, all answered. */
const ALL = 0xffff_ffff;
const SILENT_BITS = 0b1_1111;
/** Minimum time in ms without an answer before a host is silent. A slow host may lag five probes behind. */
const SILENT_MS = 500;
const RETURNED_BITS = 0b1111;
/**
 * Maximum number of lost probes among the last 32. An uplink that loses every second packet exceeds it within 2 s. If a
 * tenth of all packets is lost in each direction, one window in 800 exceeds it.
 */
const LOST_MAX = 13;
/** Number of agent processes that are remembered: the Managers may not know the newest one yet. */
const MARKS_MAX = 4;

/** "lossy": some probes are answered, and too many are lost. */
export type HostVerdict = "good" | "silent" | "lossy";

export class ProbedHost {
  readonly hostId: number;
  /** Addresses that lead to the host, four words each. */
  locators: readonly Int32Array[] = [];
  readonly tunnel = new HostTunnel();
  /** True if this MUX is one of the two that report on the host to the Managers. */
  isOurs = false;
  /** Time of the next round in ms. */
  nextAtMs = 0;
  /** Time of the last answer in ms; -Infinity: none. */
  heardAtMs = -Infinity;
  /** Time in ms of the first round after the last answer; Infinity: there was none. */
  unansweredSinceMs = Infinity;
  /** Marks of the agent processes that have answered, as hex digits; newest first. */
  marks: readonly string[] = [];
  /** Sequence number of the newest probe. */
  sequence = 0;
  /** State of the host's agent at the last round. Meaningful only while the verdict is "good". */
  agent: AgentState = "working";
  readonly #lateness = new AgentLateness();
  #verdict: HostVerdict = "good";
  /** Results of the last 32 probes, and of the 32 before. Bit 0 is the newest one; 1 means answered. */
  #answers = ALL;
  #older = ALL;
  #farewellUntilMs = -Infinity;

  constructor(hostId: number) {
    this.hostId = hostId;
  }

  get verdict(): HostVerdict {
    return this.#verdict;
  }

  /** True if the host has ever answered (H2). */
  get isKnown(): boolean {
    return this.marks.length > 0;
  }

  /** True if the newest probe has not been answered. */
  get isSuspect(): boolean {
    return (this.#answers & 1) === 0;
  }

  /** True if all recent probes have been answered. */
  get isSound(): boolean {
    return this.#answers === ALL && this.#verdict === "good" && this.agent !== "late";
  }

  /** Updates the verdict from the earlier probes, and schedules the next round. Returns how many probes to send now. */
  startRound(nowMs: number): number {
    if (nowMs >= this.#farewellUntilMs) this.#judge(nowMs); // (H3)
    const agent = this.#lateness.state(nowMs);
    this.agent = isAbsent(agent) && this.awaitsSuccessor(nowMs) ? "late" : agent; // (H3)
    // A host that has lost all probes is off, perhaps for days, so it gets no faster probes either.
    const isSettled = this.#answers === ALL || this.#answers === 0;
    this.unansweredSinceMs = Math.min(this.unansweredSinceMs, nowMs);
    const isInDoubt = this.isKnown && !isSettled;
    this.nextAtMs = nowMs + (isInDoubt ? SUSPECT_ROUND_MS : this.#roundMs);
    return isInDoubt ? 2 : 1;
  }

  get #roundMs(): number {
    if (this.isKnown) return this.isOurs || this.agent === "late" ? ROUND_MS : SPARE_ROUND_MS;
    return this.#verdict === "good" ? ROUND_MS : UNKNOWN_ROUND_MS; // the first answer decides the tunnel format
  }

  /** Sequence number of the next probe. */
  get nextSequence(): number {
    return (this.sequence + 1) >>> 0;
  }

  /** Locator to send the next probe to, or null if none is known. */
  get nextLocator(): Int32Array | null {
    return this.locators[this.nextSequence % this.locators.length] ?? null;
  }

  /** Records that the next probe has been sent, and is not answered yet. */
  probed(): void {
    this.sequence = this.nextSequence;
    this.#older = ((this.#older << 1) | (this.#answers >>> 31)) >>> 0;
    this.#answers = (this.#answers << 1) >>> 0;
  }

  /** `lateMs`: see `latenessOf`. */
  answered(sequence: number, mark: string, nowMs: number, lateMs: number | null = null): void {
    this.#lateness.answered(lateMs, nowMs);
    this.heardAtMs = nowMs;
    this.unansweredSinceMs = Infinity;
    if (this.#verdict !== "good") this.nextAtMs = Math.min(this.nextAtMs, nowMs + SUSPECT_ROUND_MS);
    if (this.marks[0] !== mark) {
      this.marks = [mark, ...this.marks.filter((other) => other !== mark)].slice(0, MARKS_MAX);
      this.#forgetLosses();
      this.#farewellUntilMs = -Infinity;
      this.#verdict = "good";
    }
    const age = (this.sequence - sequence) >>> 0;
    if (age < 32) this.#answers = (this.#answers | (1 << age)) >>> 0; // (H1)
    else if (age < 64) this.#older = (this.#older | (1 << (age - 32))) >>> 0;
  }

  /** True for `FAREWELL_MS` after an agent's clean shutdown, or until a new agent answers. */
  awaitsSuccessor(nowMs: number): boolean {
    return nowMs < this.#farewellUntilMs;
  }

  farewell(mark: string, nowMs: number): void {
    if (this.marks[0] === mark) this.#farewellUntilMs = nowMs + FAREWELL_MS;
  }

  #judge(nowMs: number): void {
    const answers = this.#answers;
    if (!this.isKnown) {
      if ((answers & FIRST_BITS) === 0) this.#verdict = "silent"; // (H2)
      return;
    }
    if ((answers & SILENT_BITS) === 0 && nowMs - this.heardAtMs >= SILENT_MS) {
      this.#verdict = "silent";
      return;
    }
    const settled = this.#settled();
    if (this.#verdict === "good") {
      if (32 - bitCount(settled) > LOST_MAX) this.#verdict = "lossy";
      return;
    }
    const isWithoutLoss = (settled & (settled + 1)) === 0; // true for 0...01...1
    if (!isWithoutLoss) this.#verdict = "lossy";
    else if ((settled & RETURNED_BITS) === RETURNED_BITS) {
      this.#verdict = "good";
      this.#forgetLosses();
    }
  }

  /** Returns the results of the 32 probes that end with the newest answered one, skipping those in flight (H1). */
  #settled(): number {
    const underWay = zerosBelow(this.#answers);
    return underWay === 0 ? this.#answers : ((this.#answers >>> underWay) | (this.#older << (32 - underWay))) >>> 0;
  }

  #forgetLosses(): void {
    this.#answers = ALL;
    this.#older = ALL;
  }
}

/** Number of zeros below the lowest one, 0 to 31. */
const zerosBelow = (bits: number): number => (bits === 0 ? 0 : 31 - Math.clz32(bits & -bits));
