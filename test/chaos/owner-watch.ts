/** [pure] Compares successive listings of SNAT port ranges: no range may change its owner without a rest. */
import type { OwnedPorts } from "../../sandbox/control/manager-api.js";
import { changedOwners } from "../../sandbox/ownership.js";

/** Listings that are further apart in ms cannot be compared: a released range may have rested in between. */
const COMPARABLE_MS = 100_000;
/** The same for ranges of Host Agents, which rest for 5 s after a release. */
const COMPARABLE_OF_AGENTS_MS = 4_000;
const AGENT_HOST = /^host-\d+$/;

export class OwnerWatch {
  /** One line per range whose owner changed too early. */
  readonly changed: string[] = [];
  #last: { readonly blocks: readonly OwnedPorts[]; readonly askedMs: number } | null = null;

  /** Begins anew after a restore, which forgets who has released a range. */
  restored(): void {
    this.#last = null;
  }

  /** `askedMs` and `answeredMs`: the state of the listing is from between them. */
  seen(blocks: readonly OwnedPorts[], askedMs: number, answeredMs: number): void {
    const apartMs = answeredMs - (this.#last?.askedMs ?? 0);
    const comparable = (this.#last?.blocks ?? []).filter(
      ({ host }) => apartMs < (AGENT_HOST.test(host) ? COMPARABLE_OF_AGENTS_MS : COMPARABLE_MS),
    );
    this.changed.push(...changedOwners(comparable, blocks));
    this.#last = { blocks, askedMs };
  }
}
