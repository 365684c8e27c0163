/** MUXes by name in the model, with the expected answers when they join, end or drain. */
import type { IpAddress, MuxId } from "../../../../lib/core/brands.js";
import type { CommandOf } from "../../../../manager/state/commands/commands.js";
import type { CommandValue } from "../../../../manager/state/commands/results.js";

export interface NaiveMux {
  readonly id: number;
  readonly name: string;
  readonly incarnation: number;
  readonly bootId: string;
  readonly formerBoots: readonly string[];
  readonly address: IpAddress;
  readonly addressIpv6: IpAddress | undefined;
  readonly rules: number;
  readonly snatRanges: number;
  state: "live" | "lost" | "left";
  drain: { readonly reason: string; readonly sinceMs: number } | undefined;
}

/** Earlier boot ids of a host or MUX, the newest first. */
export const former = (before: {
  readonly bootId: string;
  readonly formerBoots: readonly string[];
}): readonly string[] => [...new Set([before.bootId, ...before.formerBoots])].slice(0, 8);

export const isIpv6 = (address: IpAddress): boolean => address.includes(":");

export class NaiveMuxes {
  readonly all = new Map<string, NaiveMux>();

  live(): readonly NaiveMux[] {
    return [...this.all.values()].filter(({ state }) => state === "live");
  }

  /** True when a live MUX has this outer address. */
  isAt(address: IpAddress, but = ""): boolean {
    return this.live().some((mux) => mux.name !== but && [mux.address, mux.addressIpv6].includes(address));
  }

  /** True when all live MUXes have an address from which they can reach the locator. */
  reach(locator: IpAddress): boolean {
    return !isIpv6(locator) || this.live().every(({ addressIpv6 }) => addressIpv6 !== undefined);
  }

  /** Rules of the smallest live MUX, else of the largest former one, else of one with default settings. */
  ruleCapacity(): number {
    if (this.live().length > 0) return Math.min(...this.live().map(({ rules }) => rules));
    return this.all.size === 0 ? 65_536 : Math.max(...[...this.all.values()].map(({ rules }) => rules));
  }

  /** SNAT table size of the smallest live MUX in ranges; Infinity without one. */
  smallestTable(): number {
    return Math.min(...this.live().map(({ snatRanges }) => snatRanges));
  }

  /** Ranges that a MUX must hold to join: reservations count as far as the smallest live MUX holds them. */
  rangesToHold(owned: number, reserved: number): number {
    const smallest = this.smallestTable();
    return smallest === Infinity ? owned : Math.max(owned, Math.min(owned + reserved, smallest));
  }

  /** Expected answer to a join, or the code of the refusal. `inUse`: required table sizes, and addresses in use. */
  join(
    { name, bootId, address, addressIpv6, capacity }: CommandOf<"join-mux">,
    inUse: {
      readonly isUsed: (address: IpAddress) => boolean;
      /** True when there are IPv6 locators. */
      readonly isIpv6: boolean;
      readonly rules: number;
      readonly ranges: number;
    },
  ): CommandValue | string {
    const joined = ({ id, incarnation }: NaiveMux): CommandValue => {
      return { kind: "mux-joined", muxId: id as MuxId, incarnation };
    };
    const before = this.all.get(name);
    if (before?.state === "live" && before.bootId === bootId) return joined(before);
    if (before?.formerBoots.includes(bootId) === true) return "STALE_INCARNATION";
    const addresses = addressIpv6 === undefined ? [address] : [address, addressIpv6];
    if (addresses.some((one) => this.isAt(one, name) || inUse.isUsed(one))) return "FAILED_PRECONDITION";
    if (addressIpv6 === undefined && inUse.isIpv6) return "FAILED_PRECONDITION";
    if (capacity.rules < inUse.rules || capacity.snatRanges < inUse.ranges) return "FAILED_PRECONDITION";
    const mux: NaiveMux = {
      id: before?.id ?? this.all.size + 1,
      name,
      incarnation: (before?.incarnation ?? 0) + 1,
      bootId,
      formerBoots: before === undefined ? [] : before.bootId === bootId ? before.formerBoots : former(before),
      address,
      addressIpv6,
      rules: capacity.rules,
      snatRanges: capacity.snatRanges,
      state: "live",
      drain: before?.drain,
    };
    this.all.set(name, mux);
    return joined(mux);
  }

  drain(command: CommandOf<"drain-mux" | "undrain-mux">, nowMs: number): CommandValue | string {
    const mux = this.all.get(command.name);
    if (mux === undefined) return "NOT_FOUND";
    const others = this.live().filter((other) => other !== mux && other.drain === undefined).length;
    const changed = (mux.drain === undefined) === (command.kind === "drain-mux");
    if (command.kind === "undrain-mux") {
      mux.drain = undefined;
      return { kind: "mux-undrained", changed, announcing: others + (mux.state === "live" ? 1 : 0) };
    }
    const isLast = mux.state === "live" && mux.drain === undefined && others === 0;
    if (isLast && !command.force) return "FAILED_PRECONDITION";
    mux.drain = { reason: command.reason, sinceMs: mux.drain?.sinceMs ?? nowMs };
    return { kind: "mux-drained", changed, announcing: others };
  }

  /** Code of the refusal, or nothing. */
  end({ kind, muxId, incarnation }: CommandOf<"leave-mux" | "lose-mux">): CommandValue | string {
    const mux = [...this.all.values()][muxId - 1];
    if (mux === undefined) return "NOT_FOUND";
    if (mux.state !== "live" || mux.incarnation !== incarnation) return { kind: "none" };
    if (kind === "lose-mux" && this.live().length === 1) return "FAILED_PRECONDITION";
    mux.state = kind === "lose-mux" ? "lost" : "left";
    return { kind: "none" };
  }
}
