/**
 * [pure] The backends of this host, and the mapping from the DIPs of a view to these backends.
 *
 * (N1) A DIP of the view maps to a backend only if their identities are equal. The view may be stale: the Managers may
 *      be unreachable while a new pod gets the address of a deleted one.
 * (N2) A backend that left and has returned is not served until the view reflects a list from after it left. The
 *      Managers may have reclaimed its ports in between, and an older view would still show them.
 */
import type { HostDipItem } from "../../lib/dataplane/host-items.js";
import { carrierOf, type DipConfig } from "../config.js";

type Backend = Pick<DipConfig, "tenant" | "address" | "identity">;

const addressKey = ({ tenant, address }: Backend): string => `${tenant}/${address}`;
const backendKey = (backend: Backend): string => `${addressKey(backend)}/${backend.identity ?? ""}`;

/** True if two configurations differ in nothing that affects how packets reach the backend. */
const hasSamePath = (a: DipConfig, b: DipConfig): boolean =>
  a.identity === b.identity && a.locator === b.locator && a.nic === b.nic && a.routed === b.routed && a.mac === b.mac;

export class Backends {
  /** Revision of the current list of backends, from 1. */
  revision = 1;
  /** The list as it was given, for the Managers. */
  declared: readonly DipConfig[];
  /** A backend keeps its object while only its name changes, because the io knows backends by their objects. */
  #byAddress: ReadonlyMap<string, DipConfig>;
  /** For each backend that has left, the revision of the first list without it (N2). */
  readonly #left = new Map<string, number>();

  constructor(dips: readonly DipConfig[]) {
    this.declared = dips;
    this.#byAddress = new Map(dips.map((dip) => [addressKey(dip), dip]));
  }

  all(): readonly DipConfig[] {
    return [...this.#byAddress.values()];
  }

  hasAddress(backend: Backend): boolean {
    return this.#byAddress.has(addressKey(backend));
  }

  /** Replaces the list. Returns null if it is unchanged. `hasLost`: a backend has left, or its path has changed. */
  set(dips: readonly DipConfig[]): { readonly hasLost: boolean } | null {
    const before = new Map(this.declared.map((dip) => [addressKey(dip), dip]));
    const isKnown = (dip: DipConfig): boolean => {
      const known = before.get(addressKey(dip));
      return known !== undefined && hasSamePath(known, dip) && known.name === dip.name;
    };
    if (dips.length === this.declared.length && dips.every(isKnown)) return null;
    this.revision++;
    const now = new Map<string, DipConfig>();
    for (const dip of dips) {
      const known = this.#byAddress.get(addressKey(dip));
      now.set(addressKey(dip), known !== undefined && hasSamePath(known, dip) ? known : dip);
    }
    const lost = this.all().filter((dip) => now.get(addressKey(dip)) !== dip);
    for (const dip of lost) {
      const next = now.get(addressKey(dip));
      if (next === undefined || next.identity !== dip.identity) this.#left.set(backendKey(dip), this.revision);
    }
    this.declared = dips;
    this.#byAddress = now;
    return { hasLost: lost.length > 0 };
  }

  /** Returns the DIP's backend (a carrier DIP's is the server), or null. Identities exist from feature level 8 on. */
  backendOf(dip: HostDipItem): DipConfig | null {
    if (dip.memberId !== undefined) return carrierOf(this.all(), dip);
    const backend = this.#byAddress.get(addressKey(dip));
    if (backend === undefined || this.#left.has(backendKey(dip))) return null; // (N2)
    return dip.identity === undefined || dip.identity === backend.identity ? backend : null; // (N1)
  }

  /** Records that the view reflects the list `revision`. Returns true if results of `backendOf` may have changed. */
  settle(revision: number): boolean {
    const count = this.#left.size;
    for (const [key, leftAt] of this.#left) if (leftAt <= revision) this.#left.delete(key);
    return this.#left.size < count;
  }
}
