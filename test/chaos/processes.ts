/** Kills, ends, stops and starts the processes of the site, and notices when one ends that should not. */
import type { EmbeddedSite } from "../../sandbox/embedded-site.js";
import type { ChildEvent } from "../../sandbox/launcher/supervisor.js";
import { endOfLog } from "../kit/evidence.js";
import type { Promises } from "./promises/promises.js";
import type { SiteHistory } from "./promises/site-history.js";
import type { WorkClock } from "./work-clock.js";

/** Time limit in ms for an orderly stop. The processes themselves allow 10 s. */
const END_MS = 20_000;

export interface Observers {
  readonly history: SiteHistory;
  readonly promises: Promises;
  readonly work: WorkClock;
}

export class Processes {
  readonly #site: EmbeddedSite;
  readonly #observers: Observers;
  /** Processes that are stopped (SIGSTOP), with their pids. */
  readonly #stopped = new Map<string, number>();
  readonly #mayEnd = new Set<string>();

  constructor(site: EmbeddedSite, observers: Observers) {
    this.#site = site;
    this.#observers = observers;
    const { supervisor } = site;
    const tell = supervisor.onEvent;
    supervisor.onEvent = (event) => {
      if (event.kind === "ended") this.#ended(event);
      tell(event);
    };
  }

  /** Sends SIGKILL. The process stays down until `start`. Returns false when it was down already. */
  kill(name: string): boolean {
    if (this.#pidOf(name) === null) return false;
    this.#mayEnd.add(name);
    this.#site.supervisor.killAndHold(name);
    return true;
  }

  /** Sends SIGTERM, like an operator who restarts the process. Resolves when it has ended. */
  async end(name: string): Promise<void> {
    const pid = this.#pidOf(name);
    if (pid === null) return;
    this.#mayEnd.add(name);
    this.#site.supervisor.killAndHold(name, "SIGTERM");
    const { work, promises } = this.#observers;
    if (await work.within(END_MS, () => this.#pidOf(name) !== pid)) return;
    promises.break("SIGTERM stops a process", `${name} still runs after ${END_MS / 1_000} s`);
    this.kill(name);
  }

  /** Says whether the process may end by itself once. */
  mayEnd(name: string, may: boolean): void {
    if (may) this.#mayEnd.add(name);
    else this.#mayEnd.delete(name);
  }

  /** Starts the process unless it runs. */
  start(name: string): void {
    this.#site.supervisor.start(name);
  }

  startAll(): void {
    for (const { name, pid } of this.#site.supervisor.list()) if (pid === null) this.start(name);
  }

  /** Sends SIGSTOP. */
  pause(name: string): void {
    const pid = this.#pidOf(name);
    if (pid === null) return;
    signal(pid, "SIGSTOP");
    this.#stopped.set(name, pid);
    this.#agentAway(name, "frozen");
  }

  resume(name: string): void {
    const pid = this.#stopped.get(name);
    if (pid !== undefined) signal(pid, "SIGCONT");
    this.#stopped.delete(name);
  }

  resumeAll(): void {
    for (const name of [...this.#stopped.keys()]) this.resume(name);
  }

  runs(name: string): boolean {
    return this.#pidOf(name) !== null && !this.isStopped(name);
  }

  isStopped(name: string): boolean {
    return this.#stopped.has(name);
  }

  #ended({ name, reason }: ChildEvent & { readonly kind: "ended" }): void {
    this.#stopped.delete(name);
    this.#agentAway(name, reason.includes("SIGKILL") ? "killed" : "ended");
    // Even a process that may end must not crash.
    const hasCrashed = /^signal SIG(?!KILL|TERM)/.test(reason);
    if (this.#mayEnd.delete(name) && !hasCrashed) return;
    const output = endOfLog(this.#site.folder.logPath(name));
    this.#observers.promises.break("no process ends by itself", `${name}: ${reason}\n${output}`);
  }

  #agentAway(name: string, because: "killed" | "ended" | "frozen"): void {
    const { plan, env } = this.#site;
    if (plan.hosts.some((host) => host.name === name))
      this.#observers.history.agentAway(name, because, env.clock.nowMs());
  }

  #pidOf(name: string): number | null {
    return this.#site.supervisor.list().find((child) => child.name === name)?.pid ?? null;
  }
}

function signal(pid: number, name: NodeJS.Signals): void {
  try {
    process.kill(pid, name);
  } catch (caught) {
    if ((caught as NodeJS.ErrnoException).code !== "ESRCH") throw caught; // it has just ended
  }
}
