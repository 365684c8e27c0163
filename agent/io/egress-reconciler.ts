/**
 * Reconciles the nftables table of `egress-rules.ts` with the routed backends, their outbound VIPs and the roster.
 * The table of an earlier agent stays in force until this agent has the inputs to replace it.
 */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { forgetConnections } from "../kernel/netfilter/conntrack.js";
import { type Chain, NftTable } from "../kernel/netfilter/nft-table.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import { ELSEWHERE } from "../../lib/linux/network/network-view.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";
import type { Roster } from "../discovery/roster.js";
import {
  type Egress,
  EGRESS_TABLE,
  egressChains,
  type EgressBackend,
  type EgressPolicy,
  isTranslated,
  stranded,
} from "./egress-rules.js";
import { concernsEgress, type EgressServer, isRouted, wantedEgress } from "./wanted-egress.js";

/** Delay in ms between a change and the write, so that one write covers a burst of changes. */
const SETTLE_MS = 5;
/** Time in ms after a failed write before the next one. */
const RETRY_MS = 1_000;
/** Pause in ms between two scans of the conntrack table. Each scan blocks packet processing for some ms. */
const SEARCH_PAUSE_MS = 20;
/** Time in ms before a warning about a backend that is blocked for lack of a VIP. A VIP normally comes within 1 s. */
const HELD_MS_MAX = 30_000;
const NO_ROSTER: Roster = { hold: { sources: [], destinations: [], except: [] }, machines: {} };
const NO_POLICY: EgressPolicy = { inside: [], translated: [], held: null };

export interface EgressReconcilerOptions {
  /** DIP ids assigned so far. The caller calls `changed` after adding an id. */
  readonly dipIds: ReadonlyMap<DipConfig, DipId>;
  /** True if `setRoster` will be called. */
  readonly expectsRoster: boolean;
  readonly network: Pick<HostNetwork, "view">;
  readonly clock: Clock;
  readonly log: Log;
}

interface Plan {
  /** Inputs of this plan, compared by identity. Most updates from the Managers leave them unchanged. */
  readonly inputs: readonly unknown[];
  readonly egress: Egress;
  readonly chains: readonly Chain[] | null;
}

export class EgressReconciler {
  /** True while nftables rules may mark packets for outbound NAT. False: it is known that none do. */
  mayMark: boolean;
  readonly #options: EgressReconcilerOptions;
  readonly #table = new NftTable(EGRESS_TABLE);
  /** False if the kernel had no nftables table at the last look-up, and none was written since. */
  #mayExist: boolean;
  /** Null: not started yet, or stopped. */
  #server: EgressServer | null = null;
  #hasView = false;
  #items: readonly HostItem[] = [];
  /** Null: a roster is expected, but has not been read yet. */
  #roster: Roster | null;
  #plan: Plan | null = null;
  #confirmed: Plan | null = null;
  /** Backends that have an outbound VIP in the kernel's current rules, by address. */
  #inForce: ReadonlyMap<IpAddress, EgressBackend> = new Map();
  /** Former policies of each backend address whose conntrack entries may be stale. */
  readonly #outdated = new Map<IpAddress, readonly EgressPolicy[]>();
  /** Backends whose outbound connections the roster blocks because they have no VIP yet, by address. */
  #waiting: ReadonlyMap<IpAddress, { readonly mac: string | undefined; readonly sinceMs: number }> = new Map();
  #failure: string | null = null;
  #timer: Timer | null = null;
  #search: Timer | null = null;

  constructor(options: EgressReconcilerOptions) {
    this.#options = options;
    this.#roster = options.expectsRoster ? null : NO_ROSTER;
    this.mayMark = this.#mayExist = !this.#table.has(null);
  }

  /** Why egress packets may have the wrong source address or be dropped; null: no problem. */
  get problem(): string | null {
    return this.#roster === null ? "the roster has not been read yet" : this.#failure;
  }

  /** Returns a warning about backends that the roster has blocked for `HELD_MS_MAX` without an outbound VIP. */
  warnings(): readonly string[] {
    const { clock } = this.#options;
    const late = [...this.#waiting].filter(([, { sinceMs }]) => clock.nowMs() - sinceMs >= HELD_MS_MAX);
    if (late.length === 0) return [];
    const who = `${late[0]![0]}${late.length === 1 ? "" : ` and ${late.length - 1} more`}`; // not empty
    return [`the roster holds connections of ${who}, for which there is no outbound VIP`];
  }

  setRoster(roster: Roster): void {
    this.#roster = roster;
    this.changed();
  }

  setItems(items: readonly HostItem[]): void {
    this.#hasView = items.length > 0;
    this.#items = items.filter(concernsEgress);
    this.changed();
  }

  /** Schedules a reconciliation. Call it every second, to restore a table that other software has flushed. */
  keep(server: EgressServer): void {
    this.#server = server;
    this.changed();
  }

  changed(delayMs = SETTLE_MS): void {
    const server = this.#server;
    if (server === null || this.#timer !== null || this.#table.isWriting) return;
    if (!this.#mayExist && this.#roster === NO_ROSTER && !server.dips.some(isRouted)) return;
    this.#timer = this.#options.clock.setTimer(delayMs, () => {
      this.#timer = null;
      try {
        this.#update();
      } catch (caught) {
        this.#failed(AnantaError.from(caught).message);
      }
    });
  }

  /** Stops reconciling. The nftables table stays in the kernel. */
  stop(): void {
    this.#server = null;
    this.#timer?.cancel();
    this.#search?.cancel();
    this.#table.stop();
  }

  #update(): void {
    const [server, roster] = [this.#server, this.#roster];
    // A roster's rules need no data from the Managers. Without a roster, keep the old rules until that data arrives.
    if (server === null || roster === null || (roster === NO_ROSTER && !this.#hasView)) return;
    const plan = this.#planFor(server, roster);
    const { egress, chains } = plan;
    if (this.#table.has(chains)) {
      this.#mayExist = chains !== null;
      this.#confirm(plan);
      return;
    }
    this.#mayExist = true;
    this.mayMark ||= egress.backends.some(hasVip);
    this.#table.write(chains, (failure) => {
      if (failure === null) this.#confirm(plan);
      else this.#failed(failure);
      this.changed(); // for changes during the write
    });
  }

  #planFor(server: EgressServer, roster: Roster): Plan {
    const { dipIds, network } = this.#options;
    const { dips, nics, uplink } = server;
    const ids = dips.map((dip) => dipIds.get(dip));
    const outside = roster.nodes === undefined ? [] : Object.values(ELSEWHERE);
    const defaults = outside.flatMap((destination) => network.view.route({ destination })?.hops ?? []);
    const routers = defaults.flatMap(({ link, gateway }) => [link, gateway]);
    const inputs = [roster, uplink, ...routers, ...nics, ...dips, ...ids, ...this.#items, ...network.view.addresses];
    const before = this.#plan;
    if (before?.inputs.length === inputs.length && inputs.every((input, at) => input === before.inputs[at]))
      return before;
    const egress = wantedEgress({
      ...server,
      roster,
      defaults,
      dipIds,
      items: this.#items,
      addresses: network.view.addresses,
    });
    this.#plan = { inputs, egress, chains: egressChains(egress) };
    return this.#plan;
  }

  /** Records that the kernel has the plan's rules, and schedules the deletion of stale conntrack entries. */
  #confirm(plan: Plan): void {
    if (this.#failure !== null) this.#options.log.info("the nftables table is in force again");
    this.#failure = null;
    const { backends } = plan.egress;
    this.mayMark = backends.some(hasVip);
    if (plan === this.#confirmed) return;
    this.#confirmed = plan;
    const before = this.#inForce;
    this.#inForce = new Map(backends.filter(hasVip).map((backend) => [backend.address, backend]));
    for (const address of new Set([...before.keys(), ...this.#inForce.keys()])) {
      const was = before.get(address);
      if (JSON.stringify(was) === JSON.stringify(this.#inForce.get(address))) continue;
      this.#outdated.set(address, [...(this.#outdated.get(address) ?? []), was?.policy ?? NO_POLICY]);
    }
    const nowMs = this.#options.clock.nowMs();
    const waited = this.#waiting;
    this.#waiting = new Map(
      stranded(plan.egress).map(({ address, mac }) => {
        const known = waited.get(address);
        return [address, known !== undefined && known.mac === mac ? known : { mac, sinceMs: nowMs }];
      }),
    );
    this.#searchSoon();
  }

  #failed(reason: string): void {
    const failure = `the nftables table ${EGRESS_TABLE} cannot be written: ${reason}`;
    if (failure !== this.#failure) this.#options.log.warn(failure);
    this.#failure = failure;
    this.changed(RETRY_MS);
  }

  /**
   * The kernel decides on masquerading once per connection. A connection whose backend has since gained or lost its VIP
   * would be dropped for as long as it sends, so its conntrack entry is deleted. TCP then gets a reset, and UDP
   * continues with the right address.
   */
  #searchSoon(): void {
    const [address] = this.#outdated.keys();
    if (address === undefined || this.#search !== null) return;
    this.#search = this.#options.clock.setTimer(SEARCH_PAUSE_MS, () => {
      this.#search = null;
      // The kernel cannot filter the dump by IPv6 address, so one scan serves all IPv6 backends.
      const isDue = (other: IpAddress): boolean => other === address || [address, other].every(isIpv6);
      const due = new Map([...this.#outdated].filter(([other]) => isDue(other)));
      for (const other of due.keys()) this.#outdated.delete(other);
      try {
        forgetConnections(address, ({ source, destination, protocol, hasSourceNat, hasDestinationNat }) => {
          const former = due.get(source);
          if (former === undefined || hasDestinationNat) return false;
          if (isTranslated(this.#inForce.get(source)?.policy ?? NO_POLICY, destination)) return hasSourceNat;
          return protocol === PROTOCOL_UDP && former.some((policy) => isTranslated(policy, destination));
        });
      } catch (caught) {
        const problem = AnantaError.from(caught).message;
        this.#options.log.warn("the kernel's connections of a backend cannot be read", { address, problem });
      }
      this.#searchSoon();
    });
  }
}

/**
 * Installs the roster's drop rules if the kernel has no table, as after a boot. This takes some ms, whereas the agent's
 * start takes seconds and may fail. After a failure, the reconciler retries and reports it.
 */
export async function holdAtOnce(dips: readonly DipConfig[], roster: Roster): Promise<void> {
  const table = new NftTable(EGRESS_TABLE);
  const nothing = { nics: [], uplink: 0, dipIds: new Map(), items: [], addresses: [] };
  const chains = egressChains(wantedEgress({ ...nothing, dips, roster }));
  if (chains === null || !table.has(null)) return;
  await new Promise((resolve) => table.write(chains, resolve)).catch(() => undefined);
}

const isIpv6 = (address: IpAddress): boolean => familyOf(address) === "ipv6";

const hasVip = ({ policy }: EgressBackend): boolean =>
  policy.translated.length > 0 || policy.sendingPorts !== undefined;
