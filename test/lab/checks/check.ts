/** Type and helpers of a check. `runner.ts` runs checks. */
export interface Check {
  /** A sentence that says what the check shows. */
  readonly title: string;
  /** Reason why the check runs only with `--all`. */
  readonly onlyWithAll?: "takes long" | "needs an idle machine";
  /** True: the check changes its site for good, as an uninstallation does. The next check gets a new one. */
  readonly usesUpSite?: boolean;
  /** Resolves with a short summary of the result. Throws if the title is not true. */
  run(): Promise<string>;
}

export const long = (check: Check): Check => ({ ...check, onlyWithAll: "takes long" });

/** Leaves all but the first of several similar checks to `--all`. */
export const firstAlways = (checks: readonly Check[]): readonly Check[] =>
  checks.map((check, at) => (at === 0 ? check : long(check)));

/** Leaves the IPv6 check of an even `row` to `--all`, and the IPv4 check of an odd one. A row is a kind of backend. */
export const oneFamily = (row: number, checks: readonly Check[]): readonly Check[] =>
  checks.map((check, at) => (at === row % 2 ? check : long(check)));

/** Throws `seen` if the condition is false. Otherwise returns it, for the check's line. */
export function expect(condition: boolean, seen: string): string {
  if (!condition) throw new Error(`seen: ${seen}`);
  return seen;
}

const deferred: (() => unknown)[] = [];

/** Runs `undo` when the present check has passed or failed, and its programs have ended. The latest one runs first. */
export const defer = (undo: () => unknown): void => void deferred.push(undo);

/** Runs all that was deferred, and returns the errors. */
export async function runDeferred(): Promise<readonly unknown[]> {
  const errors: unknown[] = [];
  for (let undo = deferred.pop(); undo !== undefined; undo = deferred.pop()) {
    try {
      await undo();
    } catch (caught) {
      errors.push(caught);
    }
  }
  return errors;
}

/** The longest time in ms that was measured under each name, for the RESULT line. */
export const times: Record<string, number> = {};

/**
 * Records a time as a figure of the RESULT line, and returns it for the check's line. No check fails because of a time,
 * which also shows how fast and how busy the machine is.
 */
export function measured(name: `${string}Ms`, ms: number): string {
  times[name] = Math.max(times[name] ?? 0, Math.round(ms));
  return `${Math.round(ms)} ms`;
}
