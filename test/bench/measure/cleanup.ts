/**
 * Removes everything that a benchmark created. Code that starts a process or creates a folder also registers a
 * synchronous function that removes it. These functions run when this process ends for any reason (return, exception,
 * Ctrl-C, SIGTERM), the newest first. For SIGKILL, scripts/child.mjs kills the process group.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { constants, tmpdir } from "node:os";
import { join } from "node:path";

const actions = new Set<() => void>();
let armed = false;

function arm(): void {
  if (armed) return;
  armed = true;
  process.on("exit", () => {
    for (const action of [...actions].reverse()) {
      try {
        action();
      } catch {
        // the other functions still run
      }
    }
  });
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
}

/**
 * Runs `action` when this process ends. Returns a function that cancels this, for resources that were released earlier.
 */
export function atExit(action: () => void): () => void {
  arm();
  actions.add(action);
  return () => actions.delete(action);
}

export interface TemporaryFolder {
  readonly path: string;
  /** Removes the folder. Safe to call twice; also runs when this process ends. */
  remove(): void;
}

/** Creates an empty folder below `parent` (default: the system's folder for temporary files). */
export function temporaryFolder(name: string, parent = tmpdir()): TemporaryFolder {
  const path = mkdtempSync(join(parent, `ananta-${name}-`));
  const remove = (): void => {
    forget();
    rmSync(path, { recursive: true, force: true, maxRetries: 5, retryDelay: 20 }); // a killed process may still write
  };
  const forget = atExit(remove);
  return { path, remove };
}
