/** Interfaces for the backends of virtual hosts. A test run of a program needs one that exists, and never uses it. */
import { enterOwnNetwork, ip } from "../../kit/own-network.js";

const FIRST_INDEX = 1_000;

let count = 0;

/** Returns the index of the interface of a host's nth backend, from 0. All hosts share these interfaces. */
export function cableAt(n: number): number {
  if (count === 0) enterOwnNetwork();
  for (; count <= n; count += 2) {
    const [near, far] = [count, count + 1].map((each) => `name cable${each} index ${FIRST_INDEX + each}`);
    ip(`link add ${near} type veth peer ${far}`);
  }
  return FIRST_INDEX + n;
}
