/**
 * Keeps a clone from taking the name of a host or MUX that runs. In the log a new process always replaces the one
 * before, so the leader checks before it proposes: a process at other addresses must wait until the present one is
 * silent. A host is silent when it answers neither the Managers nor the MUXes. A restart at the same addresses waits
 * for nothing.
 */
import type { HostId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { answersProbes } from "../../lib/dataplane/host-probe.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { Host, Mux } from "../state/hosts-and-muxes.js";
import type { StateMachine } from "../state/state-machine.js";
import type { HostWatch } from "./host-watch.js";
import type { MuxPoolManagement } from "./mux-pool-management.js";
import { refusal, type Submission } from "./submission.js";

/** Time in ms for the current agent to answer. It delays the registration of a host that has changed its addresses. */
const ANSWER_MS = 500;
/** Time in ms without a renewal after which a MUX may be replaced. It renews every 200 to 400 ms. */
const RENEWAL_MS = 1_500;
/** Time in ms in which MUXes report that an agent has ended, or report to a new leader. They report every second. */
const REPORT_MS = 2_000;
/** Time in ms for which a conflict is reported. Refused processes try again at least every 3 s. */
const CONFLICT_MS = 10_000;
/** Maximum number of conflicts that are reported. */
const CONFLICTS_MAX = 100;

export interface NameGuardOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly state: Pick<StateMachine, "hostByName" | "dipAtLocator" | "muxes">;
  readonly muxPool: Pick<MuxPoolManagement, "renewedMsAgo" | "leadingMs">;
  readonly hostWatch: Pick<HostWatch, "isReached">;
  /** True if the host has had a stream to a replica under this leader. Clients of the SNAT API have none. */
  readonly isKnown: (host: HostId) => boolean;
  /** True if the host has a stream to this replica. Agents keep one to the leader. */
  readonly isConnected: (host: HostId) => boolean;
  readonly ask: (hosts: readonly HostId[], reportHealth: boolean) => void;
}

type Presence = "runs" | "gone" | "unknown";

interface Waiting {
  readonly hostId: HostId;
  readonly submission: Submission;
  readonly timer: Timer;
  readonly decide: (presence: Presence) => void;
}

export class NameGuard {
  readonly #options: NameGuardOptions;
  readonly #waiting = new Set<Waiting>();
  /** Latest process that has claimed a name, and since when. */
  readonly #claims = new WeakMap<Host | Mux, { readonly bootId: string; readonly sinceMs: number }>();
  /** Latest refusals by "host NAME" or "MUX NAME", the oldest first. */
  readonly #conflicts = new Map<string, { readonly text: string; readonly atMs: number }>();

  constructor(options: NameGuardOptions) {
    this.#options = options;
  }

  /** Calls `pass`, at once or after `ANSWER_MS`, or refuses the submission. */
  admitHost(submission: Submission, command: CommandOf<"register-host">, pass: () => void): void {
    const { clock, state, isKnown, ask } = this.#options;
    const host = state.hostByName(command.name);
    const locators = command.dips.map(({ locator }) => locator);
    const hasLocator = locators.some((one) => host?.dips.some((id) => id === state.dipAtLocator(one)?.dipId) === true);
    const isAgent = host !== null && (isKnown(host.hostId) || answersProbes(host.bootId));
    if (!isAgent || host.bootId === command.bootId || hasLocator) {
      pass();
      return;
    }
    const who = `host ${command.name}`;
    const waiting: Waiting = {
      hostId: host.hostId,
      submission,
      timer: clock.setTimer(ANSWER_MS, () => waiting.decide(this.#presenceOf(command))),
      decide: (presence) => {
        waiting.timer.cancel();
        this.#waiting.delete(waiting);
        if (presence === "runs") this.#refuse(submission, who, locators[0] ?? "no address");
        else if (presence === "unknown") postpone(submission, who);
        else pass();
      },
    };
    this.#waiting.add(waiting);
    ask([host.hostId], false);
  }

  /** Decides whether the host's current agent still runs, after it has not answered in time. */
  #presenceOf({ name, bootId }: CommandOf<"register-host">): Presence {
    const { state, muxPool, hostWatch, isConnected } = this.#options;
    const host = state.hostByName(name);
    if (host === null || host.isExpired || host.bootId === bootId) return "gone";
    // A busy agent keeps its streams open, whereas the streams of an agent that has exited close at once.
    if (isConnected(host.hostId)) return "runs";
    if (hostWatch.isReached(host)) return this.#claimedMs(host, bootId) > REPORT_MS ? "runs" : "unknown";
    return host.dips.length > 0 && muxPool.leadingMs() < REPORT_MS ? "unknown" : "gone";
  }

  /** Returns the time in ms since the process `bootId` first claimed the name of `holder`. */
  #claimedMs(holder: Host | Mux, bootId: string): number {
    const nowMs = this.#options.clock.nowMs();
    const claim = this.#claims.get(holder);
    const sinceMs = claim?.bootId === bootId ? claim.sinceMs : nowMs;
    this.#claims.set(holder, { bootId, sinceMs });
    return nowMs - sinceMs;
  }

  /** Called when the present process of the host has answered a liveness request. */
  hostAnswered(hostId: HostId): void {
    for (const waiting of this.#waiting) if (waiting.hostId === hostId) waiting.decide("runs");
  }

  /** Refuses the join and returns false if a MUX with this name may still run at another address. */
  admitMux(submission: Submission, command: CommandOf<"join-mux">): boolean {
    const { state, muxPool } = this.#options;
    const mux = state.muxes().find(({ name }) => name === command.name);
    if (mux?.state !== "live" || mux.bootId === command.bootId || mux.address === command.address) return true;
    const renewedMsAgo = muxPool.renewedMsAgo(mux);
    if ((renewedMsAgo ?? muxPool.leadingMs()) >= RENEWAL_MS) return true;
    // Only a renewal well after the first claim proves a clone. A MUX that has moved just retries its join.
    if ((renewedMsAgo ?? Infinity) < this.#claimedMs(mux, command.bootId) - RENEWAL_MS)
      this.#refuse(submission, `MUX ${command.name}`, command.address);
    else postpone(submission, `MUX ${command.name}`);
    return false;
  }

  /** One sentence for each name that a second process has claimed lately. */
  conflicts(): readonly string[] {
    const sinceMs = this.#options.clock.nowMs() - CONFLICT_MS;
    return [...this.#conflicts.values()].flatMap(({ text, atMs }) => (atMs > sinceMs ? [text] : []));
  }

  stopLeading(): void {
    this.#conflicts.clear();
    for (const { timer, submission } of this.#waiting) {
      timer.cancel();
      submission.reply(refusal(new AnantaError("NOT_LEADER", "this replica does not lead")));
    }
    this.#waiting.clear();
  }

  #refuse(submission: Submission, who: string, address: string): void {
    const { clock, log } = this.#options;
    const text = `${who} runs, and a second process at ${address} claims its name; give that one another "name"`;
    if (!this.conflicts().includes(text)) log.warn("two processes have one name", { name: who, second: address });
    this.#conflicts.delete(who);
    this.#conflicts.set(who, { text, atMs: clock.nowMs() });
    for (const key of this.#conflicts.keys()) if (this.#conflicts.size > CONFLICTS_MAX) this.#conflicts.delete(key);
    submission.reply(refusal(new AnantaError("FAILED_PRECONDITION", text)));
  }
}

function postpone(submission: Submission, who: string): void {
  submission.reply(refusal(new AnantaError("UNAVAILABLE", `${who} may still run`)));
}
