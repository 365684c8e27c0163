/**
 * Addresses of the Managers, as the Managers report them after a change of their membership. The newest report wins.
 */

export interface ReportedManagers {
  readonly addresses?: readonly string[] | null;
  readonly clusterEpoch?: number | null;
  readonly index?: number | null;
  /** Certificate of the CA, if the site has rotated it. */
  readonly authority?: string | null;
  readonly featureLevel?: number | null;
}

export class ManagerList {
  readonly #changed: (addresses: readonly string[], told: ReportedManagers) => void;
  #clusterEpoch = 0;
  #index = 0;

  constructor(changed: (addresses: readonly string[], told: ReportedManagers) => void) {
    this.#changed = changed;
  }

  learn(told: ReportedManagers | null | undefined): void {
    const clusterEpoch = told?.clusterEpoch ?? 0;
    const index = told?.index ?? 0;
    const addresses = told?.addresses ?? [];
    if (addresses.length === 0 || clusterEpoch < this.#clusterEpoch) return;
    if (clusterEpoch === this.#clusterEpoch && index <= this.#index) return;
    this.#clusterEpoch = clusterEpoch;
    this.#index = index;
    this.#changed(addresses, { addresses, clusterEpoch, index });
  }
}
