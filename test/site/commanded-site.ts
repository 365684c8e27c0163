/** A site of three databases, whose hosts define the commands `up` and `down`. Each run takes virtual time. */
import type { RunCommand } from "../../lib/runtime/node/child-command.js";
import { DatabaseSite, DIPS, PORT_CHECK } from "./database-site.js";
import type { WholeSiteOptions } from "./whole-site.js";

export interface Behaviour {
  readonly ms: number;
  /** Output of a command that fails. */
  readonly error?: string;
}

export interface Run {
  readonly host: number;
  readonly command: string;
  readonly variables: Readonly<Record<string, string>>;
  readonly startMs: number;
  endMs: number;
}

const DEFINED = { memberCommands: { up: { argv: ["up"] }, down: { argv: ["down"] } } };

export class CommandedSite {
  dbs!: DatabaseSite;
  /** All runs in the order of their starts. */
  runs: Run[] = [];
  /** By host and command, as in "2 up". Default: it succeeds in 300 ms. */
  readonly behaviour = new Map<string, Behaviour>();
  /** Databases that got a write without being promoted. */
  readonly wrongWriters = new Set<number>();
  readonly #isCold: boolean;

  /** `isCold`: `up` starts the database, and `down` stops it. */
  private constructor(isCold: boolean) {
    this.#isCold = isCold;
  }

  static async start(name: string, isCold = false, options: Partial<WholeSiteOptions> = {}): Promise<CommandedSite> {
    const made = new CommandedSite(isCold);
    const hostSettings = (host: number) => ({ settings: () => DEFINED, runCommand: made.#runnerOf(host) });
    const dbs = (made.dbs = await DatabaseSite.start(name, { hostSettings, ...options }));
    dbs.promote(0);
    if (isCold) for (const database of dbs.databases) database.stop();
    const writes = DIPS.map(() => 0);
    dbs.site.add({
      tick: () => {
        for (const [at, database] of dbs.databases.entries()) {
          if (database.writes > writes[at]! && !database.isPrimary) made.wrongWriters.add(at + 1);
          writes[at] = database.writes;
        }
      },
    });
    return made;
  }

  /** Applies the pool with its commands. */
  async expose(singleActive: string, commands: object = {}, dips: readonly string[] = DIPS): Promise<void> {
    const all = { promote: "up", demote: "down", coldStandby: this.#isCold, ...commands };
    await this.dbs.expose({ singleActive, probe: PORT_CHECK, allDown: "reject", commands: all }, dips);
  }

  /** Returns the runs since the last call, as in "1 down for 10.0.2.1": host, command, and the active member. */
  takeRuns(...hosts: readonly number[]): readonly string[] {
    const taken = this.runs.filter(({ host }) => hosts.length === 0 || hosts.includes(host));
    this.runs = [];
    return taken.map(({ host, command, variables }) =>
      command === "up" ? `${host} up` : `${host} down for ${variables["ANANTA_ACTIVE_ADDRESS"] || "nobody"}`,
    );
  }

  #runnerOf(host: number): RunCommand {
    return ({ title, command, variables, ended }) => {
      const { site } = this.dbs;
      const run: Run = {
        host,
        command: title.slice("command ".length),
        variables,
        startMs: site.nowMs,
        endMs: Infinity,
      };
      this.runs.push(run);
      const { ms, error } = this.behaviour.get(`${host} ${run.command}`) ?? { ms: 300 };
      const timer = site.world.env(`host-${host}`).clock.setTimer(ms, () => {
        run.endMs = site.nowMs;
        try {
          if (error === undefined) this.#giveRole(host, command().argv[0] === "up");
          ended({ code: error === undefined ? 0 : 1, reason: error ?? "" });
        } catch (caught) {
          ended({ code: null, reason: `${title}: ${(caught as Error).message}` });
        }
      });
      const cancel = (): void => {
        timer.cancel();
        run.endMs = Math.min(run.endMs, site.nowMs);
      };
      const expire = (): void => {
        cancel();
        ended({ code: null, reason: `${title} timed out` });
      };
      return { cancel, expire };
    };
  }

  #giveRole(host: number, isPrimary: boolean): void {
    const database = this.dbs.db(host);
    database.isPrimary = isPrimary;
    if (!this.#isCold) return;
    database.stop();
    if (isPrimary && !this.behaviour.has(`${host} never listens`)) database.start();
  }
}
