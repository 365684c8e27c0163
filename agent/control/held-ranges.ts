/**
 * Durable record of the port ranges that this host may be using.
 *
 *     grant --add, synced--> on disk --> in use             after a restart all ranges are declared that may be in use
 *     stop --remove, synced--> not on disk --> released     after a restart no range is declared that others may own
 *
 * (H1) A range is in this record, durably, before the first packet uses it.
 * (H2) A range is removed from it, durably, before its release is sent.
 *
 * There is one record per range: key "range/<vip>/<protocol>/<range>", value JSON {tenant, dip} after a CRC-32 of key
 * and value. A record that fails the check is dropped. Its range is then not declared, so it goes into quarantine and
 * nobody uses it.
 */
import { crc32 } from "node:zlib";
import { parseIpAddress } from "../../lib/core/address.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { PortProtocol } from "../../lib/dataplane/mux-items.js";
import { type Disk, type Log, type Store, SYNCED } from "../../lib/runtime/env.js";
import { heldBlocks, rangeName, type HeldBlock, type HeldRange } from "./held-range.js";

const PREFIX = "range/";
/** End of all keys with the prefix, since "0" follows "/". */
const PREFIX_END = "range0";
const CRC_BYTES = 4;

type Write =
  | { readonly type: "put"; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: "del"; readonly key: Uint8Array };

export class HeldRanges {
  readonly #store: Store;
  readonly #held: Map<string, HeldRange>;

  private constructor(store: Store, held: Map<string, HeldRange>) {
    this.#store = store;
    this.#held = held;
  }

  /** Rejects with STORAGE_LOCKED, STORAGE_DAMAGED or STORAGE_FAILED. */
  static async open(disk: Disk, folder: string, log: Log): Promise<HeldRanges> {
    await disk.makeFolder(folder);
    const held = new Map<string, HeldRange>();
    const store = await disk.openStore(`${folder}/held-ranges`, async (opened, keepCopy) => {
      const damaged: Write[] = [];
      for await (const [key, value] of opened.iterator({ gte: encode(PREFIX), lt: encode(PREFIX_END) })) {
        const range = decodeRecord(key, value);
        if (range === null) damaged.push({ type: "del", key });
        else held.set(rangeName(range), range);
      }
      if (damaged.length === 0) return;
      await keepCopy("records of held ranges fail their checksums");
      log.error("damaged records of held ranges: dropped, their ranges will rest in quarantine", {
        records: damaged.length,
      });
      await opened.batch(damaged, SYNCED);
    });
    return new HeldRanges(store, held);
  }

  get size(): number {
    return this.#held.size;
  }

  has(range: Pick<HeldRange, "vip" | "protocol" | "range">): boolean {
    return this.#held.has(rangeName(range));
  }

  get(range: Pick<HeldRange, "vip" | "protocol" | "range">): HeldRange | null {
    return this.#held.get(rangeName(range)) ?? null;
  }

  ranges(): Iterable<HeldRange> {
    return this.#held.values();
  }

  /** Returns the ranges as blocks, which the hello to a Manager declares. */
  blocks(): readonly HeldBlock[] {
    return heldBlocks(this.#held.values());
  }

  /** Resolves once the ranges are durable (H1). Rejects with STORAGE_FAILED; then none of them may be used. */
  async add(ranges: readonly HeldRange[]): Promise<void> {
    if (ranges.length === 0) return;
    await this.#write(ranges.map((range) => ({ type: "put" as const, key: keyOf(range), value: encodeRecord(range) })));
    for (const range of ranges) this.#held.set(rangeName(range), range);
  }

  /** Resolves once the removal is durable (H2). */
  async remove(ranges: readonly Pick<HeldRange, "vip" | "protocol" | "range">[]): Promise<void> {
    const present = ranges.filter((range) => this.has(range));
    if (present.length === 0) return;
    await this.#write(present.map((range) => ({ type: "del" as const, key: keyOf(range) })));
    for (const range of present) this.#held.delete(rangeName(range));
  }

  async close(): Promise<void> {
    await this.#store.close();
  }

  async #write(writes: readonly Write[]): Promise<void> {
    try {
      await this.#store.batch([...writes], SYNCED);
    } catch (caught) {
      throw new AnantaError("STORAGE_FAILED", "the record of held ranges cannot be written", {}, { cause: caught });
    }
  }
}

const encode = (text: string): Uint8Array => new TextEncoder().encode(text);
const keyOf = (range: Pick<HeldRange, "vip" | "protocol" | "range">): Uint8Array => encode(PREFIX + rangeName(range));

function encodeRecord(range: HeldRange): Uint8Array {
  const json = encode(JSON.stringify({ tenant: range.tenant, dip: range.dip }));
  const record = new Uint8Array(CRC_BYTES + json.length);
  record.set(json, CRC_BYTES);
  new DataView(record.buffer).setUint32(0, checksum(keyOf(range), json));
  return record;
}

function decodeRecord(key: Uint8Array, record: Uint8Array): HeldRange | null {
  if (record.length < CRC_BYTES) return null;
  const json = record.subarray(CRC_BYTES);
  const stored = new DataView(record.buffer, record.byteOffset).getUint32(0);
  if (stored !== checksum(key, json)) return null;
  const [vipText, protocol, range] = new TextDecoder().decode(key).slice(PREFIX.length).split("/");
  const { tenant, dip } = JSON.parse(new TextDecoder().decode(json)) as { tenant: string; dip: string };
  const vip = parseIpAddress(vipText ?? "");
  const dipAddress = parseIpAddress(dip);
  if (vip === null || dipAddress === null) return null;
  return { vip, protocol: Number(protocol) as PortProtocol, range: Number(range), tenant, dip: dipAddress };
}

const checksum = (key: Uint8Array, json: Uint8Array): number => crc32(json, crc32(key));
