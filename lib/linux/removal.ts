/**
 * Implements `--remove`. Each part of the data path removes everything that it may have created on this server, also in
 * a process that was killed. It finds these objects by their names or marks, without stored state. Removing nothing is
 * no error.
 */
import { messageOf } from "../core/errors.js";
export interface Removal {
  /** Name for messages: "routes", "programs at interfaces". */
  readonly part: string;
  /** Returns one line for each removed object. Throws if an object of this product remains. */
  readonly remove: () => readonly string[] | Promise<readonly string[]>;
}

export interface RemovalReport {
  /** Lines for the operator, in order. */
  readonly lines: readonly string[];
  readonly isComplete: boolean;
}

/** Runs all removals, even after one has failed. */
export async function removeAll(removals: readonly Removal[]): Promise<RemovalReport> {
  const lines: string[] = [];
  let isComplete = true;
  for (const { part, remove } of removals) {
    try {
      for (const line of await remove()) lines.push(`removed ${line}`);
    } catch (caught) {
      isComplete = false;
      lines.push(`${part}: ${messageOf(caught)}`);
    }
  }
  if (lines.length === 0) lines.push("nothing to remove");
  return { lines, isComplete };
}
