/**
 * Finds the pods and containers of this server, without a runtime's socket.
 *
 *     a veth appears --> addresses and MAC of its peer --> a process there --> its cgroup names the owner
 *
 * The kernel announces veths, but neither their peers' addresses nor processes, which follow in any order: a pod has
 * its address before its first process, a container of Docker after it. Each veth is therefore polled:
 * often while it is new, and rarely when it is old.
 */
import { unusableAddress } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import type { Owner } from "../kernel/containers/cgroups.js";
import { NamespaceOwners, type Witness } from "../kernel/containers/namespace-owners.js";
import { type VethPeer, VethPeers } from "../kernel/network/veth-peers.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";

/** The polling interval of a veth is this fraction of its age, within the three limits below, in ms. */
const PAUSE_SHARE = 1 / 8;
const PAUSE_MIN_MS = 5;
/** Longest interval for a veth with an address but no process: CRI-O starts the first one after pulling its image. */
const WAITING_PAUSE_MAX_MS = 1_000;
const PAUSE_MAX_MS = 30_000;
/** Age in ms assumed for the veths that exist at the start, so that they are not polled as often as new ones. */
const START_AGE_MS = 8_000;
/** Maximum age in ms of the cached namespaces of processes. `OVERDUE_MS` applies while an ownerless veth is 1 s old. */
const TRUST_MS = 30_000;
const OVERDUE_MS = 1_000;
/** Maximum number of veths polled in one event-loop turn, which also forwards packets. Polling takes some ms. */
const LOOKS_PER_TURN = 32;
/** Maximum number of addresses of one interface, so that one container cannot use up the DIPs of its host. */
export const ADDRESSES_MAX = 8;

/** True for a veth, and for a netkit device, which Cilium can use in its place. */
const isVeth = ({ hasVethPeer, kind }: Link): boolean => hasVethPeer || kind === "netkit";

export interface Container extends Owner, Pick<VethPeer, "mac" | "addresses"> {
  /** Index of the server's end of its veth. */
  readonly link: number;
}

interface Veth {
  /** Time in ms when the veth appeared, or its carrier last changed. */
  sinceMs: number;
  dueMs: number;
  link: Link;
  peer: VethPeer | null;
  witness: Witness | null;
}

export interface ContainersOptions {
  readonly clock: Clock;
  readonly network: HostNetwork;
  /** Returns false for a veth that leads to no container of interest. */
  readonly wantsLink: (link: Link) => boolean;
  readonly wantsAddress: (address: IpAddress) => boolean;
}

export class Containers {
  readonly #options: ContainersOptions;
  readonly #vethPeers = new VethPeers();
  readonly #processes = new NamespaceOwners((pid) => this.#vethPeers.namespaceOf(pid));
  /** By index of the interface. */
  readonly #veths = new Map<number, Veth>();
  #all: readonly Container[] = [];
  #changed: (() => void) | null = null;
  #unwatch: (() => void) | null = null;
  #timer: Timer | null = null;

  /** Finds the existing containers synchronously. */
  constructor(options: ContainersOptions) {
    this.#options = options;
    options.network.refresh();
    this.#followLinks(options.clock.nowMs() - START_AGE_MS);
    this.#look([...this.#veths.values()]);
    this.#all = this.#complete();
  }

  /** One item for each interface, the oldest first. */
  get all(): readonly Container[] {
    return this.#all;
  }

  /** Calls `changed` after each change of `all`, until `stop`. */
  follow(changed: () => void): void {
    this.#changed = changed;
    this.#unwatch = this.#options.network.watch(() => this.reviewSoon());
    this.reviewSoon();
  }

  /** Call it when results of `wantsLink` may have changed. */
  reviewSoon(): void {
    if (this.#changed === null) return;
    this.#timer?.cancel();
    this.#timer = this.#options.clock.nextTurn(() => this.#review());
  }

  stop(): void {
    this.#changed = null;
    this.#unwatch?.();
    this.#timer?.cancel();
    this.#vethPeers.close();
  }

  #review(): void {
    const { clock } = this.#options;
    const nowMs = clock.nowMs();
    this.#followLinks(nowMs);
    const veths = [...this.#veths.values()];
    const due = veths.filter(({ dueMs }) => dueMs <= nowMs);
    this.#look(due.sort((a, b) => a.dueMs - b.dueMs).slice(0, LOOKS_PER_TURN));
    const nextMs = Math.min(nowMs + PAUSE_MAX_MS, ...veths.map(({ dueMs }) => dueMs));
    this.#timer = clock.setTimer(Math.max(1, nextMs - clock.nowMs()), () => this.#review());
    const all = this.#complete();
    if (isEqual(all, this.#all)) return;
    this.#all = all;
    this.#changed?.();
  }

  #followLinks(sinceMs: number): void {
    const { network, wantsLink } = this.#options;
    const links = new Map(
      network.view.links.flatMap((link) => (isVeth(link) && wantsLink(link) ? [[link.index, link]] : [])),
    );
    for (const index of this.#veths.keys()) if (!links.has(index)) this.#veths.delete(index);
    for (const [index, link] of links) {
      const veth = this.#veths.get(index);
      if (veth === undefined) this.#veths.set(index, { sinceMs, dueMs: 0, link, peer: null, witness: null });
      else if (veth.link.hasCarrier !== link.hasCarrier) Object.assign(veth, { sinceMs, dueMs: 0, link });
    }
  }

  #look(veths: readonly Veth[]): void {
    const nowMs = this.#options.clock.nowMs();
    const unconfirmed: (readonly [Veth, number])[] = [];
    for (const veth of veths) {
      const peer = this.#vethPeer(veth.link.index);
      if (peer === null) continue; // the kernel will announce the veth's removal
      if (peer.namespace !== veth.peer?.namespace) veth.witness = null;
      veth.peer = peer;
      // A network plugin enters the namespace for a moment, and may belong to a pod of its own.
      const isConfirmed = veth.witness !== null && this.#processes.confirms(veth.witness, peer.namespace);
      if (peer.addresses.length > 0 && !isConfirmed) unconfirmed.push([veth, peer.namespace]);
    }
    if (unconfirmed.length > 0) {
      const isOverdue = unconfirmed.some(([{ sinceMs }]) => Math.floor((nowMs - sinceMs) / OVERDUE_MS) === 1);
      const namespaces = new Set(unconfirmed.map(([, namespace]) => namespace));
      const found = this.#processes.search(namespaces, nowMs, isOverdue ? OVERDUE_MS : TRUST_MS);
      // A pod whose containers restart has no process for a while, so the veth keeps its previous owner.
      for (const [veth, namespace] of unconfirmed) veth.witness = found.get(namespace) ?? veth.witness;
    }
    for (const veth of veths) {
      const isWaiting = veth.witness === null && (veth.peer?.addresses.length ?? 0) > 0;
      const pauseMs = Math.min((nowMs - veth.sinceMs) * PAUSE_SHARE, isWaiting ? WAITING_PAUSE_MAX_MS : PAUSE_MAX_MS);
      // Old veths are due at whole seconds, so that they wake the process together.
      const gridMs = pauseMs >= 1_000 ? 1_000 : 1;
      veth.dueMs = Math.floor((nowMs + Math.max(PAUSE_MIN_MS, pauseMs)) / gridMs) * gridMs;
    }
  }

  #vethPeer(index: number): VethPeer | null {
    const peer = this.#vethPeers.of(index);
    const isWanted = (address: IpAddress): boolean =>
      unusableAddress(address) === null && this.#options.wantsAddress(address);
    // Keep one address beyond the limit, so that `Discovery` can warn that there are too many.
    return peer && { ...peer, addresses: peer.addresses.filter(isWanted).slice(0, ADDRESSES_MAX + 1) };
  }

  #complete(): readonly Container[] {
    return [...this.#veths]
      .sort(([a], [b]) => a - b) // the kernel numbers interfaces upwards
      .flatMap(([link, { peer, witness }]) => {
        if (peer === null || witness === null || peer.addresses.length === 0) return [];
        return { kind: witness.kind, identity: witness.identity, mac: peer.mac, addresses: peer.addresses, link };
      });
  }
}
