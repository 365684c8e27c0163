/**
 * All faults. Each one begins, lasts, and is repaired before the next one begins, so that at most a minority of the
 * Managers fails at once. Only the long pause, and sometimes the death of the leader, runs in parallel with others.
 */
import { CLOCK_FAULTS } from "./faults/clocks.js";
import { DATA_PATH_FAULTS } from "./faults/data-path.js";
import { DISK_FAULTS } from "./faults/disks.js";
import { EDITS } from "./faults/edits.js";
import { FAILING_DISK_FAULTS } from "./faults/failing-disks.js";
import type { Fault } from "./faults/fault.js";
import { FENCING_FAULTS } from "./faults/fencing.js";
import { FILTER_FAULTS } from "./faults/filters.js";
import { KEY_FAULTS } from "./faults/keys.js";
import { LINK_FAULTS } from "./faults/links.js";
import { MANAGER_FAULTS } from "./faults/managers.js";
import { MEMBER_FAULTS } from "./faults/members.js";
import { RESTORE } from "./faults/restore.js";
import { SNAPSHOT_FAULTS } from "./faults/snapshots.js";

/** All faults except killing the leader, which is injected between them. */
export const OTHER_FAULTS: readonly Fault[] = [
  ...MANAGER_FAULTS,
  ...LINK_FAULTS,
  ...DATA_PATH_FAULTS,
  ...DISK_FAULTS,
  ...EDITS,
];

/** Faults that only `--all` has. They need joined servers. */
export const HEAVY_FAULTS: readonly Fault[] = [
  ...MEMBER_FAULTS,
  RESTORE,
  ...KEY_FAULTS,
  ...CLOCK_FAULTS,
  ...FAILING_DISK_FAULTS,
  ...SNAPSHOT_FAULTS,
  ...FILTER_FAULTS,
  ...FENCING_FAULTS,
];
