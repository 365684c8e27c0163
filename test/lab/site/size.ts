/** Number of MUXes and Managers of the site, and its kind of network. `up` stores them for later commands. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { inFolder } from "./plan.js";

export interface Size {
  readonly muxes: number;
  readonly managers: number;
  /** "switch": the lab's own network. "star": one router with a cable to each server, for benchmarks. */
  readonly wiring: "switch" | "star";
}

const file = inFolder("size.json");

export const saveSize = (size: Size): void => writeFileSync(file, JSON.stringify(size));

/** Throws if no site is up. */
export function siteSize(): Size {
  if (!existsSync(file)) throw new Error("there is no lab; npm run lab -- up makes one");
  return JSON.parse(readFileSync(file, "utf8")) as Size;
}

const upTo = (count: number): readonly number[] => Array.from({ length: count }, (_, at) => at + 1);

export const muxCount = (): number => siteSize().muxes;
export const muxNumbers = (): readonly number[] => upTo(muxCount());
export const managerNumbers = (): readonly number[] => upTo(siteSize().managers);
