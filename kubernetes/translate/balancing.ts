/** [pure] Annotations that control how a Service's TCP connections are balanced. An invalid one counts as absent. */
import { given } from "../../lib/core/present.js";
import { CONNECTIONS_MAX, SLOW_START_SECONDS_MAX } from "../../lib/objects/backend-pool.js";
import type { Problem } from "./placement.js";
import type { PoolSpec } from "./pools.js";
import { ANNOTATIONS, type Service } from "./resources.js";

interface Balancing {
  /** Fields that differ from their defaults. `maxConnections` is for each member. */
  readonly fields: Pick<PoolSpec, "balance" | "redispatch" | "slowStartSeconds"> & { readonly maxConnections?: number };
  readonly problem: Problem | null;
}

type Name = keyof Service["balancing"];

export function readBalancing({ balancing }: Service): Balancing {
  const problems: Problem[] = [];
  const read = (name: Name, wanted: string, isValid: (text: string) => boolean): string => {
    const text = balancing[name];
    if (text === "" || isValid(text)) return text;
    problems.push({ reason: "InvalidBalancing", message: `${ANNOTATIONS[name]} is ${wanted}, not "${text}"` });
    return "";
  };
  const word = (name: Name, ...words: readonly string[]): string =>
    read(name, words.join(" or "), (text) => words.includes(text));
  const number = (name: Name, max: number): number =>
    Number(read(name, `a number from 0 to ${max}`, (text) => /^[0-9]+$/.test(text) && Number(text) <= max));
  const fields = given({
    balance: word("balance", "hash", "least-connections") === "least-connections" ? "leastConnections" : null,
    redispatch: word("redispatch", "true", "false") === "false" ? false : null,
    slowStartSeconds: number("slowStartSeconds", SLOW_START_SECONDS_MAX) || null,
    maxConnections: number("maxConnections", CONNECTIONS_MAX) || null,
  });
  return { fields, problem: problems[0] ?? null };
}

/** True if the Service has balancing settings, and so cannot share a pool with other Services. */
export const hasOwnBalancing = (service: Service): boolean => Object.keys(readBalancing(service).fields).length > 0;

export function withBalancing(spec: PoolSpec, service: Service): PoolSpec {
  const { maxConnections, ...fields } = readBalancing(service).fields;
  if (maxConnections === undefined) return { ...spec, ...fields };
  return { ...spec, ...fields, members: (spec.members ?? []).map((member) => ({ ...member, maxConnections })) };
}
