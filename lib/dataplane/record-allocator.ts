/**
 * Allocates the record numbers of a table whose memory grows and shrinks with use. The fields of record r are at index
 * r of *columns*: typed arrays for the whole capacity, which occupy memory only where they are written.
 *
 * A new record comes from the lowest block that has room. The upper blocks therefore become empty when the table
 * shrinks, and `trim` releases their memory. Zeros must be a valid state of a free record.
 */
export const NO_RECORD = -1;
export const BLOCK_RECORDS = 16_384;

export interface TableMemory {
  /** Returns a zeroed buffer that occupies physical memory only where it is written. */
  reserve(bytes: number): ArrayBuffer;
  /** Releases the physical memory of a part of a reserved buffer. The part reads as zeros afterwards. */
  discard(part: Uint8Array): void;
}

/** Ordinary heap buffers. `discard` only zeroes them, and releases no memory. */
export const HEAP_MEMORY: TableMemory = {
  reserve: (bytes) => new ArrayBuffer(bytes),
  discard: (part) => void part.fill(0),
};

interface ColumnType<Column> {
  new (buffer: ArrayBuffer): Column;
  readonly BYTES_PER_ELEMENT: number;
}

export class RecordAllocator {
  readonly capacity: number;
  readonly memory: TableMemory;
  size = 0;
  /** All records in use have a number below this. */
  end = 0;
  readonly #columns: ArrayBuffer[] = [];
  /** Free lists: for each free record, the number of the next free one in its block, plus 1. */
  readonly #nextFree: Uint32Array;
  /** Per block: its first free record plus 1, and the numbers of records in use now and ever since its last trim. */
  readonly #blocks: { firstFree: number; used: number; touched: number }[];
  #lowest = 0;

  constructor(capacity: number, memory = HEAP_MEMORY) {
    this.capacity = capacity;
    this.memory = memory;
    const length = Math.ceil(capacity / BLOCK_RECORDS);
    this.#blocks = Array.from({ length }, () => ({ firstFree: 0, used: 0, touched: 0 }));
    this.#nextFree = this.column(Uint32Array);
  }

  /** Returns a new column with `width` elements for each record. */
  column<Column>(type: ColumnType<Column>, width = 1): Column {
    const buffer = this.memory.reserve(this.capacity * width * type.BYTES_PER_ELEMENT);
    this.#columns.push(buffer);
    return new type(buffer);
  }

  /** Returns a free record, or `NO_RECORD`. */
  take(): number {
    if (this.size === this.capacity) return NO_RECORD;
    while (this.#blocks[this.#lowest]!.used === BLOCK_RECORDS) this.#lowest++; // some block has room
    const block = this.#blocks[this.#lowest]!;
    this.size++;
    block.used++;
    if (block.firstFree === 0) {
      const fresh = this.#lowest * BLOCK_RECORDS + block.touched++;
      this.end = Math.max(this.end, fresh + 1);
      return fresh;
    }
    const record = block.firstFree - 1;
    block.firstFree = this.#nextFree[record]!;
    return record;
  }

  free(record: number): void {
    const number = (record / BLOCK_RECORDS) | 0;
    const block = this.#blocks[number]!; // a record in use has a block
    this.#nextFree[record] = block.firstFree;
    block.firstFree = record + 1;
    block.used--;
    this.size--;
    if (number < this.#lowest) this.#lowest = number;
  }

  /** Releases the memory of empty blocks, except block 0. `mayGo` gets a block's records [first, end) and can veto. */
  trim(mayGo: (first: number, end: number) => boolean = () => true): void {
    this.end = 0;
    for (const [number, block] of this.#blocks.entries()) {
      const first = number * BLOCK_RECORDS;
      const end = Math.min(first + BLOCK_RECORDS, this.capacity);
      if (number > 0 && block.used === 0 && block.touched > 0 && mayGo(first, end)) {
        block.firstFree = block.touched = 0;
        for (const buffer of this.#columns) {
          const bytes = buffer.byteLength / this.capacity;
          this.memory.discard(new Uint8Array(buffer, first * bytes, (end - first) * bytes));
        }
      }
      if (block.touched > 0) this.end = first + block.touched;
    }
  }
}
