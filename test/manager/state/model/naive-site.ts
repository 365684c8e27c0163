/**
 * Model of a site with plain Maps, for comparison with the state machine: configuration, MUXes, SNAT ports, sessions,
 * withdrawals and the clock. `NaiveHosts` has DIPs and hosts. Every lookup searches all data.
 *
 * The model computes the expected answer to a command. Where the state machine has a choice (which ranges it grants),
 * the model checks that the choice was allowed and adopts it.
 */
import { expect } from "vitest";
import type { IpAddress } from "../../../../lib/core/brands.js";
import type {
  CommandOf,
  Command,
  CommandBatch,
  SubmittedCommand,
} from "../../../../manager/state/commands/commands.js";
import type { AppliedBatch, CommandResult, CommandValue } from "../../../../manager/state/commands/results.js";
import { type Expected, NaiveHosts, none, refusedWith } from "./naive-hosts.js";
import { type NaivePool, type NaiveVip, versions } from "./naive-objects.js";
import type { NaiveDip } from "./naive-dips.js";
import { isIpv6 } from "./naive-muxes.js";
import { type NaiveClaimants, rangesIn } from "./naive-ports.js";
import { lackAt, naiveTableRoom, reservesTooMuch, tableLimits, tenantsOf } from "./naive-tenants.js";
import { NaiveWithdrawals } from "./naive-withdrawals.js";

const REST_MS = 120_000;

const answered = (value: CommandValue | string): Expected =>
  typeof value === "string" ? refusedWith(value) : { value };

export class NaiveSite extends NaiveHosts {
  readonly replicas = new Map<number, { bootId: string; incarnation: number }>();
  readonly withdrawals = new NaiveWithdrawals();

  /** Checks one entry that the state machine has applied, and updates the model. */
  follow(batch: CommandBatch, applied: AppliedBatch): void {
    this.nowMs = Math.max(this.nowMs, batch.clusterTimeMs);
    this.sessions.advance(this.nowMs);
    if (this.unsettled?.missing.size === 0 && this.nowMs >= this.unsettled.atMs + REST_MS) this.unsettled = null;
    this.ports.endRests(this.nowMs, this.muxes.all.size === 0 ? Infinity : batch.muxSafeIndex);
    for (const at of [...this.ports.claims.keys()]) {
      const [address = "", protocol] = at.split("/");
      const vip = this.objects.vipAt(address as IpAddress);
      if (vip !== null) this.ports.lapse(at, this.#claimants(vip, Number(protocol)));
    }
    this.withdrawals.advance(this.nowMs);
    this.drains.advance(this.nowMs);
    for (const pool of this.objects.pools()) this.#poolStored(pool); // health of members whose drain record was removed
    // one result per command
    batch.commands.forEach((submitted, at) => this.#submitted(submitted, applied.results[at]!, applied.index));
  }

  #submitted({ origin, command }: SubmittedCommand, result: CommandResult, index: number): void {
    const verdict = origin === null ? "new" : this.sessions.admit(origin, this.nowMs);
    if (verdict === "expired") this.#compare(refusedWith("SESSION_EXPIRED"), command, result);
    else if (verdict !== "new") expect(result, "a retry gets the answer of the first").toEqual(verdict);
    else {
      this.#compare(this.#execute(command, result, index), command, result);
      if (origin !== null) this.sessions.remember(origin, result);
    }
  }

  #compare(expected: Expected, command: Command, result: CommandResult): void {
    const about = `${JSON.stringify(command)} -> ${JSON.stringify(result)}`;
    if (!("value" in expected)) {
      expect(result.ok, `to be refused with ${[...expected].join()}: ${about}`).toBe(false);
      if (!result.ok) expect(expected.has(result.code), `refused with ${[...expected].join()}: ${about}`).toBe(true);
      return;
    }
    expect(result.ok, about).toBe(true);
    if (result.ok && expected.value !== null) expect(result.value, about).toEqual(expected.value);
  }

  #execute(command: Command, result: CommandResult, index: number): Expected {
    switch (command.kind) {
      case "bootstrap": {
        this.epoch ||= command.clusterEpoch;
        this.hashKey ??= command.hashKey;
        return none;
      }
      case "change-servers":
        throw new Error("the model has no servers");
      case "begin-epoch":
        return this.beginEpoch(command.clusterEpoch);
      case "start-replica": {
        const before = this.replicas.get(command.nodeId);
        const incarnation = (before?.incarnation ?? 0) + (before?.bootId === command.bootId ? 0 : 1);
        this.replicas.set(command.nodeId, { bootId: command.bootId, incarnation });
        return { value: { kind: "replica-started", incarnation } };
      }
      case "apply-objects": {
        const problems = this.objects.problems(command.objects, {
          ruleCapacity: this.muxes.ruleCapacity(),
          addressIsTaken: (address) => this.#addressIsTaken(address),
        });
        const codes = reservesTooMuch(this, command.objects, this.muxes.smallestTable())
          ? [...problems, "FAILED_PRECONDITION"]
          : [...problems];
        if (codes.length > 0) return refusedWith(...codes);
        for (const pool of this.objects.store(command.objects, index)) this.#poolStored(pool);
        this.ports.dropClaims((address) => this.objects.vipAt(address));
        return { value: null };
      }
      case "delete-objects": {
        const problems = this.objects.deletionProblems(command.objects);
        if (problems.size > 0) return problems;
        const refs = command.objects.map(({ ref }) => ref);
        this.objects.markDeleted(refs, index);
        this.ports.dropClaims((address) => this.objects.vipAt(address));
        return { value: null };
      }
      case "activate": {
        const before = new Map(this.objects.pools().map(({ id, active }) => [id, active]));
        const { gone, activated } = this.objects.activate(command.upToIndex);
        for (const { id, active } of activated) this.drains.changed(id, before.get(id) ?? null, active, this.nowMs);
        for (const pool of activated) {
          this.verdicts.left(pool.id, before.get(pool.id)?.members ?? [], (dip) =>
            this.getOrCreate(pool.ref.tenant, dip),
          );
          this.#poolStored(pool);
        }
        for (const { ref, id } of gone) {
          if (ref.kind === "Vip") this.withdrawals.forget(id);
          if (ref.kind === "BackendPool") this.drains.changed(id, null, null, this.nowMs);
          this.ports.dropClaims((address) => this.objects.vipAt(address));
          if (ref.kind === "BackendPool")
            for (const key of this.verdicts.down) if (key.startsWith(`${id}/`)) this.verdicts.down.delete(key);
        }
        return none;
      }
      case "withdraw-vip":
        return this.#withdraw(command);
      case "restore-vip": {
        const vip = this.#vipNamed(command);
        if (vip === null) return refusedWith("NOT_FOUND");
        return this.withdrawals.restore(vip.id, this.nowMs) ? none : refusedWith("FAILED_PRECONDITION");
      }
      case "report-endpoints": // the model has no global endpoints
        return none;
      case "register-host":
        return this.register(command, index);
      case "fence-host":
        return this.fence(command.name, index);
      case "report-health":
        return this.reportHealth(command);
      case "expire-hosts":
        return this.expireHosts(command);
      case "renew-hosts": {
        for (const host of this.present(command.hosts)) host.isExpired = false;
        return none;
      }
      case "join-mux": {
        const reserved = tenantsOf(this).reduce((sum, tenant) => sum + tenant.reserved, 0);
        const owned = this.ports.owners.size;
        const inUse = { rules: this.objects.ruleCount(), ranges: this.muxes.rangesToHold(owned, reserved) };
        const locators = this.dips.flatMap(({ locator }) => (locator === null ? [] : [locator]));
        const isUsed = (at: IpAddress): boolean => this.objects.vipAt(at) !== null || locators.includes(at);
        return answered(this.muxes.join(command, { ...inUse, isUsed, isIpv6: locators.some(isIpv6) }));
      }
      case "leave-mux":
      case "lose-mux":
        return answered(this.muxes.end(command));
      case "drain-mux":
      case "undrain-mux":
        return answered(this.muxes.drain(command, this.nowMs));
      case "allocate-snat":
        return this.#allocate(command, result);
      case "release-snat":
        return this.#release(command, index);
      case "tick":
      case "record-action":
      case "raise-level": // the model stays at level 1
      case "switch-pool":
      case "end-handover":
      case "adopt-term":
      case "report-runs":
      case "declare-networks":
      case "report-unrouted":
      case "report-routes":
      case "declare-server":
      case "reclaim-ranges":
      case "change-dips":
      case "drain-host":
      case "undrain-host":
      case "remove-host":
      case "remove-mux":
        return none;
    }
  }

  // --- configuration -------------------------------------------------------------------------------------------------

  /** A DIP gets its id from the first pool or host that names it. */
  #poolStored(pool: NaivePool): void {
    const specs = versions(pool);
    const members = specs.flatMap((spec) => spec.members.map(({ dip }) => this.getOrCreate(pool.ref.tenant, dip).id));
    this.verdicts.settle(pool.id, new Set(members), specs, this.dips);
  }

  #addressIsTaken(address: IpAddress): boolean {
    const owns = (dip: NaiveDip): boolean => [...this.ports.owners.values()].includes(dip.id);
    const isDip = this.dips.some(
      (dip) =>
        dip.locator === address ||
        (dip.address === address && (dip.host !== null || this.poolsWith(dip).length > 0 || owns(dip))),
    );
    return isDip || this.muxes.isAt(address);
  }

  #vipNamed({ tenant, name }: { readonly tenant: string; readonly name: string }): NaiveVip | null {
    const vip = this.objects.vips().find(({ ref }) => ref.tenant === tenant && ref.name === name);
    return vip === undefined || vip.deleting ? null : vip;
  }

  #withdraw(command: CommandOf<"withdraw-vip">): Expected {
    const vip = this.#vipNamed(command);
    if (vip === null) return refusedWith("NOT_FOUND");
    if (command.isOverload && this.withdrawals.untilMs.has(vip.id)) return refusedWith("FAILED_PRECONDITION");
    this.withdrawals.withdraw(vip.id, command, vip.spec.overload.restoreAfterSeconds, this.nowMs);
    return none;
  }

  // --- SNAT ----------------------------------------------------------------------------------------------------------

  #requester(command: { hostId: number; incarnation: number; dipId: number }): NaiveDip | string {
    const host = this.speaking(command.hostId, command.incarnation);
    if (typeof host === "string") return host;
    const dip = this.dips[command.dipId - 1];
    return dip?.host === host.name ? dip : "PERMISSION_DENIED";
  }

  #release(command: CommandOf<"release-snat">, index: number): Expected {
    const dip = this.#requester(command);
    if (typeof dip === "string") return refusedWith(dip);
    const ranges = command.blocks.flatMap(rangesIn);
    const isOwn = ranges.every((range) => this.ports.owners.get(range) === dip.id);
    if (!isOwn || new Set(ranges).size < ranges.length) return refusedWith("INVALID_ARGUMENT");
    for (const range of ranges) this.ports.rest(range, this.nowMs, index);
    return { value: { kind: "snat-released", ranges: ranges.length } };
  }

  /** VIPs whose outbound names a pool of the DIP, by their newest specs. */
  #allocate(command: CommandOf<"allocate-snat">, result: CommandResult): Expected {
    const dip = this.#requester(command);
    if (typeof dip === "string") return refusedWith(dip);
    const vips = this.objects.waysOut(dip.tenant, dip.address);
    if (vips.length === 0) return refusedWith("SNAT_NOT_CONFIGURED");
    let active = vips.filter((vip) => vip.active !== null);
    if (active.length === 0) return refusedWith("FAILED_PRECONDITION");
    if (this.unsettled !== null) return refusedWith("UNAVAILABLE");
    if (this.muxes.live().length === 0) return refusedWith("NO_LIVE_MUX");
    const room = this.muxes.smallestTable() - this.ports.owners.size;
    if (room < 1) return refusedWith("SNAT_PORTS_EXHAUSTED");
    const forTenant = naiveTableRoom(tenantsOf(this), dip.tenant, this.muxes.smallestTable());
    if (active.length > 1 && active.some((vip) => vip.spec.outbound?.selection === "paired"))
      active = [this.#homeOf(dip, active)];

    const { protocol } = command;
    const stocks = active.map((vip) => ({ vip, ...this.ports.stock(vip, protocol, dip.id, this.#membersOf(vip)) }));
    const inTable = ({ vip }: { readonly vip: NaiveVip }): number =>
      Math.min(room, forTenant + lackAt(this, vip, protocol, dip));
    if (stocks.some((stock) => inTable(stock) < stock.most)) tableLimits.count += 1;
    const usable = stocks.filter((stock) => Math.min(stock.most, inTable(stock)) > 0);
    const need = Math.ceil(command.ports / 8);
    if (usable.length === 0 && stocks.some(({ most }) => most > 0)) return refusedWith("SNAT_PORTS_EXHAUSTED");
    if (usable.length === 0) {
      for (const { vip, owned } of stocks) {
        const limit = (vip.spec.outbound?.maxPorts ?? 0) / 8;
        if (owned >= limit) continue;
        const at = `${vip.spec.address}/${protocol}/`;
        if (this.ports.claim(at, dip.id, Math.min(need, limit - owned), this.#claimants(vip, protocol))) break;
      }
      const isFull = stocks.every(({ vip, owned }) => owned >= (vip.spec.outbound?.maxPorts ?? 0) / 8);
      return refusedWith(isFull ? "SNAT_LIMIT_REACHED" : "SNAT_PORTS_EXHAUSTED");
    }
    const best = usable.reduce((a, b) => (b.free.length > a.free.length ? b : a));
    if (!result.ok || result.value.kind !== "snat-allocated") return { value: null };
    const at = `${best.vip.spec.address}/${protocol}/`;
    const most = Math.min(inTable(best), best.most);
    this.ports.grant(at, dip.id, result.value.blocks, { free: best.free, need, most });
    const granted = result.value.blocks.reduce((sum, { count }) => sum + count, 0);
    this.ports.claim(at, dip.id, -granted, this.#claimants(best.vip, protocol));
    return { value: null };
  }

  #claimants(vip: NaiveVip, protocol: number): NaiveClaimants {
    return {
      nowMs: this.nowMs,
      members: this.#membersOf(vip),
      minRanges: (vip.spec.outbound?.minPorts ?? 0) / 8,
      free: this.ports.stock(vip, protocol, 0, new Set()).free.length,
      canGive: (id) => this.dips[id - 1]?.host !== null,
    };
  }

  /** Ids of the DIPs that may use the VIP for outbound flows. */
  #membersOf({ ref, spec }: NaiveVip): ReadonlySet<number> {
    const pools = (spec.outbound?.pools ?? []).map((name) => this.objects.pool(ref.tenant, name));
    const dips = pools.flatMap((pool) => (pool === null || pool.deleting ? [] : pool.spec.members));
    return new Set(dips.map(({ dip }) => this.getOrCreate(ref.tenant, dip).id));
  }

  #homeOf(dip: NaiveDip, vips: readonly NaiveVip[]): NaiveVip {
    const owned = ({ spec }: NaiveVip): number =>
      this.ports.ownedAt(spec.address, 6, dip.id) + this.ports.ownedAt(spec.address, 17, dip.id);
    const home = vips.reduce((best, vip) => (owned(vip) > owned(best) ? vip : best));
    return owned(home) > 0 ? home : vips[dip.id % vips.length]!; // the index is in range
  }
}
