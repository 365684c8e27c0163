/**
 * [pure] Decides which client networks a host reports as unreachable. Members at other hosts are then preferred
 * (`lib/dataplane/serving-members.ts`).
 *
 * (N1) Only the server's own routes and link states count. A dead router affects all hosts, but each detects it at a
 *      different time, which would move flows needlessly.
 * (N2) A default route counts only once the host has had one. Many sites need none.
 * (N3) A route that has worked must be missing for `GRACE_MS`, because network managers replace routes in two steps.
 */

/** Time in ms for which a route must be missing before it is reported (N3). The report follows within a second. */
export const GRACE_MS = 1_000;

export class UnroutedSubnets {
  /** Time in ms at which each prefix lost its route. Infinity: it has a route. -Infinity: it never had one. */
  #lostAtMs: ReadonlyMap<string, number> = new Map();

  /** `hasRoute`: for the subnets with VIPs, and for the prefixes of length 0. Returns the prefixes to report. */
  update(hasRoute: ReadonlyMap<string, boolean>, nowMs: number): readonly string[] {
    const before = this.#lostAtMs;
    const lostAtMs = new Map<string, number>();
    for (const [prefix, isRouted] of hasRoute) {
      if (isRouted) lostAtMs.set(prefix, Infinity);
      else if (before.has(prefix)) lostAtMs.set(prefix, Math.min(before.get(prefix)!, nowMs));
      else if (!prefix.endsWith("/0")) lostAtMs.set(prefix, -Infinity); // (N2)
    }
    this.#lostAtMs = lostAtMs;
    return [...lostAtMs].flatMap(([prefix, atMs]) => (nowMs - atMs >= GRACE_MS ? prefix : [])); // (N3)
  }
}
