/**
 * Replaces a leader whose heartbeats are answered although it cannot serve: its entries are not committed, or followers
 * cannot pass requests to it. A lost large packet or a closed port is enough for that (decision 226).
 *
 *     stall or complaint -> the leader fails a trial -> a voter passes one -> the leader fails again -> it yields
 *
 * In a *trial* a replica sends each voter a probe as large as the entries that wait. The voter checks its disk, and
 * calls the replica's API. The trial is passed when a quorum has found no obstacle.
 *
 * (F1) Leadership moves only to a replica that has passed trials before and after one that the leader has failed. A
 *      fault that affects all replicas causes no election, not even when it ends.
 * (F2) A replica repeats a failed trial until it passes one. Meanwhile `problem` names the cause.
 * (F3) If a probe reaches a peer but entries do not, the existing connections are at fault. Both ends reconnect.
 * (F4) A voter of release 0.4.0 does not support probes. In a successor's trial it counts as a success. In the leader's
 *      it does only if entries are being committed and no other voter fails to reach the leader's API.
 * (F5) A trial gets more time if its replica is short of CPU, or if another voter's trial has just been slow.
 */
import type { NodeId } from "../../lib/core/brands.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { listed } from "../../lib/core/listed.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import { starvedTicks, writesTicks } from "./core/adaptive-timeout.js";
import { mayCampaign } from "./core/election.js";
import { isVoter, membersOf } from "./core/membership.js";
import { voteOutcome } from "./core/quorum.js";
import type { RaftCore } from "./core/raft.js";
import type { State } from "./core/state.js";
import { entryBytes } from "./core/types.js";
import type { ServiceLinks } from "./raft-node.js";
import type { FitnessMessage, Obstacle, Probe, RaftTransport } from "./transport/transport.js";

/** Time in ms without a commit, or without a working link to the leader, after which trials begin. */
const TROUBLE_MS = 2_000;
/** Range of a trial's time limit in ms. A name server may take 5 s. */
const TRIAL_MS = { min: 2_000, max: 20_000 };
/** (F5) Factors for a trial's timeout: of another voter's trial duration, and of the delay expected from CPU load. */
const PATIENCE = { rival: 4, starved: 2 };
/** Share of a trial's time which a voter has for its call of the API. */
const API_SHARE = 0.75;
/** (F3) Reconnects again when the stall has grown by this factor. Each reconnection loses the messages in flight. */
const REDIAL_FACTOR = 4;
/** Shortest interval in ms between two trials, two complaints, and two requests for trials. */
const REPEAT_MS = 1_000;
/** Time in ms for which a follower's complaint stays valid. A link that loses large packets fails intermittently. */
const COMPLAINT_MS = 5_000;
/** Number of failed trials in a row after which a replica says that it cannot lead. One may fail by chance. */
const FAILURES = 2;
/** Range of a probe's size in bytes: from more than a jumbo frame to the largest proposal. */
const PROBE_BYTES = { min: 16 * 1024, max: 2 * 1024 * 1024 };

/**
 * Purposes of a trial; a later one in the list preempts an earlier one. "recheck": test whether a problem is over.
 * "comparison": a leader with a stall or complaint tests itself after another voter has passed a trial.
 */
const PURPOSES = ["recheck", "diagnosis", "comparison"] as const;
type Purpose = (typeof PURPOSES)[number];

export interface FitnessOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly tickMs: number;
  readonly transport: Pick<RaftTransport, "featureLevels" | "probe" | "redialBulk" | "sendTransfer">;
  /** Checks of the API connections between replicas; absent: the replicated service has none. */
  readonly links: ServiceLinks | undefined;
}

/** Time in ms for which a leader has committed nothing, beyond the usual time of its writes. */
export const stalledMsOf = (s: Readonly<State>, tickMs: number): number =>
  s.role.kind === "leader" ? Math.max(0, s.role.stalledTicks - writesTicks(s)) * tickMs : 0;

export class Fitness {
  readonly #options: FitnessOptions;
  #failures = 0;
  #causes = "";
  #trial: { readonly purpose: Purpose } | null = null;
  /** True if this replica has failed a trial just after another voter passed one, and has passed none since. */
  #hasLost = false;
  /** Time at which another voter last reported a passed trial, and the timeout that it set for this leader's. */
  #rival = { atMs: -Infinity, patienceMs: 0 };
  #nextTrialMs = -Infinity;
  #nextMessageMs = -Infinity;
  #complainedAtMs = -Infinity;
  #yieldedAtMs = -Infinity;
  /** The leader's last request for a trial; null: there was none, or this replica has passed a trial since. */
  #asked: { readonly term: number; readonly atMs: number; readonly bytes: number } | null = null;
  /** (F3) Length in ms of each peer's stall when its connections were last replaced. */
  readonly #redialedAtMs = new Map<NodeId, number>();

  constructor(options: FitnessOptions) {
    this.#options = options;
  }

  /** (F2) Reason why this replica cannot lead, or null. */
  get problem(): string | null {
    return this.#failures >= FAILURES ? this.#causes : null;
  }

  /** Starts a trial, requests trials or complains to the leader, as needed. Call it whenever time has passed. */
  consider({ state: s }: RaftCore): void {
    const { clock, links } = this.#options;
    const isTroubled = this.#isTroubled(s);
    if (isTroubled || this.#failures > 0 || this.#askedBytes(s) > 0) this.#beginTrial(s);
    if (clock.nowMs() < this.#nextMessageMs) return;
    if (isTroubled && this.#failures > 0) this.#send(s, s.membership.voters, "trial");
    else if (s.role.kind === "follower" && s.leader !== null && (links?.leaderTroubleMs() ?? 0) >= TROUBLE_MS)
      this.#send(s, [s.leader], "complaint");
  }

  received({ from, term, step, probeBytes, patienceMs }: FitnessMessage, core: RaftCore): void {
    const s = core.state;
    const nowMs = this.#options.clock.nowMs();
    if (term !== s.term) return;
    if (step === "complaint") this.#complainedAtMs = nowMs;
    if (step === "passed") {
      this.#rival = { atMs: nowMs, patienceMs: Math.min(patienceMs, TRIAL_MS.max) };
      this.#yieldTo(from, core);
    }
    if (step === "trial" && from === s.leader)
      this.#asked = { term, atMs: nowMs, bytes: Math.min(PROBE_BYTES.max, probeBytes) };
  }

  /** Answers the probe of another replica's trial. */
  async probed(from: NodeId, { bytes, isStalled, deadlineMs }: Probe, { state }: RaftCore): Promise<Obstacle | null> {
    const { links, transport } = this.#options;
    if (writeIsLate(state)) return "disk";
    if ((await links?.reaches(from, bytes, API_SHARE * Math.min(deadlineMs, TRIAL_MS.max))) === false) return "api";
    if (isStalled) transport.redialBulk(from); // (F3)
    return null;
  }

  /**
   * (F1) Transfers leadership, to one successor at a time so that votes do not split. Unless replication is stalled,
   * the successor first receives all entries.
   */
  #yieldTo(successor: NodeId, core: RaftCore): void {
    const nowMs = this.#options.clock.nowMs();
    if (!this.#hasLost || !this.#isTroubled(core.state) || nowMs - this.#yieldedAtMs < REPEAT_MS) return;
    if (this.#isStalled(core.state) ? core.yieldTo(successor) : core.transferLeadership(successor) === "started")
      this.#yieldedAtMs = nowMs;
  }

  #isStalled(s: Readonly<State>): boolean {
    return stalledMsOf(s, this.#options.tickMs) >= TROUBLE_MS;
  }

  #isTroubled(s: Readonly<State>): boolean {
    if (s.role.kind !== "leader") return false;
    return this.#isStalled(s) || this.#options.clock.nowMs() - this.#complainedAtMs < COMPLAINT_MS;
  }

  /** Returns the size of the probes for which the leader asks, or 0. */
  #askedBytes(s: Readonly<State>): number {
    const asked = this.#asked;
    if (asked?.term !== s.term || this.#options.clock.nowMs() - asked.atMs >= COMPLAINT_MS) return 0;
    return s.leader !== null && mayCampaign(s) && !writeIsLate(s) ? asked.bytes : 0;
  }

  #send(s: Readonly<State>, receivers: readonly NodeId[], step: FitnessMessage["step"], patienceMs = 0): void {
    const { clock, transport } = this.#options;
    this.#nextMessageMs = clock.nowMs() + REPEAT_MS;
    const levels = transport.featureLevels();
    const message = {
      kind: "fitness",
      from: s.id,
      term: s.term,
      step,
      probeBytes: waitingBytes(s),
      patienceMs,
    } as const;
    for (const to of receivers) if ((levels.get(to) ?? 0) >= LEVEL_OF.trials) transport.sendTransfer(to, message);
  }

  #purposeOf(s: Readonly<State>): Purpose {
    if (!this.#isTroubled(s)) return this.#askedBytes(s) > 0 ? "diagnosis" : "recheck";
    const { atMs, patienceMs } = this.#rival;
    return this.#options.clock.nowMs() - atMs < COMPLAINT_MS + patienceMs ? "comparison" : "diagnosis";
  }

  /** (F5) Returns a trial's timeout in ms. In a comparison the other voter sets it, whatever the leader's CPU load. */
  #deadlineOf(s: Readonly<State>, purpose: Purpose): number {
    const wantedMs = { recheck: Infinity, diagnosis: this.#starvedMs(s), comparison: this.#rival.patienceMs }[purpose];
    return Math.min(TRIAL_MS.max, Math.max(TRIAL_MS.min, wantedMs));
  }

  #starvedMs(s: Readonly<State>): number {
    return PATIENCE.starved * starvedTicks(s) * this.#options.tickMs;
  }

  #beginTrial(s: Readonly<State>): void {
    const { clock, log } = this.#options;
    const askedBytes = this.#askedBytes(s);
    const purpose = this.#purposeOf(s);
    const beganMs = clock.nowMs();
    const isRunning = this.#trial !== null && PURPOSES.indexOf(this.#trial.purpose) >= PURPOSES.indexOf(purpose);
    if (isRunning || beganMs < this.#nextTrialMs) return;
    const trial = (this.#trial = { purpose });
    this.#nextTrialMs = beganMs + REPEAT_MS;
    const bytes = Math.max(PROBE_BYTES.min, this.#isTroubled(s) ? waitingBytes(s) : askedBytes);
    void this.#probeAll(s, { bytes, deadlineMs: this.#deadlineOf(s, purpose) }, askedBytes > 0).then((causes) => {
      if (this.#trial !== trial) return;
      const before = this.problem;
      this.#trial = null;
      this.#failures = causes === "" ? 0 : this.#failures + 1;
      this.#causes = causes;
      this.#hasLost = this.problem !== null && (this.#hasLost || purpose === "comparison");
      if (causes === "" && askedBytes > 0 && this.#askedBytes(s) > 0) {
        this.#asked = null;
        const patienceMs = Math.max(PATIENCE.rival * (clock.nowMs() - beganMs), this.#starvedMs(s));
        this.#send(s, [s.leader!], "passed", Math.ceil(patienceMs)); // the leader requested the trial
      }
      if (this.problem !== null && before === null) log.warn("this replica cannot lead", { reason: this.problem });
      if (this.problem === null && before !== null) log.info("this replica could lead again");
    });
  }

  /** Resolves with "" as soon as a quorum has found no obstacle, and else with the obstacles of the voters. */
  #probeAll(s: Readonly<State>, probe: Omit<Probe, "isStalled">, isSuccessor: boolean): Promise<string> {
    const { transport } = this.#options;
    const { membership, id } = s;
    const votes = new Map([[id, true]]);
    const obstacles = new Map<NodeId, Obstacle>();
    const peers = membersOf(membership).filter((peer) => peer !== id && isVoter(membership, peer));
    return new Promise((resolve) => {
      const answers = peers.map(async (peer) => {
        const stalledMs = this.#stallToEnd(s, peer);
        const obstacle = await transport.probe(peer, { ...probe, isStalled: stalledMs > 0 });
        if (obstacle !== null) obstacles.set(peer, obstacle);
        else if (stalledMs > 0) {
          this.#redialedAtMs.set(peer, stalledMs);
          transport.redialBulk(peer);
        }
        votes.set(peer, obstacle === null || (obstacle === "unknown" && isSuccessor)); // (F4)
        if (voteOutcome(membership, votes) === "won") resolve("");
      });
      void Promise.all(answers).then(() => {
        // (F4)
        const isServing = s.role.kind === "leader" && !this.#isStalled(s) && ![...obstacles.values()].includes("api");
        for (const [peer, obstacle] of obstacles) if (obstacle === "unknown" && isServing) votes.set(peer, true);
        resolve(voteOutcome(membership, votes) === "won" ? "" : causesOf(obstacles, probe.bytes));
      });
    });
  }

  /** (F3) Returns the time in ms for which entries have not reached the peer, if new connections are due; else 0. */
  #stallToEnd({ role }: Readonly<State>, peer: NodeId): number {
    const stalledMs = role.kind === "leader" ? (role.peers.get(peer)?.stalledTicks ?? 0) * this.#options.tickMs : 0;
    if (stalledMs < (this.#redialedAtMs.get(peer) ?? 0)) this.#redialedAtMs.delete(peer); // that stall has ended
    return stalledMs >= Math.max(TROUBLE_MS, REDIAL_FACTOR * (this.#redialedAtMs.get(peer) ?? 0)) ? stalledMs : 0;
  }
}

/** True if the current write exceeds the stall limit, even on an always slow disk: any leader would wait for it. */
const writeIsLate = (s: Readonly<State>): boolean =>
  s.persisting !== null && s.activeTick - s.persistingSince >= s.config.storageStallTicks;

/** Returns the probe size in bytes: that of the first uncommitted append, clamped to `PROBE_BYTES`. */
function waitingBytes({ log, config }: Readonly<State>): number {
  const entries = log.slice(log.commitIndex + 1, log.lastIndex, config.appendBytesMax);
  const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
  return Math.min(PROBE_BYTES.max, Math.max(PROBE_BYTES.min, bytes));
}

function causesOf(obstacles: ReadonlyMap<NodeId, Obstacle>, bytes: number): string {
  const texts: Record<Exclude<Obstacle, "unknown">, (replicas: string) => string> = {
    path: (to) => `messages of ${Math.ceil(bytes / 1024)} KiB get no answer from ${to} (check MTU and firewall)`,
    api: (from) => `its API cannot be reached from ${from}`,
    disk: (of) => `writes to the disk of ${of} do not end`,
  };
  const causes = Object.entries(texts).flatMap(([kind, text]) => {
    const ids = [...obstacles].flatMap(([id, obstacle]) => (obstacle === kind ? id : [])).sort((a, b) => a - b);
    return ids.length === 0 ? [] : text(`${ids.length === 1 ? "replica" : "replicas"} ${listed(ids.map(String))}`);
  });
  return causes.join("; ");
}
