/**
 * The data folder of the embedded site: who uses it, which cluster it is, and the children's configurations.
 *
 *     .ananta/
 *       lock           pid of the launcher that uses the folder
 *       site.json      cluster id, and whether the cluster has been formed
 *       config/        one JSON file per child, written at every start
 *       certificates/  one folder per child, made at the first start
 *       log/           one file per child
 *       manager-1/ ... data folder of each child
 *
 * Invariant: `formed` is written only after the cluster has answered a write, and only before that are replicas told to
 * format an empty folder. A replica that comes back with an empty folder later has lost its state and must not vote.
 */
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { messageOf, orNull } from "../../lib/core/errors.js";
import { isPresent } from "../../lib/runtime/node/file-errors.js";
import { startTimeOf } from "../../lib/runtime/node/process-stat.js";

export interface Site {
  readonly version: 1;
  /** 32 hex digits. */
  readonly clusterId: string;
  readonly formed: boolean;
}

/** Error that is printed in one line before the process ends. */
export class LauncherError extends Error {
  override readonly name = "LauncherError";
}

/**
 * Creates a folder and its parents one by one. Node's recursive mkdir loops forever where a file system answers ENOENT
 * for a new folder, as /proc does.
 */
function makeFolder(path: string): void {
  if (existsSync(path)) return;
  makeFolder(dirname(path));
  try {
    mkdirSync(path);
  } catch (caught) {
    if (!existsSync(path)) throw caught; // otherwise another process has just created it
  }
}

export class DataFolder {
  readonly path: string;
  readonly #lockPath: string;
  #locked = false;

  /** `path` must be absolute. */
  constructor(path: string) {
    this.path = path;
    this.#lockPath = join(path, "lock");
  }

  /** Locks the folder. Throws a LauncherError when another launcher uses it. */
  lock(): void {
    try {
      makeFolder(this.path);
    } catch (caught) {
      throw new LauncherError(`the data folder ${this.path} cannot be made: ${messageOf(caught)}`, { cause: caught });
    }
    const own = JSON.stringify({ pid: process.pid, started: startTimeOf(process.pid) });
    for (let tries = 0; tries < 3; tries++) {
      try {
        writeFileSync(this.#lockPath, own, { flag: "wx" });
        this.#locked = true;
        return;
      } catch (caught) {
        if ((caught as NodeJS.ErrnoException).code !== "EEXIST") {
          throw new LauncherError(`the data folder ${this.path} cannot be written: ${messageOf(caught)}`, {
            cause: caught,
          });
        }
      }
      const pid = this.#holder();
      if (pid !== null) {
        throw new LauncherError(
          `the data folder ${this.path} is in use by process ${pid}: stop that one, or choose another with --data`,
        );
      }
      rmSync(this.#lockPath, { force: true }); // left behind by a process that was killed
    }
    throw new LauncherError(`the lock ${this.#lockPath} keeps coming back: remove it if nothing uses the folder`);
  }

  unlock(): void {
    if (this.#locked) rmSync(this.#lockPath, { force: true });
    this.#locked = false;
  }

  /** Reads the site's file, or creates it with `newClusterId`. */
  site(newClusterId: () => string): Site {
    const path = join(this.path, "site.json");
    if (!isPresent(path)) {
      const site: Site = { version: 1, clusterId: newClusterId(), formed: false };
      this.writeSite(site);
      return site;
    }
    const site = orNull(() => JSON.parse(readFileSync(path, "utf8")) as Partial<Site>);
    if (site?.version === 1 && typeof site.clusterId === "string" && typeof site.formed === "boolean")
      return site as Site;
    throw new LauncherError(
      `${path} is not a site of this version: move the data folder away, or choose another with --data`,
    );
  }

  writeSite(site: Site): void {
    writeDurably(join(this.path, "site.json"), JSON.stringify(site, null, 2));
  }

  /** Writes the configuration of a child and returns the file's path. */
  writeConfig(name: string, config: unknown): string {
    const path = join(this.path, "config", `${name}.json`);
    mkdirSync(dirname(path), { recursive: true });
    writeDurably(path, JSON.stringify(config, null, 2));
    return path;
  }

  logPath(name: string): string {
    const path = join(this.path, "log", `${name}.log`);
    mkdirSync(dirname(path), { recursive: true });
    return path;
  }

  /** Returns the pid of the live process that holds the lock, or null. */
  #holder(): number | null {
    // The file may be gone, or never have been complete.
    const holder = orNull(
      () => JSON.parse(readFileSync(this.#lockPath, "utf8")) as { pid: number; started: string | null },
    );
    if (holder === null || !isAlive(holder.pid)) return null;
    // If the start time differs, the pid has been reused by another process.
    const started = startTimeOf(holder.pid);
    return holder.started !== null && started !== null && holder.started !== started ? null : holder.pid;
  }
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (caught) {
    return (caught as NodeJS.ErrnoException).code === "EPERM"; // alive, but of another user
  }
}

function writeDurably(path: string, text: string): void {
  const partial = `${path}.new`;
  writeFileSync(partial, `${text}\n`, { flush: true });
  renameSync(partial, path);
}
