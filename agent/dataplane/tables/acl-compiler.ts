/**
 * Compiles security groups to ACLs for the kernel. In a group the first matching rule decides, and in an ACL the
 * longest prefix. The two agree once shadowed rules, whose prefix lies within that of an earlier rule, are left out.
 */
import { type Acl, ACL_ENTRIES_MAX, OPEN } from "../../../lib/dataplane/acl.js";
import { NO_ADDRESS } from "./addresses.js";
import { includesPrefix, parsePrefix, type Prefix } from "./prefix-list.js";
import { matchesService, type NewFlow, type SecurityDirection, type SecurityGroups } from "./security-groups.js";

/** Flows that differ only in the address of their peer. */
export interface Service extends Pick<NewFlow, "protocol" | "port" | "through"> {
  readonly isIpv6: boolean;
}

const ALL_IPV4 = parsePrefix("0.0.0.0/0")!;
const ALL_IPV6 = parsePrefix("::/0")!;

/** Compiles ACLs for one version of the groups. */
export class AclCompiler {
  readonly #groups: SecurityGroups;
  readonly #direction: SecurityDirection;
  readonly #compiled = new Map<string, Acl | null>();
  /** Results of `edgesOf`, by the names of the groups. */
  readonly #edges = new Map<string, readonly number[]>();
  /**
   * Number of rules that may still be compiled. It bounds the time for which packets wait, and the size of all ACLs.
   */
  #budget = ACL_ENTRIES_MAX;

  constructor(groups: SecurityGroups, direction: SecurityDirection = "in") {
    this.#direction = direction;
    this.#groups = groups;
  }

  /** Returns the ACL that the groups in `named` have for a service. Null: the host has too many rules. */
  compile(named: readonly string[], service: Service): Acl | null {
    if (named.length === 0) return OPEN;
    const name = JSON.stringify([named, { ...service, port: this.#firstLike(named, service.port) }]);
    return this.#compiled.getOrInsertComputed(name, () => this.#compile(named, service));
  }

  /** Returns an ACL that also allows these prefixes. Null: the host has too many rules. */
  widen(acl: Acl, prefixes: readonly string[]): Acl | null {
    if (acl === OPEN) return OPEN;
    const wide = [...acl, ...prefixes.map((prefix) => ({ prefix, allows: true }))];
    const name = JSON.stringify(wide);
    return this.#compiled.getOrInsertComputed(name, () => ((this.#budget -= wide.length) < 0 ? null : wide));
  }

  /** Returns the ports at which a rule of these groups begins or ceases to match. */
  edgesOf(named: readonly string[]): readonly number[] {
    const key = named.join(" ");
    const edges = this.#edges.get(key) ?? [
      ...new Set(this.#groups.rulesOf(named)?.flatMap(({ ports }) => ports.flatMap(([low, high]) => [low, high + 1]))),
    ];
    this.#edges.set(key, edges);
    return edges;
  }

  /** Returns the first port of the interval around `port` in which the same rules match. Its ports share an ACL. */
  #firstLike(named: readonly string[], port: number): number {
    return this.edgesOf(named).reduce((first, edge) => (edge <= port && edge > first ? edge : first), 0);
  }

  #compile(named: readonly string[], { isIpv6, ...service }: Service): Acl | null {
    const all = this.#groups.rulesOf(named);
    if (all === null) return []; // (G2)
    if (all.length > this.#budget) return null;
    this.#budget -= all.length;
    const rules = all.filter(({ direction }) => direction === this.#direction);
    if (rules.length === 0) return OPEN; // (G1)
    const flow: NewFlow = { ...service, direction: this.#direction, peer: NO_ADDRESS, isHealthCheck: false };
    const everybody = isIpv6 ? ALL_IPV6 : ALL_IPV4;
    const deciding: { readonly prefix: Prefix; readonly allows: boolean }[] = [];
    for (const rule of rules) {
      const prefix = rule.prefix ?? (rule.matchesPeer(flow) ? everybody : null);
      if (prefix?.isIpv6 !== isIpv6 || !matchesService(rule, flow)) continue;
      if (!deciding.some((earlier) => includesPrefix(earlier.prefix, prefix)))
        deciding.push({ prefix, allows: rule.allows });
    }
    return deciding.map(({ prefix, allows }) => ({ prefix: prefix.text, allows }));
  }
}
