import { expect, test } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { objectKey } from "../../../lib/objects/kinds.js";
import { DELETED_NAMES_MAX, LastGenerations } from "../../../manager/state/last-generations.js";
import { testSeed } from "../../kit/virtual-world.js";

test("no name has a generation twice, also if it was forgotten or came from a snapshot", () => {
  const random = createRandom(testSeed("last generations"));
  const highest = new Map<string, number>();
  const repeated: string[] = [];
  let table = new LastGenerations();
  for (let round = 0; round < 5; round++) {
    for (let step = 0; step < DELETED_NAMES_MAX; step++) {
      const ref = { kind: "Vip", tenant: "default", name: `v${random.below(2 * DELETED_NAMES_MAX)}` } as const;
      const first = table.take(ref);
      if (first <= (highest.get(ref.name) ?? 0)) repeated.push(ref.name);
      const last = first + random.below(3);
      highest.set(ref.name, last);
      table.put(objectKey(ref), last);
    }
    const stored = table.all();
    table = new LastGenerations();
    for (const entry of stored) table.put(...entry);
  }
  expect(repeated).toEqual([]);
  expect(table.all()).toHaveLength(DELETED_NAMES_MAX + 1);
});
