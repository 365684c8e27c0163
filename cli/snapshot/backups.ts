/** Files of `ananta cluster snapshot backup`. Their names contain the start time, so they sort by age. */
import { join } from "node:path";
import { isCompleteSnapshotFile } from "../../manager/raft/index.js";
import type { Disk } from "../../lib/runtime/env.js";

const NAME = /^ananta-\d{8}T\d{6}Z\.snap$/;

/** Name such as "ananta-20260501T020000Z.snap". */
export const backupName = (wallMs: number): string =>
  `ananta-${new Date(wallMs).toISOString().replace(/\.\d+/, "").replaceAll(/[-:]/g, "")}.snap`;

/**
 * Removes complete backups until `keep` are left, the oldest first, and returns the names of the removed files. The new
 * backup `made` always stays, also if the clock has been set back. An incomplete file may still be written, so it is
 * removed only if it is older than all that stay.
 */
export async function removeOldBackups(
  disk: Disk,
  folder: string,
  { keep, made }: { readonly keep: number; readonly made: string },
): Promise<readonly string[]> {
  const others = (await disk.list(folder)).filter((name) => NAME.test(name) && name !== made).sort();
  let complete = 1;
  const removed: string[] = [];
  for (const name of others.reverse()) {
    if (complete >= keep) removed.push(name);
    else if (await isCompleteSnapshotFile(disk, join(folder, name))) complete++;
  }
  for (const name of removed) await disk.remove(join(folder, name));
  return removed;
}
