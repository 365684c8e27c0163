/**
 * Steps the wall clock of one child by the number of ms in a file, while that exists. The machine's clock stays as it
 * is. `reroute.ts` installs it.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { nodeClock } from "../../lib/runtime/node/clock.js";

const LOOK_MS = 200;

/** File in which the child says by how many ms the product's clock is off. It proves that a step has an effect. */
export const shownFile = (file: string): string => `${file}.shown`;

export function installClockSteps(file: string): void {
  const realNow = Date.now.bind(Date);
  let stepMs = 0;
  Date.now = () => realNow() + stepMs;
  const look = (): void => {
    const wanted = stepIn(file);
    if (wanted === stepMs) return;
    stepMs = wanted;
    writeFileSync(`${file}.new`, String(nodeClock.wallMs() - realNow()));
    renameSync(`${file}.new`, shownFile(file));
  };
  look();
  setInterval(look, LOOK_MS).unref();
}

/** Returns the number in a file; 0: there is none. */
export function stepIn(file: string): number {
  try {
    return existsSync(file) ? Number(readFileSync(file, "utf8")) : 0;
  } catch {
    return 0; // it has just been deleted
  }
}
