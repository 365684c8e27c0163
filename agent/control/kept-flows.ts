/**
 * Files with copies of this host's open flows (`flows/flow-copy.ts`) and of the records of ended ones
 * (`records/ended-flows.ts`).
 *
 *     every 20 ms: changed part --one write at a time, not synced--> file --next start--> flows
 *
 * Writes are not synced: the file must survive the process, but not a crash of the server, which ends the connections
 * of its backends, too.
 */
import { crc32 } from "node:zlib";
import { AnantaError } from "../../lib/core/errors.js";
import type { Disk, DiskFile, Log } from "../../lib/runtime/env.js";
import type { AgentDataplane } from "../dataplane/agent-dataplane.js";
import type { ChangedPart } from "../dataplane/flows/flow-copy.js";

/** Pause in ms before a failed write is repeated. */
const RETRY_MS = 1_000;

export interface CopiedFlows {
  /** Name of the file in the agent's folder. */
  readonly file: string;
  /** Version of the records. Records of other versions are not used. */
  readonly format: number;
  /** Consequence of a failed write, for the log. */
  readonly loss: string;
  /** Restores the flows from the file's bytes. `seed`: checksum seed, derived from the format and the cluster id. */
  inherit(copy: Uint8Array, seed: number): void;
  /** Returns a part that has changed, or null. `isLast`: the process ends. */
  changes(nowMs: number, isLast: boolean): ChangedPart | null;
}

/** Returns the copies that an agent keeps: of its open flows, and of ended ones if it has records. */
export function copiesOf(dataplane: AgentDataplane, { flowRecords }: { readonly flowRecords: number }): CopiedFlows[] {
  const open: CopiedFlows = {
    file: "flows",
    format: 1,
    loss: "some open flows may end when the agent restarts",
    inherit: (bytes, seed) => dataplane.inheritFlows(bytes, seed),
    changes: (nowMs, isLast) => dataplane.copyFlows(nowMs, isLast),
  };
  const ended: CopiedFlows = {
    file: "ended-flows",
    format: 1,
    loss: "records of ended flows are lost when the agent restarts",
    inherit: (bytes, seed) => dataplane.records.inherit(bytes, seed),
    changes: () => dataplane.records.changes(),
  };
  return flowRecords > 0 ? [open, ended] : [open];
}

export class KeptFlows {
  readonly #file: DiskFile;
  readonly #flows: CopiedFlows;
  readonly #log: Log;
  /** Part that is being written, or whose write has failed. */
  #part: ChangedPart | null = null;
  #writing: Promise<void> | null = null;
  #retryAtMs = 0;
  #hasFailed = false;

  private constructor(file: DiskFile, flows: CopiedFlows, log: Log) {
    this.#file = file;
    this.#flows = flows;
    this.#log = log;
  }

  /** Opens the file, and passes its flows to `flows`. Rejects with STORAGE_FAILED. */
  static async open(
    { disk, log }: { readonly disk: Disk; readonly log: Log },
    folder: string,
    { clusterId, flows }: { readonly clusterId: string; readonly flows: CopiedFlows },
  ): Promise<KeptFlows> {
    const file = await disk.openFile(`${folder}/${flows.file}`);
    const bytes = await file.readAt(0, await file.size());
    flows.inherit(bytes, crc32(`${flows.format}/${clusterId}`)); // ids of DIPs are valid in one cluster
    return new KeptFlows(file, flows, log);
  }

  /** Writes the next changes, unless a write is in progress. Call it every 20 ms. */
  tick(nowMs: number): void {
    if (this.#writing !== null || nowMs < this.#retryAtMs) return;
    this.#part ??= this.#flows.changes(nowMs, false);
    if (this.#part !== null) this.#writing = this.#write(this.#part, nowMs);
  }

  /** Writes all changes, and closes the file. */
  async close(nowMs: number): Promise<void> {
    await this.#writing;
    if (this.#part !== null) await this.#write(this.#part, nowMs);
    while (!this.#hasFailed && (this.#part = this.#flows.changes(nowMs, true)) !== null)
      await this.#write(this.#part, nowMs);
    await this.#file.close();
  }

  async #write(part: ChangedPart, nowMs: number): Promise<void> {
    try {
      await this.#file.writeAt(part.offset, part.bytes);
      this.#part = null;
      this.#hasFailed = false;
    } catch (caught) {
      this.#retryAtMs = nowMs + RETRY_MS;
      if (!this.#hasFailed)
        this.#log.error(`${this.#flows.file} cannot be written to disk: ${this.#flows.loss}`, {
          reason: AnantaError.from(caught).message,
        });
      this.#hasFailed = true;
    }
    this.#writing = null;
  }
}
