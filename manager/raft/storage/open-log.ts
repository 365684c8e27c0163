/**
 * Reads the store and the hard-state file at start, checks everything, and decides how much of it can be trusted.
 *
 *   empty, bootstrap                a new replica's folder: full rights
 *   empty, join                     a folder that votes once the membership names it
 *   empty, no bootstrap             term and vote are lost with the rest: never votes
 *   hard state unreadable           never votes
 *   hard state and its copy differ by more than one write: the store lost records
 *   the store holds fewer batches than the mark beside it: the store lost its newest records
 *   a block or snapshot is damaged, missing or out of order: truncate there
 *                                   -> keeps what is intact, votes only once it has caught up
 *
 * LevelDB applies a batch completely or not at all, so there are no half-written batches. An interrupted batch was
 * neither acknowledged nor marked, and is simply absent.
 *
 * (O1) Truncated blocks are deleted and the damage is recorded, durably, before the folder is used in any other way.
 * (O3) Only bytes that were read can be damaged. A read that fails ends the start, and a copy of the store is kept
 * before damage is removed from it.
 */
import type { LogIndex, Term } from "../../../lib/core/brands.js";
import { AnantaError, orNull } from "../../../lib/core/errors.js";
import type { Store } from "../../../lib/runtime/env.js";
import type { VotingRight } from "../core/types.js";
import { STORAGE_FORMAT, chunkSetOf, storedSnapshotOf, type Meta, type SnapshotRecord, type Tail } from "./facts.js";
import type { HardStateFile, StoredHardState } from "./hard-state-file.js";
import { HARD_STATE_KEY, META_KEY, RECEIVING_KEY, SNAPSHOT_KEY, TAIL_KEY } from "./keys.js";
import { endsAt, readBlocks, type BlockInfo } from "./open-blocks.js";
import { judgeHardState } from "./open-hard-state.js";
import { isDamage, putFacts, sealFacts, unsealFacts } from "./records.js";
import { clearOtherChunks, countWholeChunks, verifySnapshot } from "./snapshot-chunks.js";
import type { OpenedStorage } from "./storage.js";
import { SYNCED } from "./synced.js";

export interface FoundLog {
  readonly meta: Meta;
  readonly hardState: StoredHardState;
  readonly tail: Tail;
  readonly blocks: readonly BlockInfo[];
  readonly snapshot: SnapshotRecord | null;
  readonly receiving: SnapshotRecord | null;
  readonly opened: OpenedStorage;
}

/** Expected contents of the folder. */
export interface FolderOptions {
  /** Owner of the data. A folder of another owner is refused. */
  readonly owner: { readonly clusterId: string; readonly clusterEpoch: number; readonly nodeId: number };
  /** True formats an empty folder for a new replica, instead of treating it as lost state. */
  readonly bootstrap: boolean;
  /** Identity for an empty folder of a replica that joins a running cluster; null: it does not join. */
  readonly join?: string | null;
}

const NO_TAIL: Tail = { sequence: 0, lastIndex: 0 as LogIndex, chain: 0, snapshotIndex: 0 as LogIndex };

export async function openLog(
  store: Store,
  file: HardStateFile,
  options: FolderOptions,
  keepCopy: (reason: string) => Promise<void>,
): Promise<FoundLog> {
  const metaRecord = await store.get(META_KEY);
  if (metaRecord === undefined) await format(store, file, options);
  const { meta, damage: metaDamage } = await readMeta(store, options);
  const copy = await readFact<StoredHardState>(store, HARD_STATE_KEY, "the store's copy of term and vote");
  const judged = judgeHardState(file, copy.fact);
  const snapshot = await readSnapshot(store);
  const log = await readBlocks(store, snapshot.present);
  const stored = await readFact<Tail>(store, TAIL_KEY, "the record of where the log ends");
  const damage =
    metaDamage ?? copy.damage ?? judged.damage ?? snapshot.damage ?? log.damage ?? stored.damage ?? judgeTail();
  function judgeTail(): string | null {
    const { mark } = file;
    const tail = stored.fact ?? NO_TAIL;
    if (mark !== null && mark.sequence > tail.sequence)
      return `the log's store lost its newest batches: it ends at ${tail.lastIndex}, and ${mark.lastIndex} was durable`;
    return endsAt(tail, log.blocks, snapshot.present?.meta.index ?? (0 as LogIndex));
  }
  const found: Meta = { ...meta, lost: meta.lost ?? judged.lost, damage: meta.damage ?? damage };
  const tail: Tail =
    damage === null && stored.fact !== null
      ? stored.fact
      : {
          sequence: Math.max(stored.fact?.sequence ?? 0, file.mark?.sequence ?? 0) + 1,
          lastIndex: log.blocks.at(-1)?.lastIndex ?? snapshot.present?.meta.index ?? (0 as LogIndex),
          chain: log.blocks.at(-1)?.chain ?? stored.fact?.chain ?? 0,
          snapshotIndex: snapshot.present?.meta.index ?? (0 as LogIndex),
        };
  if (damage !== null) await keepCopy(damage); // (O3)
  if (found.lost !== meta.lost || damage !== null || log.cut.length > 0) {
    // (O1)
    const cut = log.cut.map((key) => ({ type: "del" as const, key }));
    const dropSnapshot = snapshot.damage === null ? [] : [{ type: "del" as const, key: SNAPSHOT_KEY }];
    const facts = [putFacts(META_KEY, found), putFacts(TAIL_KEY, tail)];
    await store.batch([...cut, ...dropSnapshot, ...facts], SYNCED);
  }
  await equalize(store, file, judged.hardState, copy.fact);
  const receiving = await readReceiving(store, snapshot.present);
  await clearOtherChunks(
    store,
    [snapshot.present, receiving.record].flatMap((record) => (record === null ? [] : [chunkSetOf(record)])),
  );
  return {
    meta: found,
    hardState: judged.hardState,
    tail,
    blocks: log.blocks,
    snapshot: snapshot.present,
    receiving: receiving.record,
    opened: {
      hardState: { term: judged.hardState.term, votedFor: judged.hardState.votedFor },
      snapshot: snapshot.present === null ? null : storedSnapshotOf(snapshot.present),
      receiving:
        receiving.record === null ? null : { snapshot: storedSnapshotOf(receiving.record), next: receiving.next },
      entries: log.entries,
      commitIndex: log.commitIndex,
      voting: votingRight(found),
      folder: found.folder,
      findings: [...file.findings, judged.finding, log.finding, receiving.finding].filter((line) => line !== null),
    },
  };
}

function votingRight(meta: Meta): VotingRight {
  if (meta.lost !== null) return { kind: "never", reason: meta.lost };
  if (meta.damage !== null) return { kind: "until-caught-up", reason: meta.damage };
  if (meta.folder === "") return { kind: "full" };
  return { kind: "until-named", reason: "it joined and is not known to the membership yet", folder: meta.folder };
}

/** Formats a store without a meta record: a new folder, an interrupted formatting, or a store that lost everything. */
async function format(store: Store, file: HardStateFile, { owner, bootstrap, join }: FolderOptions): Promise<void> {
  const newest = file.newest;
  const neverUsed = (file.unused || newest?.term === 0) && file.mark === null;
  const anything = await store.keys({ limit: 1 }).all();
  let lost: string | null = null;
  let damage: string | null = null;
  if (neverUsed && anything.length === 0) {
    if (!bootstrap && !join)
      lost = "the data folder was empty and this replica was told neither to bootstrap nor to join";
  } else damage = "the log's store lost its first record";
  const hardState: StoredHardState = newest ?? { generation: 1, term: 0 as Term, votedFor: null };
  if (file.unused) await file.write(hardState);
  const folder = lost === null && damage === null ? (join ?? "") : "";
  const meta: Meta = { format: STORAGE_FORMAT, ...owner, lost, damage, folder };
  const facts = [putFacts(META_KEY, meta), putFacts(HARD_STATE_KEY, hardState)];
  if (damage === null) facts.push(putFacts(TAIL_KEY, NO_TAIL));
  await store.batch(facts, SYNCED);
}

async function readMeta(
  store: Store,
  { owner }: FolderOptions,
): Promise<{ readonly meta: Meta; readonly damage: string | null }> {
  const record = (await store.get(META_KEY))!; // `format` has written it
  const meta = orNull(() => unsealFacts<Meta>(record));
  if (meta === null) {
    // The record said whether term and vote were ever lost. Without it the safe assumption is that they were.
    const lost = "the record that says whose data this is cannot be read";
    return { meta: { format: STORAGE_FORMAT, ...owner, lost, damage: null, folder: "" }, damage: lost };
  }
  const found: number = meta.format;
  if (found !== STORAGE_FORMAT) {
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `The data folder is of format ${found}; this program reads and writes format ${STORAGE_FORMAT}.`,
      { format: found },
    );
  }
  if (meta.clusterId !== owner.clusterId || meta.clusterEpoch !== owner.clusterEpoch || meta.nodeId !== owner.nodeId) {
    throw new AnantaError(
      "WRONG_CLUSTER",
      `The data folder belongs to node ${meta.nodeId} of cluster ${meta.clusterId} (epoch ${meta.clusterEpoch}), ` +
        `not to node ${owner.nodeId} of ${owner.clusterId} (epoch ${owner.clusterEpoch}).`,
    );
  }
  return { meta, damage: null };
}

async function readFact<Fact>(
  store: Store,
  key: Uint8Array,
  what: string,
): Promise<{ readonly fact: Fact | null; readonly damage: string | null }> {
  const record = await store.get(key);
  if (record === undefined) return { fact: null, damage: `${what} is missing` };
  const fact = orNull(() => unsealFacts<Fact>(record));
  return { fact, damage: fact === null ? `${what} cannot be read` : null };
}

/** (O2) of open-hard-state.ts: makes file and copy equal. */
async function equalize(
  store: Store,
  file: HardStateFile,
  hardState: StoredHardState,
  copy: StoredHardState | null,
): Promise<void> {
  if (hardState.generation > (file.newest?.generation ?? 0)) await file.write(hardState);
  if (hardState.generation !== copy?.generation) await store.put(HARD_STATE_KEY, sealFacts(hardState), SYNCED);
}

async function readSnapshot(
  store: Store,
): Promise<{ readonly present: SnapshotRecord | null; readonly damage: string | null }> {
  const record = await store.get(SNAPSHOT_KEY);
  if (record === undefined) return { present: null, damage: null };
  try {
    const present = unsealFacts<SnapshotRecord>(record);
    await verifySnapshot(store, present);
    return { present, damage: null };
  } catch (error) {
    if (!isDamage(error)) throw error; // (O3)
    return { present: null, damage: `the snapshot: ${error.message}` };
  }
}

/** Reads the transfer in progress. If it cannot be read, nothing is lost: the leader sends it again. */
async function readReceiving(
  store: Store,
  present: SnapshotRecord | null,
): Promise<{ readonly record: SnapshotRecord | null; readonly next: number; readonly finding: string | null }> {
  const none = { record: null, next: 0 };
  const sealed = await store.get(RECEIVING_KEY);
  if (sealed === undefined) return { ...none, finding: null };
  const record = orNull(() => unsealFacts<SnapshotRecord>(sealed));
  if (record === null)
    return { ...none, finding: "the record of a snapshot transfer cannot be read; the transfer starts again" };
  if (record.meta.index <= (present?.meta.index ?? 0)) return { ...none, finding: null };
  const { whole, damaged } = await countWholeChunks(store, record);
  const finding = damaged ? `chunk ${whole} of a snapshot transfer cannot be read; it is fetched again` : null;
  return { record, next: whole, finding };
}
