import { expect, test } from "vitest";
import { Fifo } from "../../lib/core/fifo.js";
import { createRandom } from "../../lib/core/random.js";

test("a Fifo behaves like an array, while it grows and after it has run empty", () => {
  const random = createRandom(1);
  const [fifo, array] = [new Fifo<number>(), [] as number[]];
  for (let step = 0; step < 4_000; step++) {
    if (random.below(4) < (step % 1_000 < 400 ? 3 : 1)) {
      fifo.push(step);
      array.push(step);
    } else if (random.below(8) === 0) expect(fifo.pop()).toBe(array.pop());
    else expect(fifo.shift()).toBe(array.shift());
    const position = random.below(array.length + 1);
    expect([fifo.length, fifo.at(position)]).toEqual([array.length, array[position]]);
  }
});
