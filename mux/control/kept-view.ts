/**
 * Copy of the MUX's view on disk. With it a MUX that starts while no Manager answers serves the VIPs again
 * (docs/internals/decisions/0055). There is one record for each page of SNAT ranges and for each other item, and a head
 * with position and digest.
 *
 * (K1) The head is written last. Items that do not match its digest are not used.
 * (K2) The copy is not used if the MUX has not run for `AGE_MAX_MS`, or has left the pool since.
 * (K3) After a disk failure the copy is no longer written, and the MUX keeps running.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { utf8 } from "../../lib/core/utf8.js";
import type { TableDelta } from "../../lib/dataplane/contract.js";
import { type MuxChange, type MuxItem, muxItemKey, muxStoreKey, muxStoreKeyOf } from "../../lib/dataplane/mux-items.js";
import type { Position } from "../../lib/dataplane/projection-receiver.js";
import { ProjectionStore, type StoreKey } from "../../lib/dataplane/projection-store.js";
import { decodeChecked, encodeChecked } from "../../lib/runtime/checked-json.js";
import { type Env, type Store, SYNCED, type Timer } from "../../lib/runtime/env.js";
import { RangePages, rangesOfPage } from "./range-pages.js";

/** Delay in ms before a write, because the view changes in bursts. */
const WRITE_DELAY_MS = 1_000;
/** Minimum delay in ms per record of the last write, so that constant changes leave the CPU to the packets. */
const DELAY_PER_RECORD_MS = 10;
const WRITE_DELAY_MAX_MS = 5_000;
/** Interval in ms at which the head is written while nothing changes. */
const REFRESH_MS = 600_000;
/** Maximum age in ms of a usable copy (K2). A day covers a power cut; later the VIPs may belong elsewhere. */
const AGE_MAX_MS = 86_400_000;
/** Number of records in one write: about a millisecond of work between two batches of packets. */
const RECORDS_PER_WRITE = 256;
/** Number of SNAT ranges in one write, also about a millisecond of work. */
const RANGES_PER_WRITE = 16_384;
/** Number of tries to open a locked store. After a restart by `RenewingMux`, the old MUX may still write to it. */
const OPEN_ATTEMPTS = 40;
const OPEN_PAUSE_MS = 25;
const FORMAT_VERSION = 1;
const HEAD_KEY = utf8("head");
const ITEM_PREFIX = "item/";
const PAGE_PREFIX = `${ITEM_PREFIX}ranges/`;
const ITEMS = { gte: utf8(ITEM_PREFIX), lt: utf8("item0") }; // "0" follows "/"

interface Head {
  readonly format: number;
  readonly clusterId: string;
  readonly position: Position;
  readonly digest: string;
  readonly wallMs: number;
}

export interface StoredView {
  readonly position: Position;
  readonly items: readonly MuxItem[];
}

type Write = { type: "put"; key: Uint8Array; value: Uint8Array } | { type: "del"; key: Uint8Array };

type KeptEnv = Pick<Env, "disk" | "clock" | "log">;

export class KeptView {
  readonly #env: KeptEnv;
  readonly #store: Store;
  readonly #clusterId: string;
  /** Whole view that replaces all records with the next write, or null. */
  #whole: readonly MuxItem[] | null = null;
  /** Unwritten changes on top of `#whole` or the disk, by key; null removes the item. */
  #changes = new Map<StoreKey, MuxItem | null>();
  /** Ranges as they are on disk. Only `#write` changes them. */
  #pages = new RangePages();
  #inForce: Pick<Head, "position" | "digest"> | null = null;
  #timer: Timer | null = null;
  #isDue = false;
  #delayMs = WRITE_DELAY_MS;
  #writing: Promise<void> | null = null;
  #isOver = false;

  private constructor(env: KeptEnv, store: Store, clusterId: string) {
    this.#env = env;
    this.#store = store;
    this.#clusterId = clusterId;
  }

  /** Returns null if the folder cannot be used (K3). */
  static async open(env: KeptEnv, folder: string, clusterId: string): Promise<KeptView | null> {
    for (let attempt = 1; ; attempt++) {
      try {
        await env.disk.makeFolder(folder);
        return new KeptView(env, await env.disk.openStore(`${folder}/view`), clusterId);
      } catch (caught) {
        const { code, message } = AnantaError.from(caught);
        if (code !== "STORAGE_LOCKED" || attempt === OPEN_ATTEMPTS) {
          env.log.error("the view cannot be kept on disk", { reason: message });
          return null;
        }
      }
      await new Promise<void>((resolve) => void env.clock.setTimer(OPEN_PAUSE_MS, resolve));
    }
  }

  /** Returns the position of the copy without reading its items, or null. Never rejects. */
  async position(): Promise<Position | null> {
    const head = await this.#head().catch(() => null);
    return typeof head === "string" ? null : (head?.position ?? null);
  }

  /** Returns null if there is no copy that can be used. Never rejects. */
  async read(): Promise<StoredView | null> {
    const found = await this.#read().catch((caught: unknown) => AnantaError.from(caught).message);
    if (typeof found !== "string") return found;
    this.#env.log.warn("the stored view is not used", { reason: found });
    return null;
  }

  /** Queues a delta that is in force for writing. The first delta must be a whole view. */
  follow(delta: TableDelta<MuxItem, MuxChange>, position: Position, digest: string): void {
    if (this.#isOver) return;
    this.#inForce = { position, digest };
    if (delta.kind === "snapshot") {
      this.#whole = [...delta.items];
      this.#changes.clear();
    } else
      for (const change of delta.changes) {
        if (change.op === "upsert") this.#changes.set(muxStoreKey(change.item), change.item);
        else this.#changes.set(muxStoreKeyOf(change.key), null);
      }
    if (this.#isDue) return;
    this.#isDue = true;
    if (this.#writing === null) this.#schedule();
  }

  /** `hasLeft`: the MUX has left the pool, so hosts would refuse its packets. The copy is then invalidated (K2). */
  async close(hasLeft: boolean): Promise<void> {
    await this.#writing;
    this.#timer?.cancel();
    if (!this.#isOver)
      await this.#orGiveUp(hasLeft ? this.#store.batch([{ type: "del", key: HEAD_KEY }], SYNCED) : this.#write());
    this.#isOver = true;
    await this.#store.close();
  }

  /** Returns the head, the reason why the copy is not used, or null for an empty folder. */
  async #head(): Promise<Head | string | null> {
    const bytes = await this.#store.get(HEAD_KEY);
    if (bytes === undefined) return null;
    const head = decodeChecked(bytes) as Head | null;
    if (head?.format !== FORMAT_VERSION) return "it is damaged, or of an unknown format";
    if (head.clusterId !== this.#clusterId) return "it is of another cluster";
    return this.#env.clock.wallMs() - head.wallMs > AGE_MAX_MS ? "it is older than a day" : head;
  }

  /** Returns the whole view, the reason why the copy is not used, or null for an empty folder. */
  async #read(): Promise<StoredView | string | null> {
    const head = await this.#head();
    if (head === null || typeof head === "string") return head;
    const items: MuxItem[] = [];
    for await (const [key, value] of this.#store.iterator(ITEMS)) {
      const name = new TextDecoder().decode(key);
      if (name.startsWith(PAGE_PREFIX)) {
        items.push(...rangesOfPage(Number(name.slice(PAGE_PREFIX.length)), value)); // the digest verifies them
        continue;
      }
      const item = decodeChecked(value) as MuxItem | null;
      if (item !== null) items.push(item);
    }
    const view = new ProjectionStore<MuxItem>(muxItemKey);
    view.commit(view.plan({ kind: "snapshot", items }));
    return view.digest() === head.digest ? { position: head.position, items } : "it is damaged or incomplete"; // (K1)
  }

  #schedule(): void {
    this.#timer?.cancel();
    this.#timer = this.#env.clock.setTimer(this.#isDue ? this.#delayMs : REFRESH_MS, () => {
      this.#writing = this.#orGiveUp(this.#write()).then(() => {
        this.#writing = null;
        if (!this.#isOver) this.#schedule();
      });
    });
  }

  async #write(): Promise<void> {
    const [whole, changes, inForce] = [this.#whole, this.#changes, this.#inForce];
    this.#whole = null;
    this.#changes = new Map();
    this.#isDue = false;
    if (inForce === null) return;
    if (whole !== null) {
      await this.#store.clear(ITEMS);
      this.#pages = new RangePages();
    }
    let batch = [];
    let written = 0;
    for (const record of recordsOf(entriesOf(whole ?? [], changes), this.#pages)) {
      if (record !== null) batch.push(record);
      if (batch.length < RECORDS_PER_WRITE && record !== null) continue;
      await this.#store.batch(batch, SYNCED);
      written += batch.length;
      batch = [];
    }
    this.#delayMs = Math.min(
      Math.max(WRITE_DELAY_MS, (written + batch.length) * DELAY_PER_RECORD_MS),
      WRITE_DELAY_MAX_MS,
    );
    const head: Head = {
      format: FORMAT_VERSION,
      clusterId: this.#clusterId,
      ...inForce,
      wallMs: this.#env.clock.wallMs(),
    };
    await this.#store.batch([...batch, { type: "put", key: HEAD_KEY, value: encodeChecked(head) }], SYNCED); // (K1)
  }

  /** Awaits a write. If it fails, logs the error and stops all further writes (K3). */
  async #orGiveUp(write: Promise<void>): Promise<void> {
    try {
      await write;
    } catch (caught) {
      this.#isOver = true;
      this.#env.log.error("the view cannot be kept on disk", { reason: AnantaError.from(caught).message });
    }
  }
}

function* entriesOf(
  whole: readonly MuxItem[],
  changes: ReadonlyMap<StoreKey, MuxItem | null>,
): Iterable<readonly [StoreKey, MuxItem | null]> {
  for (const item of whole) yield [muxStoreKey(item), item];
  yield* changes;
}

const recordOf = (name: string, value: Uint8Array | null): Write =>
  value === null ? { type: "del", key: utf8(name) } : { type: "put", key: utf8(name), value };

/** Yields the writes for `entries`, and updates `pages`. Yields null every `RANGES_PER_WRITE` ranges, for a pause. */
function* recordsOf(entries: Iterable<readonly [StoreKey, MuxItem | null]>, pages: RangePages): Iterable<Write | null> {
  function* changedPages(): Iterable<Write> {
    for (const [number, bytes] of pages.takeChanged()) yield recordOf(`${PAGE_PREFIX}${number}`, bytes);
  }
  let ranges = 0;
  for (const [key, item] of entries) {
    if (typeof key === "string") {
      yield recordOf(ITEM_PREFIX + key, item === null ? null : encodeChecked(item));
      continue;
    }
    pages.set(key, item?.kind === "snat" ? item.dipId : 0);
    if (++ranges % RANGES_PER_WRITE > 0) continue;
    yield* changedPages();
    yield null;
  }
  yield* changedPages();
}
