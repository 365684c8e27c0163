/**
 * Chooses the addresses of Vips that state none (docs/internals/decisions/0108-addresses-in-the-log.md). It changes
 * nothing, so a dry run makes the same choice as the log. A Vip gets the first of these:
 *
 *   1. the address that it has,
 *   2. the quarantined address (`Rest`) of a deleted Vip with the same name,
 *   3. the lowest free address of the first range that has one. Pools that list tenants come before those for all.
 */
import { type AddressFamily, familyOf } from "../../../lib/core/address.js";
import { addressAt, type AddressRange, includes, numberOf } from "../../../lib/core/address-range.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { listed } from "../../../lib/core/listed.js";
import { isOpenTo, rangesOf, type AddressPool } from "../../../lib/objects/address-pool.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import { lacksAddress, withAddress } from "../../../lib/objects/chosen-address.js";
import { type ApplyObject, objectKey, type ObjectRef } from "../../../lib/objects/kinds.js";
import { WORDS_OF_CAUSE } from "../../../lib/objects/server-problems.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { displayName } from "../apply/object-request.js";
import type { Problems } from "../apply/problems.js";
import type { State } from "../state.js";
import { poolNames } from "../vip-map.js";
import { namedPoolProblem } from "./checks.js";
import { isServerAddress, poolsAfter } from "./pools.js";
import type { Rest } from "./taken-addresses.js";

const FAMILY_NAMES = { ipv4: "IPv4", ipv6: "IPv6" };

type Choice = { readonly address: IpAddress } | { readonly path: string; readonly problem: string };

/** Returns the objects with their addresses. A Vip that can get none stays as it is, and adds to `problems`. */
export function chooseAddresses(
  state: State,
  objects: readonly ApplyObject[],
  problems: Problems,
): readonly ApplyObject[] {
  if (!objects.some(lacksAddress)) return objects;
  let chooser: Chooser | undefined;
  return objects.map((wanted, object) => {
    const { ref, object: vip } = wanted;
    if (vip.kind !== "Vip" || !lacksAddress(wanted)) return wanted;
    const stored = state.objects.get({ ...ref, kind: "Vip" });
    const choice: Choice = stored?.spec ?? (chooser ??= new Chooser(state, objects)).choose(ref, vip.spec);
    if ("address" in choice) return withAddress(wanted, choice.address);
    const message = `${displayName(ref)}: ${choice.problem}`;
    problems.add({ object, path: choice.path, code: "FAILED_PRECONDITION", message });
    return wanted;
  });
}

/** Chooses the addresses of the new Vips of one request. */
class Chooser {
  readonly #state: State;
  readonly #pools: readonly AddressPool[];
  readonly #backendPools = new Map<string, BackendPoolSpec>();
  /** Addresses of the request's Vips and members, and those chosen so far. */
  readonly #claimed = new Set<IpAddress>();
  /** Quarantined addresses by the name of their deleted Vip. */
  readonly #rests = new Map<string, Rest[]>();
  /** Lowest address of each range that may still be free, as a number. */
  readonly #next = new Map<AddressRange, bigint>();

  constructor(state: State, objects: readonly ApplyObject[]) {
    this.#state = state;
    const isForAll = ({ spec }: AddressPool): number => Number(spec.tenants.length === 0);
    this.#pools = poolsAfter(state, objects).toSorted((a, b) => isForAll(a) - isForAll(b));
    for (const { ref, object } of objects) {
      if (object.kind === "Vip") this.#claimed.add(object.spec.address);
      if (object.kind === "Vip") this.#rests.set(ref.name, []);
      if (object.kind !== "BackendPool") continue;
      this.#backendPools.set(objectKey(ref), object.spec);
      for (const { dip } of object.spec.members) this.#claimed.add(dip);
    }
    for (const rest of state.addresses.rests) this.#rests.get(rest.name)?.push(rest);
  }

  choose({ tenant, name }: ObjectRef, vip: VipSpec): Choice {
    const named = vip.addressPool;
    const problem = named === undefined ? null : namedPoolProblem(this.#pools, named, tenant);
    if (problem !== null) return { path: "spec.addressPool", problem };
    const open = this.#pools.filter((pool) =>
      named === undefined ? pool.spec.automatic && isOpenTo(pool.spec, tenant) : pool.name === named,
    );
    const having = (family: AddressFamily) => open.filter(({ spec }) => rangesOf(spec, family).length > 0);
    const isIpv6Only = having("ipv4").length === 0 && open.length > 0;
    const family = vip.family ?? this.#familyOfMembers(tenant, vip) ?? (isIpv6Only ? "ipv6" : "ipv4");
    const pools = having(family);
    const ranges = pools.flatMap(({ spec }) => rangesOf(spec, family));
    const former = this.#rests
      .get(name)
      ?.findLast(
        (rest) => rest.tenant === tenant && includes(ranges, numberOf(rest.address)) && this.#isFree(rest.address),
      );
    const address = former?.address ?? this.#lowestFree(ranges);
    if (address !== null) {
      this.#claimed.add(address);
      return { address };
    }
    if (pools.length > 0) return { path: "spec.address", problem: this.#fullText(pools, family, ranges) };
    const addresses = `${FAMILY_NAMES[family]} addresses`;
    return named === undefined
      ? {
          path: "spec.address",
          problem: `no AddressPool offers ${addresses} to tenant ${tenant}; ${WORDS_OF_CAUSE["no-address-pool"]}`,
        }
      : { path: "spec.addressPool", problem: `AddressPool ${named} has no ${addresses}; add some, or name another` };
  }

  /** Address family of the members of the Vip's pools, which the Vip must share; null: there are no members. */
  #familyOfMembers(tenant: string, vip: VipSpec): AddressFamily | null {
    for (const name of poolNames(vip)) {
      const ref = { kind: "BackendPool", tenant, name } as const;
      const member = (this.#backendPools.get(objectKey(ref)) ?? this.#state.objects.get(ref)?.spec)?.members[0];
      if (member !== undefined) return familyOf(member.dip);
    }
    return null;
  }

  #isFree(address: IpAddress): boolean {
    return !this.#claimed.has(address) && !isServerAddress(this.#state, address);
  }

  #lowestFree(ranges: readonly AddressRange[]): IpAddress | null {
    const taken = this.#state.addresses;
    for (const range of ranges) {
      let number = taken.firstFree(this.#next.get(range) ?? range.first);
      while (number <= range.last && !this.#isFree(addressAt(number))) number = taken.firstFree(number + 1n);
      this.#next.set(range, number);
      if (number <= range.last) return addressAt(number);
    }
    return null;
  }

  #fullText(pools: readonly AddressPool[], family: AddressFamily, ranges: readonly AddressRange[]): string {
    const full = `no ${FAMILY_NAMES[family]} address is free in AddressPool ${listed(pools.map(({ name }) => name))}`;
    const { addresses, time } = this.#state;
    const rest = addresses.rests.find(({ address }) => includes(ranges, numberOf(address)) && this.#isFree(address));
    if (rest === undefined) return `${full}; add addresses to it, or delete a Vip`;
    const seconds = Math.ceil((rest.untilMs - time.nowMs) / 1_000);
    return `${full}; add addresses to it, or wait ${seconds} s, until ${rest.address} has ended its rest`;
  }
}
