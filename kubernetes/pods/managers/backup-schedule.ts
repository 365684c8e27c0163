/** Schedules the site's backups: soon after a change of objects or backends, but hourly for SNAT ports and health. */
import type { Clock } from "../../../lib/runtime/env.js";
import { messageOf } from "../../api/api.js";
import { timestampOf } from "../../pause.js";
import type { Namespace } from "../namespace.js";
import { saveBackup } from "./backups.js";
import type { ManagerRecord } from "./record.js";
import type { ReplicaState, Site } from "./site.js";

/** Bounds of the time in ms between two backups. */
const GAP_MS = { min: 5_000, max: 3_600_000 };
/** Limit of the mean rate at which backups are written. etcd keeps every version for some minutes. */
const BYTES_PER_MS = 20;

export class BackupSchedule {
  readonly #clock: Clock;
  readonly #namespace: Namespace;
  readonly #site: Site;
  #changes = 0;
  #saved = { changes: -1, outline: "", atMs: -Infinity, gapMs: GAP_MS.min };
  #failure: { readonly text: string; readonly sinceMs: number } | null = null;

  constructor(clock: Clock, namespace: Namespace, site: Site) {
    this.#clock = clock;
    this.#namespace = namespace;
    this.#site = site;
  }

  get isPending(): boolean {
    return this.#saved.changes !== this.#changes;
  }

  /** Cause of the last failure, and the time of the first one in a row. Null: the last attempt has succeeded. */
  get failure() {
    return this.#failure;
  }

  changed(): void {
    this.#changes++;
  }

  /** Requests a backup after the minimum gap. The returned function tells whether that backup has been made. */
  request(): () => boolean {
    this.#saved.gapMs = GAP_MS.min;
    const change = ++this.#changes;
    return () => this.#saved.changes >= change;
  }

  /** `isLast`: the keeper is stopping, so the gap since the last backup is ignored. */
  async saveIfDue(record: ManagerRecord, isLast = false): Promise<void> {
    const ageMs = this.#clock.nowMs() - this.#saved.atMs;
    if (ageMs < this.#saved.gapMs && !isLast) return;
    const changes = this.#changes;
    const state = await this.#site.newest();
    if (state === null) return;
    const outline = `${state.epoch} ${record.nextId} ${state.outline}`;
    if (!this.isPending && outline === this.#saved.outline && ageMs < GAP_MS.max) return;
    this.#saved = { ...this.#saved, changes: -1, atMs: this.#clock.nowMs() }; // a retry also waits for the gap
    const gapMs = Math.max(GAP_MS.min, (await this.save(state, record)) / BYTES_PER_MS);
    this.#saved = { changes, outline, atMs: this.#clock.nowMs(), gapMs };
  }

  /** Downloads and stores a backup. Resolves with its size in bytes. */
  async save(state: ReplicaState, { nextId }: ManagerRecord): Promise<number> {
    const { clusterId, epoch, index } = state;
    const facts = { clusterId, epoch, index, nextId, savedAt: timestampOf(this.#clock) };
    try {
      const bytes = await state.download();
      await saveBackup(this.#namespace, facts, bytes);
      this.#failure = null;
      return bytes.length;
    } catch (cause) {
      // Mask the backup's random name, or each failed attempt would be reported as a new problem.
      const text = `the site cannot be backed up: ${messageOf(cause).replaceAll(/(?<=ananta-backup-)[\w-]+/g, "*")}`;
      this.#failure = { text, sinceMs: this.#failure?.sinceMs ?? this.#clock.nowMs() };
      throw new Error(text, { cause });
    }
  }
}
