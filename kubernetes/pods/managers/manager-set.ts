/** Runs the Managers of a site. Each round reads the record and the cluster anew, and takes one step of the plan. */
import { AnantaError } from "../../../lib/core/errors.js";
import { listed } from "../../../lib/core/listed.js";
import { messageOf } from "../../api/api.js";
import { postEvent } from "../../api/events.js";
import type { ControllerEnv } from "../../pause.js";
import { CAUSE_MAX, MANAGERS_PROBLEM } from "../installation-problems.js";
import { type Namespace, STATE_MAP, type WithData } from "../namespace.js";
import type { Nodes } from "../resources.js";
import { BackupSchedule } from "./backup-schedule.js";
import { lead, newestBackup } from "./backups.js";
import { firstRecord, nextEpoch } from "./epochs.js";
import { referenceTo, type Storage, WORKLOAD } from "./manifests.js";
import { eligibleNodesOf } from "./places.js";
import { crowdedNodes, minAvailable, type Situation, type Step, stepWithoutQuorum, stepWithQuorum } from "./plan.js";
import { type ManagerRecord, newMember, podNameOf, RECORD_MAP, recordIn, writeRecord } from "./record.js";
import type { Site } from "./site.js";
import { converge, mayStart, observe, readWorkload, restart, type Workload, writeBudget } from "./workload.js";

/** Times in ms until the next round: after a step, while waiting for something, and when nothing is to do. */
const PAUSE_MS = { step: 100, wait: 1_000, rest: 10_000 };
/** Time in ms without moving Managers to emptier nodes, after the scheduler has put a new one on a crowded node. */
const SPREAD_MS = 3_600_000;
/** Time in ms after which a wait or a failure is worth an Event. */
const STUCK_MS = 30_000;
/** Time in ms for which a rebuild waits for a surviving Manager. It may be rebooting, and be ahead of the backup. */
const SURVIVOR_MS = 120_000;

export interface ManagerSetOptions extends Storage {
  readonly namespace: Namespace;
  readonly nodes: Nodes;
  readonly site: Site;
  readonly replicas: number;
}

interface Round {
  readonly map: WithData;
  readonly workload: Workload;
  readonly situation: Situation;
}

export class ManagerSet {
  readonly backups: BackupSchedule;
  readonly #env: ControllerEnv;
  readonly #options: ManagerSetOptions;
  #downSinceMs = new Map<number, number>();
  #silentSinceMs: number | null = null;
  #crowdedAtMs = -Infinity;
  #problem: { readonly text: string; readonly sinceMs: number; isPosted: boolean } | null = null;
  #servingEpoch: number | null = null;
  /** Problem last written to `STATE_MAP`. Undefined: none written yet, but an earlier keeper may have left one. */
  #published: string | null | undefined;

  constructor(env: ControllerEnv, options: ManagerSetOptions) {
    this.#env = env;
    this.#options = options;
    this.backups = new BackupSchedule(env.clock, options.namespace, options.site);
  }

  /** Reason why the Managers do not match the chart yet; null: they do. */
  get problem(): string | null {
    return this.#problem?.text ?? (this.#servingEpoch === null ? "no majority has answered yet" : null);
  }

  /** Cluster epoch in which a majority last answered; null: none has yet. */
  get servingEpoch(): number | null {
    return this.#servingEpoch;
  }

  /** Resolves with the time in ms until the next round. */
  async round(): Promise<number> {
    const round = await this.#read().catch(async (caught: unknown) => {
      await this.#reportUnread(messageOf(caught));
      throw caught;
    });
    if (round === null) {
      await this.#reportUnread(`the PodTemplate ${WORKLOAD} is missing; apply the chart again`);
      return PAUSE_MS.wait;
    }
    const failures: string[] = [];
    const note = (caught: unknown): void => void failures.push(messageOf(caught));
    // The following steps run even if an earlier one is refused, as by a quota.
    await converge(round.workload, round.situation, this.#options).catch(note);
    const step = await this.#plan(round);
    await this.#take(step, round).catch(note);
    const isResting = step.kind === "rest";
    const warn = (caught: unknown): void => this.#env.log.warn("a backup has failed", { error: messageOf(caught) });
    if (this.#silentSinceMs === null && (isResting || step.kind === "wait" || failures.length > 0))
      await this.backups.saveIfDue(round.situation.record).catch(warn);
    const unsaved = this.backups.failure;
    const awaited = step.kind === "wait" ? step.reason + unscheduledIn(round) : "the Managers change";
    await this.#report(round, failures[0] ?? (isResting ? (unsaved?.text ?? null) : awaited));
    const refusal = failures.find((text) => text.includes("is forbidden") && text !== unsaved?.text);
    await this.#publish(
      refusal ? `a pod of ananta-manager cannot be created: ${refusal.slice(0, CAUSE_MAX)}` : this.#lasting(unsaved),
    );
    if (step.kind === "wait" || failures.length > 0 || (isResting && this.backups.isPending)) return PAUSE_MS.wait;
    return isResting ? PAUSE_MS.rest : PAUSE_MS.step;
  }

  /** Saves a backup and updates the disruption budget at exit. After the last node's drain, no keeper could do so. */
  async lastRound(): Promise<void> {
    const round = await this.#read();
    if (round === null) return;
    const saving = this.#silentSinceMs === null ? this.backups.saveIfDue(round.situation.record, true) : null;
    await Promise.all([saving, writeBudget(round.workload, minAvailable(round.situation))]);
  }

  async #read(): Promise<Round | null> {
    const { namespace, nodes, replicas, volumes } = this.#options;
    const stored = await namespace.get("configmaps", RECORD_MAP);
    const workload = await readWorkload(namespace, nodes);
    if (workload === null) return null;
    const map =
      stored ?? (await writeRecord(namespace, null, firstRecord(workload, await newestBackup(namespace), volumes)));
    const record = recordIn(map);
    const nowMs = this.#env.clock.nowMs();
    const seen = record.members.map((member) => observe(workload, member, this.#options));
    const down = seen.filter(({ id, isReady }) => !isReady || !record.voters.includes(id));
    this.#downSinceMs = new Map(down.map(({ id }) => [id, this.#downSinceMs.get(id) ?? nowMs]));
    const members = seen.map((one) => {
      const sinceMs = this.#downSinceMs.get(one.id);
      return { ...one, downMs: sinceMs === undefined ? null : nowMs - sinceMs };
    });
    const eligibleNodes = eligibleNodesOf(workload.template.template.spec, nodes);
    const maySpread = nowMs - this.#crowdedAtMs >= SPREAD_MS;
    return { map, workload, situation: { record, members, replicas, volumes, eligibleNodes, maySpread } };
  }

  async #plan({ workload, situation }: Round): Promise<Step> {
    const { record, members } = situation;
    const quorum = await this.#options.site.quorum(members.flatMap((one) => (one.isStarted ? one.id : [])));
    if (quorum !== null) {
      const wasSilent = this.#silentSinceMs !== null;
      if (wasSilent) this.#downSinceMs.clear(); // without a leader no Manager could be ready
      this.#silentSinceMs = null;
      this.#servingEpoch = record.epoch;
      return wasSilent ? { kind: "wait", reason: "the majority is back" } : stepWithQuorum(situation, quorum);
    }
    const nowMs = this.#env.clock.nowMs();
    this.#silentSinceMs ??= nowMs;
    if (mayStart(workload, record)) return stepWithoutQuorum(situation, nowMs - this.#silentSinceMs);
    return { kind: "wait", reason: "Managers of the former epoch may still run; start or delete their nodes" };
  }

  async #take(step: Step, round: Round): Promise<unknown> {
    const { namespace, site, volumes } = this.#options;
    const { map, workload, situation } = round;
    const { record } = situation;
    const write = (change: Partial<ManagerRecord>) => writeRecord(namespace, map, { ...record, ...change });
    const votersWithout = (id: number | null): readonly number[] => record.voters.filter((voter) => voter !== id);
    switch (step.kind) {
      case "rest":
      case "wait":
        return;
      case "note":
        return write(step.record);
      case "create": {
        const id = record.nextId;
        const member = newMember({ id, start: "join", peers: [...record.voters, id], hasClaim: volumes });
        await write({ nextId: id + 1, members: [...record.members, member] });
        return this.#postEvent(
          round,
          "True",
          "ManagerJoins",
          `${podNameOf(id)} joins as Manager ${id}: ${step.reason}`,
        );
      }
      case "add":
        return site.add(step.id);
      case "promote": {
        await write({ proposed: [...votersWithout(step.replacing), step.id] });
        await site.promote(step.id, step.replacing);
        this.#downSinceMs.delete(step.id);
        const node = workload.pods.get(step.id)?.spec.nodeName ?? "";
        if (step.isSpreading && crowdedNodes(situation).includes(node)) this.#crowdedAtMs = this.#env.clock.nowMs();
        return;
      }
      case "remove":
        await write({ proposed: votersWithout(step.id) });
        return site.remove(step.id);
      case "restart":
        return restart(workload, step.id);
      case "rebuild":
        return this.#rebuild(round);
    }
  }

  /** Begins the next epoch with the newest state that exists: that of a survivor, or the backup. */
  async #rebuild(round: Round): Promise<void> {
    const { namespace, site, volumes } = this.#options;
    const { record, members } = round.situation;
    const [survivor, stored] = await Promise.all([site.newest(), newestBackup(namespace)]);
    const isNewer = survivor !== null && (stored === null || lead(survivor, stored) > 0);
    if (isNewer) await this.backups.save(survivor, record);
    const backup = isNewer ? await newestBackup(namespace) : stored;
    const isAwaited = survivor === null && members.some(({ id, isLost }) => !isLost && record.voters.includes(id));
    if (isAwaited && this.#env.clock.nowMs() - (this.#silentSinceMs ?? 0) < SURVIVOR_MS)
      throw new AnantaError("UNAVAILABLE", "the majority is lost, and no survivor answers yet");
    if (isAwaited && backup === null)
      throw new AnantaError("UNAVAILABLE", "the majority is lost, there is no backup, and no survivor answers");
    const next = nextEpoch(record, backup, volumes);
    await writeRecord(namespace, round.map, next);
    const lost = listed(members.flatMap(({ id, isLost }) => (isLost ? podNameOf(id) : [])));
    const origin = isNewer ? "a survivor" : `the backup of ${backup?.savedAt ?? ""}`;
    const source =
      backup === null
        ? "without a backup. Lost: all objects that were applied by hand"
        : `from ${origin}. Lost: changes by hand after index ${backup.index}`;
    const message = `The disks of ${lost} are gone. Epoch ${next.epoch} begins ${source}, and the history.`;
    await this.#postEvent(round, "False", "SiteRebuilt", message);
  }

  async #reportUnread(cause: string): Promise<void> {
    await this.#report(null, `the keeper cannot look after the Managers: ${cause}`);
    const text = this.#lasting(this.#problem);
    if (text !== null) await this.#publish(text);
  }

  /** `round` is null if the cluster cannot be read. An Event then has no PodTemplate to refer to. */
  async #report(round: Round | null, text: string | null): Promise<void> {
    const nowMs = this.#env.clock.nowMs();
    if (text === null) this.#problem = null;
    else if (text !== this.#problem?.text) {
      this.#problem = { text, sinceMs: nowMs, isPosted: false };
      this.#env.log.info("the Managers are not settled", { reason: text });
    } else if (round !== null && !this.#problem.isPosted && nowMs - this.#problem.sinceMs >= STUCK_MS) {
      this.#problem.isPosted = true;
      await this.#postEvent(round, "False", "ManagersWaiting", text);
    }
  }

  /** Returns the text of a failure older than `STUCK_MS`, else null. Publishing it updates all Services. */
  #lasting(failure: { readonly text: string; readonly sinceMs: number } | null): string | null {
    const hasLasted = failure !== null && this.#env.clock.nowMs() - failure.sinceMs >= STUCK_MS;
    return hasLasted ? failure.text.slice(0, CAUSE_MAX) : null;
  }

  /** Publishes what blocks the keeper, such as a quota, for `ananta status` and the Services' conditions. */
  async #publish(text: string | null): Promise<void> {
    if (text === this.#published) return;
    await this.#options.namespace.setKey(STATE_MAP, MANAGERS_PROBLEM, text);
    this.#published = text;
  }

  #postEvent({ workload }: Round, status: "True" | "False", reason: string, message: string): Promise<void> {
    const { api, name: namespace } = workload.namespace;
    this.#env.log[status === "True" ? "info" : "warn"]("an Event about the Managers", { reason, message });
    return postEvent(this.#env, api, { ...referenceTo(workload.template), namespace }, { status, reason, message });
  }
}

/** The scheduler's reason for a pod without a node, as the end of a sentence. */
function unscheduledIn({ workload }: Round): string {
  const conditions = [...workload.pods.values()].flatMap(({ status }) => status?.conditions ?? []);
  const message = conditions.find(({ type, status }) => type === "PodScheduled" && status === "False")?.message;
  return message === undefined ? "" : `: ${message}`;
}
