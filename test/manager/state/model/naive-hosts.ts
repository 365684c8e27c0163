/**
 * DIPs and hosts in the model of a site: registration, fences, silent hosts, and the declarations after a restore.
 */
import type { DipId, HostId, IpAddress } from "../../../../lib/core/brands.js";
import type { CommandOf } from "../../../../manager/state/commands/commands.js";
import type { CommandValue } from "../../../../manager/state/commands/results.js";
import { NaiveDrains } from "./naive-drains.js";
import type { NaiveDip, NaiveHost } from "./naive-dips.js";
import { former, NaiveMuxes } from "./naive-muxes.js";
import { NaiveObjects, type NaivePool, versions } from "./naive-objects.js";
import { NaivePorts } from "./naive-ports.js";
import { NaiveSessions } from "./naive-sessions.js";
import { NaiveVerdicts } from "./naive-verdicts.js";

/** Possible codes of a refusal, or the value of a successful command (null: checked in the handler). */
export type Expected = ReadonlySet<string> | { readonly value: CommandValue | null };

export const none: Expected = { value: { kind: "none" } };
export const refusedWith = (...codes: readonly string[]): Expected => new Set(codes);

export class NaiveHosts {
  nowMs = 0;
  epoch = 0;
  hashKey: string | null = null;
  readonly objects = new NaiveObjects();
  /** DIPs in order of id. */
  readonly dips: NaiveDip[] = [];
  readonly hosts = new Map<string, NaiveHost>();
  readonly muxes = new NaiveMuxes();
  readonly ports = new NaivePorts();
  readonly drains = new NaiveDrains();
  readonly verdicts = new NaiveVerdicts(this.drains);
  readonly sessions = new NaiveSessions();
  unsettled: { atMs: number; readonly missing: Set<string> } | null = null;

  protected getOrCreate(tenant: string, address: IpAddress): NaiveDip {
    const known = this.dips.find((dip) => dip.tenant === tenant && dip.address === address);
    if (known !== undefined) return known;
    const dip = { id: this.dips.length + 1, tenant, address, host: null, locator: null };
    this.dips.push(dip);
    return dip;
  }

  poolsWith(dip: NaiveDip): readonly NaivePool[] {
    return this.objects
      .pools()
      .filter(
        (pool) =>
          pool.ref.tenant === dip.tenant &&
          versions(pool).some((spec) => spec.members.some((member) => member.dip === dip.address)),
      );
  }

  dipsOf(host: string): readonly NaiveDip[] {
    return this.dips.filter((dip) => dip.host === host);
  }

  protected beginEpoch(epoch: number): Expected {
    if (this.hashKey === null) return refusedWith("FAILED_PRECONDITION");
    if (epoch === this.epoch) return none;
    if (epoch < this.epoch) return refusedWith("WRONG_CLUSTER");
    this.epoch = epoch;
    this.sessions.endAll(this.nowMs);
    const hosts = [...this.hosts.values()].filter(({ isFenced }) => !isFenced).map(({ name }) => name);
    this.unsettled = { atMs: this.nowMs, missing: new Set(hosts) };
    return { value: { kind: "epoch-begun", clusterEpoch: epoch, hosts: hosts.length } };
  }

  #registrationProblem(command: CommandOf<"register-host">): string | null {
    const before = this.hosts.get(command.name);
    if (before?.isFenced === true && before.bootId === command.bootId) return "STALE_INCARNATION";
    if (before?.formerBoots.includes(command.bootId) === true) return "STALE_INCARNATION";
    for (const [at, { tenant, address, locator }] of command.dips.entries()) {
      const earlier = command.dips.slice(0, at);
      if (earlier.some((dip) => dip.tenant === tenant && dip.address === address)) return "INVALID_ARGUMENT";
      if (earlier.some((dip) => dip.locator === locator)) return "INVALID_ARGUMENT";
      const known = this.dips.find((dip) => dip.tenant === tenant && dip.address === address);
      if (known !== undefined && known.host !== null && known.host !== command.name) return "FAILED_PRECONDITION";
      const reached = this.dips.find((dip) => dip.locator === locator);
      if (reached !== undefined) {
        const isListed = command.dips.some((dip) => dip.tenant === reached.tenant && dip.address === reached.address);
        const givesUp = reached.host === command.name && (isListed || before?.bootId !== command.bootId);
        if (!givesUp) return "FAILED_PRECONDITION";
      }
      if (this.objects.vipAt(address) !== null || this.objects.vipAt(locator) !== null) return "FAILED_PRECONDITION";
      if (this.muxes.isAt(locator) || !this.muxes.reach(locator)) return "FAILED_PRECONDITION";
    }
    return null;
  }

  protected register(command: CommandOf<"register-host">, index: number): Expected {
    const problem = this.#registrationProblem(command);
    if (problem !== null) return refusedWith(problem);
    const { name, bootId } = command;
    const before = this.hosts.get(name);
    const isSameProcess = before?.bootId === bootId;
    const speaksFirst = this.unsettled !== null && (before === undefined || this.unsettled.missing.has(name));
    const had = this.dipsOf(name);
    const listed = command.dips.map(({ tenant, address }) => this.getOrCreate(tenant, address));
    const speaksFor = new Set([...had, ...listed]);
    const held = new Set<string>();
    for (const { tenant, dip, vip, protocol, range, count } of command.heldRanges)
      for (let at = range; at < range + count; at++) held.add(`${tenant}/${dip} ${vip}/${protocol}/${at}`);

    for (const dip of speaksFor) {
      if (isSameProcess && !speaksFirst && had.includes(dip)) continue;
      for (const range of this.ports.rangesOf(dip.id))
        if (!held.has(`${dip.tenant}/${dip.address} ${range}`)) this.ports.rest(range, this.nowMs, index);
    }
    const places = new Map(listed.map((dip, at) => [dip, command.dips[at]!.locator])); // one item per DIP
    for (const dip of had)
      if (!isSameProcess && !places.has(dip)) {
        dip.host = null;
        dip.locator = null;
      }
    for (const [dip, locator] of places) {
      if (dip.host === name && dip.locator === locator) continue;
      dip.host = name;
      dip.locator = locator;
      for (const pool of this.objects.pools())
        if (this.poolsWith(dip).includes(pool) || this.verdicts.drains(pool.id, dip))
          this.verdicts.down.delete(`${pool.id}/${dip.id}`);
    }
    this.hosts.set(name, {
      id: before?.id ?? this.hosts.size + 1,
      name,
      incarnation: (before?.incarnation ?? 0) + (isSameProcess ? 0 : 1),
      bootId,
      formerBoots: isSameProcess || before === undefined ? (before?.formerBoots ?? []) : former(before),
      isExpired: false,
      isFenced: false,
    });
    if (speaksFirst) this.#takeOver(command, speaksFor);
    this.unsettled?.missing.delete(name);

    const host = this.hosts.get(name)!; // it was just stored
    const dips = this.dipsOf(name).map(({ tenant, address, id }) => ({ tenant, address, dipId: id as DipId }));
    const refusedRanges = this.ports.notOwned(command.heldRanges, ({ tenant, dip }) => {
      return [...speaksFor].find((known) => known.tenant === tenant && known.address === dip)?.id ?? null;
    });
    const { id, incarnation } = host;
    return { value: { kind: "host-registered", hostId: id as HostId, incarnation, dips, refusedRanges } };
  }

  #takeOver(command: CommandOf<"register-host">, speaksFor: ReadonlySet<NaiveDip>): void {
    for (const { tenant, dip: address, vip, protocol, range, count } of command.heldRanges) {
      const dip = [...speaksFor].find((known) => known.tenant === tenant && known.address === address);
      if (dip === undefined) continue;
      if (!this.ports.isInUse(vip, protocol) && this.objects.vipAt(vip) === null) continue;
      for (let at = range; at < range + count; at++) {
        const name = `${vip}/${protocol}/${at}`;
        if (this.objects.ruleHolds(vip, protocol, at)) continue;
        const owner = this.dips[(this.ports.owners.get(name) ?? 0) - 1];
        // An owner whose host has declared, or can no longer declare, keeps the range. Otherwise this host gets it.
        const hasSpoken = owner !== undefined && owner.host !== null && !this.unsettled!.missing.has(owner.host);
        if (hasSpoken && owner !== dip) continue;
        this.ports.resting.delete(name);
        this.ports.ended(name);
        this.ports.owners.set(name, dip.id);
      }
    }
  }

  protected fence(name: string, index: number): Expected {
    const host = this.hosts.get(name);
    if (host === undefined) return refusedWith("NOT_FOUND");
    const hostId = host.id as HostId;
    if (host.isFenced) return { value: { kind: "host-fenced", hostId, ranges: 0 } };
    let ranges = 0;
    for (const dip of this.dipsOf(name)) {
      for (const range of this.ports.rangesOf(dip.id)) {
        this.ports.rest(range, this.nowMs, index);
        ranges++;
      }
      dip.host = null;
      dip.locator = null;
    }
    host.incarnation += 1;
    host.formerBoots = former(host);
    host.isFenced = true;
    this.unsettled?.missing.delete(name);
    return { value: { kind: "host-fenced", hostId, ranges } };
  }

  /** Returns the host if this is its current incarnation, otherwise the code of the refusal. */
  protected speaking(hostId: number, incarnation: number): NaiveHost | string {
    const host = [...this.hosts.values()].find(({ id }) => id === hostId);
    if (host === undefined) return "NOT_FOUND";
    return host.incarnation === incarnation ? host : "STALE_INCARNATION";
  }

  protected reportHealth(command: CommandOf<"report-health">): Expected {
    const host = this.speaking(command.hostId, command.incarnation);
    if (typeof host === "string") return refusedWith(host);
    for (const { poolId, dipId, healthy } of command.transitions) {
      const dip = this.dips[dipId - 1];
      if (dip?.host !== host.name) continue;
      const pool = this.poolsWith(dip).find(({ id }) => id === poolId);
      if (pool === undefined || versions(pool).every(({ probe }) => probe === null)) continue;
      if (healthy) this.verdicts.down.delete(`${poolId}/${dipId}`);
      else this.verdicts.down.add(`${poolId}/${dipId}`);
    }
    return none;
  }

  protected present(hosts: CommandOf<"expire-hosts">["hosts"]): readonly NaiveHost[] {
    return hosts.flatMap(({ hostId, incarnation }) => {
      const host = this.speaking(hostId, incarnation);
      return typeof host === "string" ? [] : [host];
    });
  }

  protected expireHosts({ hosts }: CommandOf<"expire-hosts">): Expected {
    const silent = this.present(hosts);
    const serving = [...this.hosts.values()].filter(({ name }) => this.dipsOf(name).length > 0);
    const out = serving.filter((host) => host.isExpired || silent.includes(host)).length;
    if (out > 1 && out > serving.length * 0.3) return refusedWith("FAILED_PRECONDITION");
    for (const host of silent) host.isExpired = true;
    return none;
  }
}
