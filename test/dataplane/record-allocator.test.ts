import { expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { BLOCK_RECORDS, HEAP_MEMORY, NO_RECORD, RecordAllocator } from "../../lib/dataplane/record-allocator.js";
import { NOT_FOUND, WordIndex } from "../../lib/dataplane/word-index.js";
import { SEED } from "../packet/packet-kit.js";

const CAPACITY = 4 * BLOCK_RECORDS + 100;

it(`a table that grows, shrinks and is trimmed keeps the fields and keys of its records (seed ${SEED})`, () => {
  const random = createRandom(SEED);
  const records = new RecordAllocator(CAPACITY);
  const [index, column] = [new WordIndex(records), records.column(Float64Array, 2)];
  const live: { readonly record: number; readonly key: number }[] = [];
  let keys = 0;
  for (const size of [CAPACITY, 10, 2 * BLOCK_RECORDS, BLOCK_RECORDS, CAPACITY, 0]) {
    while (live.length < size) {
      const [record, key] = [records.take(), ++keys];
      index.insert(record, mixWords(key, 0, 0, 0), key, 0, 0, 0);
      column[2 * record + 1] = key;
      live.push({ record, key });
    }
    if (size === CAPACITY) expect(records.take()).toBe(NO_RECORD);
    while (live.length > size) {
      const at = random.below(live.length);
      index.remove(live[at]!.record);
      records.free(live[at]!.record);
      live[at] = live.at(-1)!;
      live.pop();
    }
    records.trim();
    const find = (key: number): number => index.find(mixWords(key, 0, 0, 0), key, 0, 0, 0);
    const isIntact = ({ record, key }: (typeof live)[number]): boolean =>
      record < records.end && find(key) === record && column[2 * record + 1] === key;
    expect([live.filter((each) => !isIntact(each)), records.size, find(keys + 1)]).toEqual([[], size, NOT_FOUND]);
  }
  expect(records.end).toBe(BLOCK_RECORDS);
});

it("a table fills its lowest blocks first, and returns the memory of the empty ones that may go", () => {
  let discarded = 0;
  const records = new RecordAllocator(CAPACITY, { ...HEAP_MEMORY, discard: ({ length }) => (discarded += length) });
  for (let count = 0; count < CAPACITY; count++) records.take();
  for (let record = 5; record < 4 * BLOCK_RECORDS; record++) records.free(record);
  expect(records.take()).toBeLessThan(BLOCK_RECORDS);
  records.trim((first) => first !== BLOCK_RECORDS);
  expect([discarded, records.end]).toEqual([2 * BLOCK_RECORDS * Uint32Array.BYTES_PER_ELEMENT, CAPACITY]);
});
