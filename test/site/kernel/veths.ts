/** Interfaces for the backends of virtual hosts. A test run of a program needs one that exists, and never uses it. */
import { execFileSync } from "node:child_process";
import { enterOwnNetwork } from "../../kit/own-network.js";

/** Index of the interface of a host's first backend. All hosts share these interfaces. */
export const FIRST_VETH = 1_000;
/** Number of veth pairs that one command creates. */
const PAIRS = 16;

let count = 0;

/** Returns the index of the interface of a host's nth backend, from 0. */
export function vethAt(n: number): number {
  if (count === 0) enterOwnNetwork();
  for (; count <= n; count += 2 * PAIRS) {
    const end = (at: number): string => `name cable${count + at} index ${FIRST_VETH + count + at}`;
    const pairs = Array.from({ length: PAIRS }, (_, at) => `link add ${end(2 * at)} type veth peer ${end(2 * at + 1)}`);
    execFileSync("ip", ["-batch", "-"], { input: `${pairs.join("\n")}\n` });
  }
  return FIRST_VETH + n;
}
