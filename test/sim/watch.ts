/**
 * Checks the invariants of a world: after every event for the process that received it, and completely at intervals. It
 * uses only the product's public view: a replica's status, the entries it applies, the tables in force on a MUX or a
 * host, and the packets that leave a host.
 */
import type { Agent } from "../../agent/agent.js";
import { formatIpv4 } from "../../lib/core/address.js";
import { decodeFrame } from "../../lib/dataplane/fabric-frame.js";
import { tableIndexOf } from "../../lib/dataplane/projection-receiver.js";
import type { PortBlock } from "../../sandbox/control/manager-api.js";
import { rangesOf } from "../../sandbox/ownership.js";
import type { Manager } from "../../manager/manager.js";
import type { CommandBatch } from "../../manager/state/commands/commands.js";
import type { InspectableStateMachine } from "../../manager/state/create-state-machine.js";
import { assertInvariants } from "../manager/state/invariants.js";
import type { AppliedBatch } from "../../manager/state/commands/results.js";
import type { StateMachine } from "../../manager/state/state-machine.js";
import type { Mux } from "../../mux/mux.js";
import { mustBeDurableOnAQuorum } from "./durability.js";
import { hashText, hashValue } from "./trace-hash.js";
import { OwnershipLedger, rangeKey } from "./ownership-ledger.js";
import type { PoolWatch } from "./pool-watch.js";
import { RouteWatch } from "./route-watch.js";
import type { RangeUser } from "./range-users.js";
import type { Bursts } from "./bursts.js";
import type { ClientJudge } from "./clients.js";
import { CLONE_DIP, WIPED, type ManagerProcess, type Process, type SimSite, type SiteObserver } from "./site.js";
import { VipHistory } from "./vip-history.js";
import { Violation, mustHold } from "./violation.js";

/** State of a replica at the previous check. */
interface SeenManager {
  readonly process: ManagerProcess;
  manager: Manager;
  /**
   * After a restart the term is at least the one in which it last led, because a leader's own vote is durable. A term
   * that was only in memory may be lost.
   */
  term: number;
  ledTerm: number;
  commitIndex: number;
  appliedIndex: number;
}

interface SeenTables {
  index: number;
  generation: number;
  /** Ranges in force, by (VIP id, protocol, range). */
  ranges: ReadonlySet<string>;
}

const FULL_CHECK_MS = 4_000;

export class Watch implements SiteObserver, ClientJudge {
  readonly ledger = new OwnershipLedger();
  readonly vips = new VipHistory();
  /** Digest of the MUX view by the index that tables have, only for entries with commands. */
  readonly #muxDigests = new Map<number, string>();
  /** Hash of each entry and its results. */
  readonly #entries = new Map<number, number>();
  #newestIndex = 0;
  readonly #leaders = new Map<number, string>();
  /** Newest committed index at the moment when each term got its leader. */
  readonly #committedBefore = new Map<number, number>();
  readonly #managers = new Map<string, SeenManager>();
  readonly #muxes = new Map<string, { readonly process: Process<Mux>; readonly mux: Mux; seen: SeenTables }>();
  readonly #agents = new Map<string, { readonly process: Process<Agent>; readonly agent: Agent; seen: SeenTables }>();
  readonly #touchedNames = new Set<string>();
  readonly #vipOf = new Map<string, string>();
  /** Ranges that a host had when a clone took its name. The host cannot know, and may go on using them. */
  readonly #takenRanges = new Map<string, Set<string>>();
  readonly #routes = new RouteWatch();
  #nextFullMs = FULL_CHECK_MS;
  #newestState: StateMachine | null = null;
  site: SimSite | null = null;
  bursts: Bursts | null = null;
  pools: PoolWatch | null = null;
  /** Number of checks of each invariant. */
  checks = 0;
  fullChecks = 0;
  packets = 0;

  // ---- reports of the site ----

  managerStarted(process: ManagerProcess, manager: Manager): void {
    const known = this.#managers.get(process.name);
    this.#managers.set(process.name, {
      process,
      manager,
      term: known?.ledTerm ?? 0,
      ledTerm: known?.ledTerm ?? 0,
      commitIndex: 0,
      appliedIndex: 0,
    });
    const state = manager.state as { applying: StateMachine["applying"] } & StateMachine;
    const applying = state.applying.bind(state);
    const seen = (batch: CommandBatch, applied: AppliedBatch): void =>
      this.#guarded(() => this.#applied(process.name, batch, applied, state));
    state.applying = function* (batch, index, finishNow) {
      const applied = yield* applying(batch, index, finishNow);
      seen(batch, applied);
      return applied;
    };
  }

  muxStarted(process: Process<Mux>, mux: Mux): void {
    this.#muxes.set(process.name, { process, mux, seen: NOTHING_SEEN });
  }

  agentStarted(process: Process<Agent>, agent: Agent): void {
    this.#agents.set(process.name, { process, agent, seen: NOTHING_SEEN });
  }

  touched(name: string): void {
    this.#touchedNames.add(name);
  }

  /** Checks that no packet leaves a host with a port that its DIP does not own. */
  hostSends(host: string, bytes: Uint8Array): void {
    const frame = decodeFrame(bytes);
    if (frame?.kind !== "packet" || frame.packet.length < 28) return;
    const { packet } = frame;
    const view = new DataView(packet.buffer, packet.byteOffset, packet.byteLength);
    const protocol = view.getUint8(9);
    if (protocol !== 6 && protocol !== 17) return;
    const source = formatIpv4(view.getUint32(12) as Parameters<typeof formatIpv4>[0]);
    const port = view.getUint16((view.getUint8(0) & 15) * 4);
    if (!source.startsWith("203.0.113.") || port < 1_024) return; // a rule's port: the way back of an inbound flow
    this.packets++;
    this.#guarded(() => {
      const key = rangeKey(source, protocol, port >> 3);
      const user = this.#userOf(key);
      mustHold(
        user?.host === host || this.#takenRanges.get(host)?.has(key) === true,
        "packets leave from owned ranges only",
        () => `${host} sends from ${source}:${port} (${key}), which is ${user?.dip ?? "nobody"}'s`,
      );
    });
  }

  hostDelivers(bytes: Uint8Array): void {
    this.#guarded(() => this.pools?.hostDelivers(bytes));
  }

  /** Terms begin again with that of the backup. Indexes must not. */
  rolledBack(backupIndex: number): void {
    this.#leaders.clear();
    this.#committedBefore.clear();
    this.#managers.clear();
    this.ledger.rollBack(backupIndex, (key) => this.#userOf(key));
    this.vips.rolledBack(backupIndex, this.site?.clusterEpoch ?? 0);
    this.bursts?.rolledBack(backupIndex);
  }

  #userOf(key: string): RangeUser | null {
    return this.#newestState === null ? null : this.ledger.userOf(key, this.#newestState);
  }

  hasLostItsName(host: string): boolean {
    const state = this.#newestState;
    return state?.hostByName(host)?.dips.some((dip) => state.dip(dip)?.address === CLONE_DIP) === true;
  }

  // ---- reports of clients ----

  granted(dip: string, blocks: readonly PortBlock[]): void {
    for (const block of blocks) {
      const protocol = block.protocol === "udp" ? 17 : 6;
      for (const range of rangesOf(block)) {
        const key = rangeKey(block.vip, protocol, range);
        const owner = this.ledger.owner(key);
        const address = owner === null ? null : (this.#newestState?.dip(owner)?.address ?? null);
        mustHold(
          address === dip,
          "an acknowledged grant is committed",
          () => `${key} was promised to ${dip}; by the log it is ${address ?? "nobody"}'s`,
        );
        this.#inForceOnMuxes(block.vip, protocol, range, `promised to ${dip}`);
      }
    }
  }

  // ---- checks after each event ----

  afterEvent(): void {
    if (this.#touchedNames.size > 0) {
      for (const name of this.#touchedNames) this.#look(name);
      this.#touchedNames.clear();
    }
    if (this.site === null) return;
    if (this.site.violation !== null) throw this.site.violation;
    this.#routes.look(this.site);
    this.pools?.look();
    if (this.site.world.nowMs >= this.#nextFullMs) {
      this.#nextFullMs = this.site.world.nowMs + FULL_CHECK_MS;
      this.fullCheck();
    }
  }

  #look(name: string): void {
    const manager = this.#managers.get(name);
    if (manager !== undefined) this.#lookAtManager(manager);
    const mux = this.#muxes.get(name);
    if (mux?.process.unit === mux?.mux && mux !== undefined) this.#lookAtMux(name, mux);
    const agent = this.#agents.get(name);
    if (agent !== undefined && agent.process.ready && agent.process.unit === agent.agent)
      this.#lookAtAgent(name, agent);
  }

  #lookAtManager(seen: SeenManager): void {
    const { process, manager } = seen;
    if (!process.ready || process.unit !== manager) return;
    const status = manager.raftStatus();
    const { term, commitIndex, appliedIndex, lastIndex } = status;
    const of = (): string =>
      `${process.name}: term ${seen.term} -> ${term}, commit ${seen.commitIndex} -> ${commitIndex}, applied ${seen.appliedIndex} -> ${appliedIndex}, last ${lastIndex}`;
    this.checks++;
    mustHold(term >= seen.term || process.damaged !== null, "terms never go back", of);
    mustHold(commitIndex >= seen.commitIndex, "the commit index never goes back", of);
    mustHold(
      appliedIndex >= seen.appliedIndex && appliedIndex <= commitIndex && commitIndex <= lastIndex,
      "applied <= commit <= last",
      of,
    );
    mustHold(
      status.role === "follower" || process.damaged !== WIPED,
      "who has lost its vote does not campaign",
      () => `${process.name} is ${status.role} of term ${term}, and its disk was wiped`,
    );
    if (status.role === "leader") {
      const before = this.#leaders.get(term);
      mustHold(
        before === undefined || before === process.name,
        "one leader per term",
        () => `${process.name} leads term ${term}, as ${String(before)} does`,
      );
      if (before === undefined) {
        this.#leaders.set(term, process.name);
        this.#committedBefore.set(term, this.#newestIndex);
        // A paused candidate may count its votes after a later term has begun. It needs only the entries of earlier
        // terms (Raft, figure 3), and can commit nothing.
        const committed = Math.min(...[...this.#committedBefore].flatMap(([at, index]) => (at >= term ? index : [])));
        mustHold(
          lastIndex >= committed,
          "a leader holds every committed entry",
          () => `${process.name} leads term ${term} with ${lastIndex} entries; ${committed} are committed`,
        );
      }
    }
    Object.assign(seen, { term, commitIndex, appliedIndex });
    if (status.role === "leader") seen.ledTerm = term;
    if (manager.pipeline.isLeading) this.#queueBounds(process.name, manager);
  }

  #queueBounds(name: string, manager: Manager): void {
    for (const { name: stage, queued } of manager.pipeline.queued()) {
      const bound = QUEUE_BOUNDS.get(stage);
      mustHold(bound === undefined || queued <= bound, "queues are bounded", () => `${name}: ${stage} holds ${queued}`);
    }
  }

  #applied(name: string, batch: CommandBatch, applied: AppliedBatch, state: StateMachine): void {
    const { index } = applied;
    const hash = hashText(state.muxDigest(), hashValue(applied.results, hashValue(batch)));
    const known = this.#entries.get(index);
    this.checks++;
    if (known !== undefined) {
      mustHold(
        known === hash,
        "all replicas apply the same",
        () => `entry ${index} is another one, or did something else, on ${name}`,
      );
      return;
    }
    mustHold(
      index > this.#newestIndex,
      state.clusterEpoch > 1 ? "an index never goes back" : "all replicas apply the same",
      () => `${name} applies entry ${index}, which others left out; they are at ${this.#newestIndex}`,
    );
    const status = this.#managers.get(name)?.manager.raftStatus();
    if (this.site !== null && status !== undefined) mustBeDurableOnAQuorum(this.site, index, status);
    this.#entries.set(index, hash);
    this.#newestIndex = index;
    this.#newestState = state;
    this.#muxDigests.set(tableIndexOf({ clusterEpoch: state.clusterEpoch, index }), state.muxDigest());
    this.vips.applied(applied, state);
    for (const change of applied.muxChanges)
      if (change.op === "upsert" && change.item.kind === "vip")
        this.#vipOf.set(change.item.address, String(change.item.vipId));
    const orphans = this.ledger.entry(batch, applied, state);
    this.bursts?.applied(batch, state, orphans);
    this.pools?.applied(state);
    for (const { host, key } of orphans)
      if (this.hasLostItsName(host)) this.#takenRanges.set(host, (this.#takenRanges.get(host) ?? new Set()).add(key));
  }

  // ---- tables in force ----

  #lookAtMux(name: string, watched: { readonly mux: Mux; seen: SeenTables }): void {
    const { tables } = watched.mux.dataplane;
    const generation = tables.generation();
    if (generation === watched.seen.generation) return;
    const index = tables.index();
    this.checks++;
    mustHold(
      index >= watched.seen.index,
      "an index in force never goes back",
      () => `${name}: ${watched.seen.index} -> ${index}`,
    );
    const digest = this.#digestAt(index);
    mustHold(
      digest === null || digest === tables.digest(),
      "equal index means equal digest",
      () => `${name} at ${index}: ${tables.digest()}, the Managers ${String(digest)}`,
    );
    const ranges = new Set<string>();
    for (const item of tables.items())
      if (item.kind === "snat") ranges.add(`${item.vipId}/${item.protocol}/${item.range}`);
    watched.seen = { index, generation, ranges };
  }

  #digestAt(index: number): string | null {
    for (let at = index; at > 0 && at > index - 64; at--) {
      const digest = this.#muxDigests.get(at);
      if (digest !== undefined) return digest;
    }
    return null;
  }

  #lookAtAgent(name: string, watched: { readonly agent: Agent; seen: SeenTables }): void {
    const { tables } = watched.agent.dataplane;
    const generation = tables.generation();
    if (generation === watched.seen.generation) return;
    const index = tables.index();
    this.checks++;
    mustHold(
      index >= watched.seen.index,
      "an index in force never goes back",
      () => `${name}: ${watched.seen.index} -> ${index}`,
    );
    watched.seen = { index, generation, ranges: this.#rangesInForce(name, watched.agent, watched.seen.ranges) };
  }

  /** Ranges in the host's tables. For each one that is not in `known`, the MUXes are checked too. */
  #rangesInForce(name: string, agent: Agent, known: ReadonlySet<string>): ReadonlySet<string> {
    const ranges = new Set<string>();
    for (const item of agent.dataplane.tables.items()) {
      if (item.kind !== "range") continue;
      const id = `${item.vipId}/${item.protocol}/${item.range}`;
      ranges.add(id);
      if (known.has(id)) continue;
      // A range that was released meanwhile is only still visible. It gets no new flows, and packets are checked
      // separately.
      // MUXes lack a range that is newer than the backup until they hear that its host has declared it.
      const key = rangeKey(item.vip, item.protocol, item.range);
      if (this.ledger.owner(key) === item.dipId && !this.ledger.isCarriedOver(key))
        this.#inForceOnMuxes(item.vip, item.protocol, item.range, `in use on ${name}`);
    }
    return ranges;
  }

  /**
   * Checks that every member that announces and holds its lease knows the owner of this range, unless the VIP was
   * deleted there.
   */
  #inForceOnMuxes(vip: string, protocol: number, range: number, why: string): void {
    const vipId = this.#vipOf.get(vip);
    for (const [name, { process, mux, seen }] of this.#muxes) {
      if (process.unit !== mux || this.site?.world.process(name).state !== "running") continue;
      if (seen.ranges.has(`${vipId ?? ""}/${protocol}/${range}`)) continue;
      const status = mux.status();
      if (
        status.lease !== "held" ||
        status.membership !== "announcing" ||
        !status.announced.some((address) => address === vip)
      )
        continue;
      throw new Violation(
        "a range in use is in force on every MUX",
        `${rangeKey(vip, protocol, range)} is ${why}, and ${name} (at ${status.inForce.index}) does not know it`,
      );
    }
  }

  // ---- checks at intervals ----

  fullCheck(): void {
    this.fullChecks++;
    for (const [name, { process, agent }] of this.#agents)
      if (process.ready && process.unit === agent) this.#rangesInForce(name, agent, NO_RANGES);
    const digests = new Map<number, { readonly name: string; readonly digest: string }>();
    for (const { name, unit } of this.site?.runningManagers ?? []) {
      const state = unit.state as InspectableStateMachine;
      const { appliedIndex } = state;
      if (state.site === null) continue;
      const digest = state.digest();
      const other = digests.get(appliedIndex);
      mustHold(
        other === undefined || other.digest === digest,
        "equal index means equal digest",
        () => `${name} and ${other?.name ?? ""} differ at ${appliedIndex}`,
      );
      digests.set(appliedIndex, { name, digest });
      if (other !== undefined) continue;
      try {
        assertInvariants(state.inspect());
      } catch (caught) {
        throw new Violation("the state machine's own invariants", `${name} at ${appliedIndex}: ${String(caught)}`);
      }
      if (appliedIndex === this.#newestIndex) this.ledger.compare(state);
    }
  }

  /**
   * Runs a check inside a call of the product, which must not get its exceptions. A violation ends the world after this
   * event.
   */
  #guarded(check: () => void): void {
    try {
      check();
    } catch (caught) {
      if (!(caught instanceof Violation) || this.site === null) throw caught;
      this.site.violation ??= caught;
    }
  }
}

const NO_RANGES: ReadonlySet<string> = new Set();
const NOTHING_SEEN: SeenTables = { index: 0, generation: -1, ranges: NO_RANGES };

/** Maximum queue lengths: sums of the limits in manager/stages/policy.ts. */
const QUEUE_BOUNDS: ReadonlyMap<string, number> = new Map([
  ["vip-validation", 1_024],
  ["vip-configuration", 1_024],
  ["route-management", 64],
  ["snat-management", 16_384 + 65_536],
  ["host-agent-management", 4_096],
  ["mux-pool-management", 256 + 64],
]);
