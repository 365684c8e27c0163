/**
 * Reads term and vote at start from the file's two slots and the store's copy.
 *
 * (O2) The newest generation among them is valid. File and copy are written in parallel, and a vote is sent only
 * when both are durable. A difference of one write is therefore an interrupted write. They are made equal before
 * anything else, because two interrupted writes in a row would look like a loss.
 */
import type { Term } from "../../../lib/core/brands.js";
import type { HardStateFile, StoredHardState } from "./hard-state-file.js";

export interface JudgedHardState {
  readonly hardState: StoredHardState;
  /** Reason why earlier votes are unknown, so that this node id may never vote again; null: they are known. */
  readonly lost: string | null;
  /** Reason why the store must have lost records, or null. */
  readonly damage: string | null;
  /** Harmless problem that was found, as a log message; null: none. */
  readonly finding: string | null;
}

const INTERRUPTED = "was one write behind (interrupted, or lost by the disk) and is made equal";

export function judgeHardState(file: HardStateFile, copy: StoredHardState | null): JudgedHardState {
  const own = file.newest;
  if (own === null) {
    const hardState = copy ?? { generation: 1, term: 0 as Term, votedFor: null };
    return { ...harmless(hardState), lost: "the file with term and vote is missing or cannot be read" };
  }
  if (copy === null) return harmless(own);
  const ahead = own.generation - copy.generation;
  if (ahead === 0) {
    const same = own.term === copy.term && own.votedFor === copy.votedFor;
    return { ...harmless(own), lost: same ? null : "term and vote differ from their copy" };
  }
  if (ahead < -1) return { ...harmless(copy), lost: "the file with term and vote is older than its copy" };
  if (ahead > 1) return { ...harmless(own), damage: "the log's store is older than the file with term and vote" };
  return ahead > 0
    ? { ...harmless(own), finding: `the store's copy of term and vote ${INTERRUPTED}` }
    : { ...harmless(copy), finding: `the file with term and vote ${INTERRUPTED}` };
}

const harmless = (hardState: StoredHardState): JudgedHardState => ({
  hardState,
  lost: null,
  damage: null,
  finding: null,
});
