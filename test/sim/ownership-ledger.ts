/**
 * Owners of SNAT ranges, computed independently from the committed log: from commands and their results, without the
 * allocator's tables. It is used to check what clients, agents and MUXes have.
 *
 *   free ── granted ──> owned ── released, orphaned ──> quarantined ── 120 s of cluster time ──> free
 *
 * Grants without a request have no result, and are read from the changes for the MUXes. A restore sets the
 * ledger back; `range-users.ts` has what stays in use beyond it.
 */
import { answersProbes } from "../../lib/dataplane/host-probe.js";
import type { DipId } from "../../lib/core/brands.js";
import type { CommandBatch, CommandOf } from "../../manager/state/commands/commands.js";
import type { RangeBlock } from "../../manager/state/snat/port-ranges.js";
import type { AppliedBatch } from "../../manager/state/commands/results.js";
import type { StateMachine } from "../../manager/state/state-machine.js";
import type { LedgerEvent } from "../models/ledger-trace.js";
import { type RangeUser, RangeUsers } from "./range-users.js";
import { mustHold } from "./violation.js";

/** Duration of the quarantine in ms (RFC 6888 REQ-8). */
const REST_MS = 120_000;
/** The same after a release by a Host Agent, from feature level 7 on. */
const AGENT_REST_MS = 5_000;

export interface Ownership {
  readonly dip: DipId;
  readonly state: "owned" | "resting";
  /** Default: `REST_MS`. */
  readonly restMs?: number;
  /** Cluster time of the grant or the release. */
  readonly sinceMs: number;
  readonly index: number;
}

/** A range that a new process of a host has not declared. */
export interface Orphan {
  readonly host: string;
  readonly key: string;
}

export const rangeKey = (vip: string, protocol: number, range: number): string => `${vip}/${protocol}/${range}`;

export class OwnershipLedger {
  readonly ranges = new Map<string, Ownership>();
  /** Origins of executed requests, with the entry that executed them. */
  readonly #executed = new Map<string, number>();
  /** DIPs of each host at its latest registration. */
  readonly #dipsOf = new Map<string, readonly DipId[]>();
  /** Every grant and release of a range, for the replay against the model. */
  readonly events: LedgerEvent[] = [];
  /** All ownerships of each range in the present log. */
  readonly #pasts = new Map<string, Ownership[]>();
  /** Number of times that a restore has changed each range. The model knows no restore, and gets a new name. */
  readonly #lives = new Map<string, number>();
  readonly #users = new RangeUsers();
  /** True if a host that registers in the next entry may take over ranges. */
  #isUnsettled = false;
  grants = 0;
  releases = 0;

  /** Records the newest entry, which `state` has just applied. Returns the ranges that it has orphaned. */
  entry(batch: CommandBatch, applied: AppliedBatch, state: StateMachine): readonly Orphan[] {
    const orphans: Orphan[] = [];
    const firsts = new Map<string, number>();
    batch.commands.forEach(({ command, origin }, at) => {
      const result = applied.results[at];
      if (origin !== null) {
        const id = `${origin.session} ${origin.sequence}`;
        const first = firsts.get(id);
        if (first !== undefined) {
          // If one entry has the same request twice, the second one gets the stored answer.
          mustHold(
            JSON.stringify(result) === JSON.stringify(applied.results[first]),
            "a request is executed once",
            () => `entry ${applied.index} answers ${id} in two ways`,
          );
          return;
        }
        firsts.set(id, at);
        if (result?.ok === true && result.index === applied.index) {
          const before = this.#executed.get(id);
          mustHold(
            before === undefined,
            "a request is executed once",
            () => `${command.kind} of ${id} was executed by entry ${String(before)}, and again by ${applied.index}`,
          );
          this.#executed.set(id, applied.index);
        }
      }
      if (result === undefined || !result.ok || result.index !== applied.index) return; // refused, or a stored answer
      if (command.kind === "allocate-snat" && result.value.kind === "snat-allocated") {
        this.grants++;
        this.#granted(command.dipId, result.value.blocks, applied.index, state);
      } else if (command.kind === "release-snat") this.#released(command.dipId, command.blocks, applied.index, state);
      else if (command.kind === "register-host") {
        orphans.push(...this.#registered(command.name, applied.index, state));
        if (this.#isUnsettled) this.#declared(command, applied.index, state);
      }
    });
    this.#grantedWithoutRequest(applied, state);
    this.#isUnsettled = state.unsettledEpoch() !== null;
    return orphans;
  }

  /** Undoes all entries after this one. `userOf` answers for the time before. */
  rollBack(index: number, userOf: (key: string) => RangeUser | null): void {
    for (const [id, executed] of this.#executed) if (executed > index) this.#executed.delete(id);
    for (const [key, past] of this.#pasts) {
      const kept = past.filter((ownership) => ownership.index <= index);
      if (kept.length === past.length) continue;
      this.#users.carryOver(key, userOf(key));
      this.ranges.delete(key);
      this.#rename(key);
      // The model needs the last grant, and its release if there is one.
      for (const ownership of kept.slice(kept.findLastIndex(({ state }) => state === "owned")))
        this.#set(key, ownership);
      this.#pasts.set(key, kept);
    }
  }

  /** Returns the DIP that may send from the range. After a restore the log may not know it yet. */
  userOf(key: string, state: StateMachine): RangeUser | null {
    const carried = this.#users.of(key);
    if (carried !== undefined) return carried;
    const owner = this.owner(key);
    return owner === null ? null : userNamed(owner, state);
  }

  /** True if a restore has undone a grant or release of the range, and it has not been granted since. */
  isCarriedOver(key: string): boolean {
    return this.#users.wasCarriedOver(key);
  }

  /** Records the ranges that a host has taken over with its hello. */
  #declared({ name, heldRanges }: CommandOf<"register-host">, index: number, state: StateMachine): void {
    const held = new Set(keysOf(heldRanges));
    for (const dip of state.hostByName(name)?.dips ?? []) {
      const owned = keysOf(state.snatBlocks({ dip }).filter((block) => block.state === "owned"));
      for (const key of owned.filter((one) => held.has(one) && this.owner(one) !== dip)) {
        this.#users.takeOver(key, name, this.userOf(key, state));
        this.#rename(key);
        this.#set(key, { dip, state: "owned", sinceMs: state.clusterTimeMs, index });
      }
    }
    this.#users.declared(name, (key) => {
      const owner = this.owner(key);
      return owner !== null && userNamed(owner, state).host === name;
    });
  }

  #rename(key: string): void {
    this.#lives.set(key, (this.#lives.get(key) ?? 0) + 1);
  }

  #grantedWithoutRequest({ index, muxChanges }: AppliedBatch, state: StateMachine): void {
    if (!state.has("portReserve")) return;
    const removedAt = new Map(muxChanges.flatMap((one, at) => (one.op === "remove" ? [[one.key, at]] : [])));
    for (const [at, change] of muxChanges.entries()) {
      if (change.op !== "upsert" || change.item.kind !== "snat") continue;
      const { vipId, protocol, range, dipId } = change.item;
      const vip = state.vip(vipId)?.spec.address;
      if (vip === undefined) continue;
      const key = rangeKey(vip, protocol, range);
      const known = this.ranges.get(key);
      if (known?.dip === dipId && (known.state === "owned" || known.index === index)) continue; // a result has shown it
      this.#granted(dipId, [{ vip, protocol, range, count: 1 }], index, state);
      // The same entry may have the hello of the host's next process, which does not declare the range.
      if ((removedAt.get(`snat/${vipId}/${protocol}/${range}`) ?? -1) > at)
        this.#set(key, { dip: dipId, state: "resting", sinceMs: state.clusterTimeMs, index });
    }
  }

  owner(key: string): DipId | null {
    const found = this.ranges.get(key);
    return found?.state === "owned" ? found.dip : null;
  }

  /** Checks that the replica's tables agree with the log. */
  compare(state: StateMachine): void {
    const listed = new Set<string>();
    for (const block of state.snatBlocks({})) {
      for (let range = block.range; range < block.range + block.count; range++) {
        const key = rangeKey(block.vip, block.protocol, range);
        mustHold(!listed.has(key), "one owner per range", () => `${key} is listed twice`);
        listed.add(key);
        const known = this.ranges.get(key);
        const wanted = block.state === "owned" ? "owned" : "resting";
        mustHold(
          known !== undefined && known.dip === block.dip.dipId && known.state === wanted,
          "a grant survives",
          () => `${key} is ${block.state} by DIP ${block.dip.dipId}; by the log ${describe(known)}`,
        );
      }
    }
    for (const [key, known] of this.ranges) {
      const mayBeFree = known.state === "resting" && state.clusterTimeMs - known.sinceMs >= (known.restMs ?? REST_MS);
      mustHold(
        listed.has(key) || mayBeFree,
        "a grant survives",
        () => `${key} is nobody's; by the log ${describe(known)}`,
      );
    }
  }

  #set(key: string, ownership: Ownership): void {
    const { dip, state, sinceMs: atMs, restMs = REST_MS } = ownership;
    this.ranges.set(key, ownership);
    this.#pasts.set(key, [...(this.#pasts.get(key) ?? []), ownership]);
    const range = key + "'".repeat(this.#lives.get(key) ?? 0);
    this.events.push({ range, dip, atMs, ...(state === "resting" && { quarantineMs: restMs }) });
  }

  #granted(dip: DipId, blocks: readonly RangeBlock[], index: number, state: StateMachine): void {
    for (const key of keysOf(blocks)) {
      const known = this.ranges.get(key);
      mustHold(
        known?.state !== "owned",
        "one owner per range",
        () => `${key} is granted to DIP ${dip} at ${index}, ${describe(known)}`,
      );
      const restedMs = known === undefined ? Infinity : state.clusterTimeMs - known.sinceMs;
      mustHold(
        restedMs >= (known?.restMs ?? REST_MS),
        "a released range rests",
        () => `${key} is granted to DIP ${dip} after ${restedMs} ms, ${describe(known)}`,
      );
      mustHold(
        !holdsRule(state, key),
        "no grant on a rule's port",
        () => `${key} is granted to DIP ${dip} at ${index}`,
      );
      this.#users.grant(key, dip);
      this.#set(key, { dip, state: "owned", sinceMs: state.clusterTimeMs, index });
    }
  }

  #released(dip: DipId, blocks: readonly RangeBlock[], index: number, state: StateMachine): void {
    this.releases++;
    const isOfAgent = state.hosts().some(({ dips, bootId }) => dips.includes(dip) && answersProbes(bootId));
    const restMs = isOfAgent && state.has("portReserve") ? AGENT_REST_MS : REST_MS;
    for (const key of keysOf(blocks)) {
      const known = this.ranges.get(key);
      mustHold(
        known?.state === "owned" && known.dip === dip,
        "only the owner releases",
        () => `${key} is released by DIP ${dip} at ${index}, ${describe(known)}`,
      );
      this.#set(key, { dip, state: "resting", restMs, sinceMs: state.clusterTimeMs, index });
    }
  }

  /**
   * A new start of a host releases the ranges that it does not declare, also those of DIPs that it no longer has. The
   * state says which they were.
   */
  #registered(host: string, index: number, state: StateMachine): readonly Orphan[] {
    const dips = state.hostByName(host)?.dips ?? [];
    const orphans: Orphan[] = [];
    for (const dip of new Set([...(this.#dipsOf.get(host) ?? []), ...dips])) {
      const still = new Set(keysOf([...state.snatBlocks({ dip })].filter((block) => block.state === "owned")));
      for (const [key, known] of this.ranges) {
        if (known.state !== "owned" || known.dip !== dip || still.has(key)) continue;
        this.#set(key, { dip, state: "resting", sinceMs: state.clusterTimeMs, index });
        orphans.push({ host, key });
      }
    }
    this.#dipsOf.set(host, dips);
    return orphans;
  }
}

export function keysOf(blocks: readonly RangeBlock[]): readonly string[] {
  return blocks.flatMap(({ vip, protocol, range, count }) =>
    Array.from({ length: count }, (_, offset) => rangeKey(vip, protocol, range + offset)),
  );
}

function userNamed(dipId: DipId, state: StateMachine): RangeUser {
  const host = state.hosts().find(({ dips }) => dips.includes(dipId));
  return { dip: state.dip(dipId)?.address ?? `DIP ${dipId}`, host: host?.name ?? "" };
}

const describe = (known: Ownership | undefined): string =>
  known === undefined ? "nobody's" : `${known.state} by DIP ${known.dip} since entry ${known.index}`;

function holdsRule(state: StateMachine, key: string): boolean {
  const [vip = "", ...wantedParts] = key.split("/");
  const wanted = wantedParts.join("/");
  return state
    .objects("Vip", null)
    .some(
      ({ spec }) =>
        "address" in spec &&
        spec.address === vip &&
        spec.rules.some((rule) => `${rule.protocol}/${rule.port >> 3}` === wanted),
    );
}
