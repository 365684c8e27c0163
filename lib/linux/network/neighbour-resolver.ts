/**
 * Keeps neighbours resolved, and finds out quickly when one is gone or has another hardware address. The kernel does
 * neither for packets that bypass its stack, and by itself it trusts an entry for up to 45 s. This class only triggers
 * the requests; the kernel sends the ARP requests and neighbour solicitations.
 *
 *     resolving --answer--> confirmed --interval--> probing (unicast) --no answer--> resolving (broadcast)
 *         '--no answer--> silent: retries by broadcast          '--answer--> confirmed
 */
import type { IpAddress } from "../../core/brands.js";
import type { NeighbourRequest } from "./netlink-messages.js";
import type { NetworkView } from "./network-view.js";

/** Interval in ms of `tick` while a neighbour is unconfirmed. */
export const NEIGHBOUR_TICK_MS = 125;
/** Time in ms between two confirmations of a router, and of other neighbours while they are few. */
const CONFIRM_MS = 1_000;
/** Each neighbour adds this many ms to the interval of non-routers, which limits them to 50 confirmations/s. */
const CONFIRM_MS_PER_HOST = 20;
/** Time in ms to wait for a reply to unicast probes. It allows two: the kernel retransmits after 1 s. */
const PROBE_MS = 1_100;
/** Time in ms to wait for a reply to a broadcast request before the neighbour counts as silent. */
const RESOLVE_MS = 240;
/** Time in ms between requests for a silent neighbour. The kernel ignores them while it is still resolving. */
const RETRY_MS = 500;

type Phase = "resolving" | "confirmed" | "probing" | "silent";

interface Kept {
  readonly link: number;
  readonly address: IpAddress;
  holders: number;
  isRouter: boolean;
  phase: Phase;
  sinceMs: number;
  /** Last known hardware address; null: it has never answered. */
  mac: string | null;
}

export interface NeighbourState {
  readonly mac: string | null;
  readonly isSilent: boolean;
}

export interface NeighbourKernel {
  view(): NetworkView;
  nowMs(): number;
  request(request: NeighbourRequest): void;
}

export class NeighbourResolver {
  readonly #kernel: NeighbourKernel;
  readonly #kept = new Map<string, Kept>();

  constructor(kernel: NeighbourKernel) {
    this.#kernel = kernel;
  }

  get isEmpty(): boolean {
    return this.#kept.size === 0;
  }

  /** Time in ms until the next `tick`. It may be shorter after a change of the view. */
  get pauseMs(): number {
    const nowMs = this.#kernel.nowMs();
    let pauseMs = CONFIRM_MS;
    for (const kept of this.#kept.values()) {
      // While a probe is open, no tick is needed until the next confirmation is due: `answered` handles the reply.
      if (kept.phase === "probing") {
        pauseMs = Math.min(pauseMs, kept.sinceMs + CONFIRM_MS - nowMs);
        continue;
      }
      const isSettled = kept.phase === "confirmed" && this.#kernel.view().neighbour(kept.link, kept.address)?.mac;
      pauseMs = Math.min(pauseMs, isSettled ? kept.sinceMs + this.#intervalMs(kept) - nowMs : 0);
    }
    return Math.max(NEIGHBOUR_TICK_MS, pauseMs);
  }

  #intervalMs({ isRouter }: Kept): number {
    return isRouter ? CONFIRM_MS : Math.max(CONFIRM_MS, this.#kept.size * CONFIRM_MS_PER_HOST);
  }

  /** Keeps a neighbour resolved. The returned function releases it; the last release deletes a non-static entry. */
  keep(link: number, address: IpAddress, isRouter: boolean): () => void {
    const key = `${link} ${address}`;
    let kept = this.#kept.get(key);
    if (kept === undefined) {
      const entry = this.#kernel.view().neighbour(link, address);
      kept = { link, address, holders: 0, isRouter, phase: "confirmed", sinceMs: 0, mac: entry?.mac ?? null };
      this.#kept.set(key, kept);
      if (entry?.isFixed !== true) this.#enter(kept, kept.mac === null ? "resolving" : "confirmed", "use");
    }
    kept.holders++;
    kept.isRouter ||= isRouter;
    let held: Kept | null = kept;
    return () => {
      const isLast = held !== null && --held.holders === 0;
      held = null;
      if (!isLast) return;
      this.#kept.delete(key);
      if (this.#kernel.view().neighbour(link, address)?.isFixed !== true)
        this.#kernel.request({ link, address, how: "delete" });
    };
  }

  /** A neighbour that is being resolved again keeps its last address until it is silent. */
  stateOf(link: number, address: IpAddress): NeighbourState {
    const mac = this.#kernel.view().neighbour(link, address)?.mac ?? null;
    const kept = this.#kept.get(`${link} ${address}`);
    return { mac: mac ?? kept?.mac ?? null, isSilent: mac === null && kept?.phase === "silent" };
  }

  /** Call it when the kernel reports that a neighbour is confirmed. */
  answered(link: number, address: IpAddress): void {
    const kept = this.#kept.get(`${link} ${address}`);
    if (kept?.phase === "probing") kept.phase = "confirmed";
  }

  /** The view must be current. Returns true if a neighbour has become silent. */
  tick(): boolean {
    let hasLost = false;
    const earlyMs = this.#earlyMs();
    for (const kept of this.#kept.values()) {
      const before = kept.phase;
      this.#advance(kept, earlyMs);
      hasLost ||= before !== "silent" && kept.phase === "silent";
    }
    return hasLost;
  }

  /** Time in ms by which confirmations may be early, so that a few neighbours are all confirmed in the same tick. */
  #earlyMs(): number {
    if (this.#kept.size * CONFIRM_MS_PER_HOST > CONFIRM_MS) return 0;
    const nowMs = this.#kernel.nowMs();
    const isDue = ({ phase, sinceMs }: Kept): boolean =>
      phase === "confirmed" && Math.abs(nowMs - sinceMs - CONFIRM_MS) < NEIGHBOUR_TICK_MS / 2;
    return [...this.#kept.values()].some(isDue) ? CONFIRM_MS / 2 : 0;
  }

  #advance(kept: Kept, earlyMs: number): void {
    const view = this.#kernel.view();
    const entry = view.neighbour(kept.link, kept.address);
    const mac = entry?.mac ?? null;
    kept.mac = mac ?? kept.mac;
    if (entry?.isFixed === true || view.linkAt(kept.link)?.hasCarrier !== true) {
      kept.phase = "confirmed"; // no probes for a static entry or without carrier; they resume when that changes
      return;
    }
    const ageMs = this.#kernel.nowMs() - kept.sinceMs;
    switch (kept.phase) {
      case "confirmed":
        if (mac === null) this.#enter(kept, "resolving", "use");
        else if (ageMs + earlyMs >= this.#intervalMs(kept)) this.#enter(kept, "probing", "probe");
        return;
      case "probing":
        if (entry?.isConfirmed === true) kept.phase = "confirmed";
        else if (ageMs >= PROBE_MS) this.#enter(kept, "resolving", "fail", "use");
        return;
      case "resolving":
        if (mac !== null) this.#enter(kept, "confirmed");
        else if (ageMs >= RESOLVE_MS) this.#enter(kept, "silent");
        return;
      case "silent":
        if (mac !== null) this.#enter(kept, "confirmed");
        else if (ageMs >= RETRY_MS) this.#enter(kept, "silent", "use");
        return;
    }
  }

  #enter(kept: Kept, phase: Phase, ...requests: readonly NeighbourRequest["how"][]): void {
    kept.phase = phase;
    kept.sinceMs = this.#kernel.nowMs();
    for (const how of requests) this.#kernel.request({ link: kept.link, address: kept.address, how });
  }
}
