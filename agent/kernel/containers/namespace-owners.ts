/**
 * Finds the pod or container that a network namespace belongs to: the owner of its oldest process.
 *
 * The namespace of each process is cached, so that a search costs little more than listing /proc. The cache can be
 * wrong in two cases. A runtime first starts a process and then moves it, so new processes are looked up again. Rarer
 * cases, such as a reused process id, end when the cache expires.
 */
import { readdirSync, readFileSync } from "node:fs";
import { orNull } from "../../../lib/core/errors.js";
import { type Owner, ownerIn, ownersIn } from "./cgroups.js";

/** Time in ms for which a new process may still change its namespace. */
const SETTLING_MS = 2_000;

/** A process of a namespace, and its owner. */
export interface Witness extends Owner {
  readonly pid: number;
}

export class NamespaceOwners {
  readonly #namespaceOf: (pid: number) => number | null;
  /** Pods and containers that contain this process, as on a node that is a container. They are not backends. */
  readonly #enclosing = new Set(ownersIn(read("self", "cgroup")).map(({ identity }) => identity));
  #known = new Map<number, { readonly namespace: number | null; readonly seenAtMs: number }>();
  #askedAllAtMs = -Infinity;

  constructor(namespaceOf: (pid: number) => number | null) {
    this.#namespaceOf = namespaceOf;
  }

  /** Returns the oldest process with an owner in each namespace. `trustMs`: maximum age of the cache. */
  search(namespaces: ReadonlySet<number>, nowMs: number, trustMs: number): ReadonlyMap<number, Witness> {
    const before = this.#known;
    const asksAll = nowMs - this.#askedAllAtMs >= trustMs;
    if (asksAll) this.#askedAllAtMs = nowMs;
    this.#known = new Map();
    const oldest = new Map<number, Witness & { readonly startTicks: number }>();
    for (const pid of readdirSync("/proc").map(Number).filter(Number.isInteger)) {
      const known = before.get(pid);
      const seenAtMs = known?.seenAtMs ?? (before.size === 0 ? -Infinity : nowMs);
      const isTrusted = known !== undefined && !asksAll && nowMs - seenAtMs >= SETTLING_MS;
      const namespace = isTrusted ? known.namespace : this.#namespaceOf(pid);
      this.#known.set(pid, { namespace, seenAtMs });
      if (namespace === null || !namespaces.has(namespace)) continue;
      const owner = this.#ownerOf(pid, namespace);
      const startTicks = startTicksOf(pid);
      if (owner !== null && startTicks < (oldest.get(namespace)?.startTicks ?? Infinity))
        oldest.set(namespace, { ...owner, pid, startTicks });
    }
    return oldest;
  }

  /** True if the process is still in the namespace, with the same owner. */
  confirms({ pid, identity }: Witness, namespace: number): boolean {
    return this.#ownerOf(pid, namespace)?.identity === identity;
  }

  #ownerOf(pid: number, namespace: number): Owner | null {
    const owner = ownerIn(read(pid, "cgroup"), this.#enclosing);
    return owner !== null && this.#namespaceOf(pid) === namespace ? owner : null;
  }
}

/** Reads a file of /proc/PID. Returns "" if the process has ended. */
function read(pid: number | "self", file: string): string {
  return orNull(() => readFileSync(`/proc/${pid}/${file}`, "latin1")) ?? "";
}

/** Start time in clock ticks: field 22 of proc_pid_stat(5), the 20th after the name. NaN: the process has ended. */
function startTicksOf(pid: number): number {
  const stat = read(pid, "stat");
  return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[19]);
}
