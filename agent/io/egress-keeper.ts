/**
 * Keeps the table of `egress-rules.ts` equal to what the routed machines, their outbound VIPs and the roster ask for.
 * The table of an earlier agent stays in force until this one knows enough to replace it.
 */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { hostPrefix, parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import type { HostItem, HostOutboundItem } from "../../lib/dataplane/host-items.js";
import { forgetConnections } from "../../lib/linux/netfilter/conntrack.js";
import { type Chain, NftTable } from "../../lib/linux/netfilter/nft-table.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import { networkOf, NEVER_OUTSIDE } from "../../lib/linux/network/local-destinations.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";
import type { Roster } from "../discovery/roster.js";
import {
  type Egress,
  EGRESS_TABLE,
  egressChains,
  type EgressMachine,
  type EgressPolicy,
  isTranslated,
  type Scope,
} from "./egress-rules.js";
import { LOCAL_ADDRESSES } from "./routed-packets.js";

/** Delay in ms between a change and the write. It joins the steps of one change. */
const SETTLE_MS = 5;
/** Time in ms after a failed write before the next one. */
const RETRY_MS = 1_000;
/** Pause in ms between two searches in the kernel's connections. Each takes some ms, in which packets wait. */
const SEARCH_PAUSE_MS = 20;
const EVERYWHERE = ["0.0.0.0/0", "::/0"];
const NO_ROSTER: Roster = { hold: { sources: [], destinations: [], except: [] }, machines: {} };
const NO_POLICY: EgressPolicy = { inside: [], translated: [], held: null };

export interface EgressKeeperOptions {
  /** Ids of the machines that have one. The caller calls `changed` after adding one. */
  readonly dipIds: ReadonlyMap<DipConfig, DipId>;
  /** True if `setRoster` will be called. */
  readonly expectsRoster: boolean;
  readonly network: Pick<HostNetwork, "view">;
  readonly clock: Clock;
  readonly log: Log;
}

export interface EgressServer {
  readonly dips: readonly DipConfig[];
  /** Indexes of the cards that have the programs, and that of the uplink. */
  readonly cards: readonly number[];
  readonly uplink: number;
}

interface Plan {
  /** The objects that it was made from. Most changes of the tables leave them as they are. */
  readonly inputs: readonly unknown[];
  readonly machines: readonly EgressMachine[];
  readonly chains: readonly Chain[] | null;
}

export class EgressKeeper {
  /** True unless the kernel is known to mark no packets. */
  mayMark: boolean;
  readonly #options: EgressKeeperOptions;
  readonly #table = new NftTable(EGRESS_TABLE);
  /** False: the kernel had no table, and none was written since. */
  #mayExist: boolean;
  /** Null: not started yet, or stopped. */
  #server: EgressServer | null = null;
  #hasView = false;
  #items: readonly HostItem[] = [];
  /** Null: it is expected. */
  #roster: Roster | null;
  #plan: Plan | null = null;
  #confirmed: Plan | null = null;
  /** The machines with an outbound VIP as they are in force, by address. */
  #inForce: ReadonlyMap<IpAddress, EgressMachine> = new Map();
  /** Former policies of the addresses whose tracked connections may be outdated. */
  readonly #outdated = new Map<IpAddress, EgressPolicy>();
  #failure: string | null = null;
  #timer: Timer | null = null;
  #search: Timer | null = null;

  constructor(options: EgressKeeperOptions) {
    this.#options = options;
    this.#roster = options.expectsRoster ? null : NO_ROSTER;
    this.mayMark = this.#mayExist = !this.#table.has(null);
  }

  /** Why machines may leave with a wrong address, or cannot leave; null: all is well. */
  get problem(): string | null {
    return this.#roster === null ? "the roster has not been read yet" : this.#failure;
  }

  setRoster(roster: Roster): void {
    this.#roster = roster;
    this.changed();
  }

  setItems(items: readonly HostItem[]): void {
    this.#hasView = items.length > 0;
    this.#items = items.filter(({ kind }) => kind === "outbound" || kind === "internal");
    this.changed();
  }

  /** Call it every second: it also puts back a table that other software has flushed. */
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

  /** The table stays. */
  stop(): void {
    this.#server = null;
    this.#timer?.cancel();
    this.#search?.cancel();
    this.#table.stop();
  }

  #update(): void {
    const [server, roster] = [this.#server, this.#roster];
    // Holds need no view of the Managers. Without holds, the earlier rules are the better ones until a view has come.
    if (server === null || roster === null || (roster === NO_ROSTER && !this.#hasView)) return;
    const plan = this.#planFor(server, roster);
    const { machines, chains } = plan;
    if (this.#table.has(chains)) {
      this.#mayExist = chains !== null;
      this.#confirm(plan);
      return;
    }
    this.#mayExist = true;
    this.mayMark ||= machines.some(hasVip);
    this.#table.write(chains, (failure) => {
      if (failure === null) this.#confirm(plan);
      else this.#failed(failure);
      this.changed(); // for changes during the write
    });
  }

  #planFor(server: EgressServer, roster: Roster): Plan {
    const { dipIds, network } = this.#options;
    const { dips, cards, uplink } = server;
    const ids = dips.map((dip) => dipIds.get(dip));
    const inputs = [roster, uplink, ...cards, ...dips, ...ids, ...this.#items, ...network.view.addresses];
    const before = this.#plan;
    if (before?.inputs.length === inputs.length && inputs.every((input, at) => input === before.inputs[at]))
      return before;
    const egress = this.#wanted(server, roster);
    this.#plan = { inputs, machines: egress.machines, chains: egressChains(egress) };
    return this.#plan;
  }

  #wanted({ dips, cards, uplink }: EgressServer, roster: Roster): Egress {
    const { dipIds, network } = this.#options;
    const outbound = new Map<DipId | undefined, readonly HostOutboundItem[]>();
    for (const item of this.#items)
      if (item.kind === "outbound") outbound.set(item.dipId, [...(outbound.get(item.dipId) ?? []), item]);
    const internal = this.#items.filter((item) => item.kind === "internal");
    const routed = dips.filter(isRouted);
    const machines = routed.map((dip): EgressMachine => {
      const { address, mac, identity = "" } = dip;
      const vips = (outbound.get(dipIds.get(dip)) ?? []).filter(({ vip }) => familyOf(vip) === familyOf(address));
      const inside = internal.filter(({ tenant = dip.tenant }) => tenant === dip.tenant).map(({ prefix }) => prefix);
      const held = Object.hasOwn(roster.machines, identity) ? roster.machines[identity]!.hold : null;
      return {
        address,
        mac,
        policy: { inside, translated: vips.sort((a, b) => a.vipId - b.vipId).map(scopeOf), held },
      };
    });
    // With br_netfilter the rules also see the frames between the machines of a bridge.
    const subnets = new Set(
      network.view.addresses
        .filter(({ link }) => link !== uplink)
        .flatMap(({ address, prefixLength }) => networkOf(`${address}/${prefixLength}`) ?? []),
    );
    const ofMachines = [...subnets].filter((subnet) => {
      const prefix = parsePrefix(subnet)!; // `networkOf` returns prefixes
      return routed.some(({ address }) => prefixContains(prefix, address));
    });
    const addresses = [...LOCAL_ADDRESSES, ...routed.map(({ address }) => address)];
    const inside = [...NEVER_OUTSIDE, ...roster.hold.sources, ...ofMachines, ...addresses.map(hostPrefix)];
    return { machines, unknown: roster.hold, inside, cards };
  }

  /** Notes that the kernel has these rules. */
  #confirm(plan: Plan): void {
    if (this.#failure !== null) this.#options.log.info("the nftables table is in force again");
    this.#failure = null;
    this.mayMark = plan.machines.some(hasVip);
    if (plan === this.#confirmed) return;
    this.#confirmed = plan;
    const before = this.#inForce;
    this.#inForce = new Map(plan.machines.filter(hasVip).map((machine) => [machine.address, machine]));
    for (const address of new Set([...before.keys(), ...this.#inForce.keys()])) {
      const was = before.get(address);
      if (JSON.stringify(was) === JSON.stringify(this.#inForce.get(address)) || this.#outdated.has(address)) continue;
      this.#outdated.set(address, was?.policy ?? NO_POLICY);
    }
    this.#searchSoon();
  }

  #failed(reason: string): void {
    const failure = `the nftables table ${EGRESS_TABLE} cannot be written: ${reason}`;
    if (failure !== this.#failure) this.#options.log.warn(failure);
    this.#failure = failure;
    this.changed(RETRY_MS);
  }

  /**
   * The kernel decides on masquerade once for a connection. One that has got or lost its VIP since would be dropped for
   * as long as it sends, so its entry is deleted. TCP then gets a reset, and UDP goes on with the right address.
   */
  #searchSoon(): void {
    const [next] = this.#outdated;
    if (next === undefined || this.#search !== null) return;
    const [address, before] = next;
    this.#search = this.#options.clock.setTimer(SEARCH_PAUSE_MS, () => {
      const now = this.#inForce.get(address)?.policy ?? NO_POLICY;
      this.#search = null;
      this.#outdated.delete(address);
      try {
        forgetConnections(address, ({ destination, protocol, hasSourceNat, hasDestinationNat }) => {
          if (hasDestinationNat) return false;
          if (isTranslated(now, destination)) return hasSourceNat;
          return protocol === PROTOCOL_UDP && isTranslated(before, destination);
        });
      } catch (caught) {
        const problem = AnantaError.from(caught).message;
        this.#options.log.warn("the kernel's connections of a machine cannot be read", { address, problem });
      }
      this.#searchSoon();
    });
  }
}

const isRouted = ({ routed }: DipConfig): boolean => routed === true;

const hasVip = ({ policy }: EgressMachine): boolean => policy.translated.length > 0;

const scopeOf = ({ destinations = EVERYWHERE, except = [] }: HostOutboundItem): Scope => ({ destinations, except });
