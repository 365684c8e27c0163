/** Measures the JavaScript heap memory that a piece of code allocates, as V8 reports it. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { spreadOf } from "./statistics.js";

const LOOKS = 51;

setFlagsFromString("--expose-gc");
/** Collects all garbage, so that earlier allocations do not affect the next measurement. */
export const collectGarbage = runInNewContext("gc") as () => void;

/**
 * Bytes of JavaScript heap that one call of `body` allocates: the median growth between two measurements, minus the
 * cost of measuring. The median excludes background compilation by V8, which uses the same heap.
 *
 * @param times calls of `body` between two measurements: few enough that they do not fill the young generation
 */
export function bytesAllocated(body: () => void, times: number): number {
  collectGarbage();
  const growth = (turn: () => void): number => {
    const grown: number[] = [];
    for (let look = 0; look < LOOKS; look++) {
      const before = process.memoryUsage().heapUsed;
      turn();
      grown.push(process.memoryUsage().heapUsed - before);
    }
    return spreadOf(grown).median;
  };
  const idle = growth(() => undefined);
  const busy = growth(() => {
    for (let i = 0; i < times; i++) body();
  });
  return Math.max(0, busy - idle) / times;
}
