/** Registers MUXes that join, leave or are lost. */
import { firstNumberOf } from "../../../lib/core/cluster-epoch.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { given } from "../../../lib/core/present.js";
import { familyOf } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { formerBootsAfter } from "../former-boots.js";
import type { CommandResult } from "../commands/results.js";
import { type Mux, MUX_CAPACITY } from "../hosts-and-muxes.js";
import { refuseRemoved } from "../servers/admission.js";
import type { State } from "../state.js";
import { forgetFormerMuxes } from "./forget.js";
import { type ApplyContext, nothing, refuse, succeed } from "./outcome.js";

/**
 * Marks a MUX that has caught up as live, in place of earlier incarnations of its name. It is refused if it cannot hold
 * the current configuration and grants, because it would never have them in force.
 */
export const JOIN_MUX = defineCommand({
  kind: "join-mux",
  fields: {
    name: field.label,
    bootId: field.text,
    /** Outer IPv4 source address of packets that it encapsulates. */
    address: field.address,
    capacity: MUX_CAPACITY,
    /** Outer source address for packets to IPv6 locators. Absent: the MUX cannot reach them. */
    addressIpv6: field.optional(field.address),
  },
  apply(context, command) {
    const { state } = context;
    const removed = refuseRemoved(context, command.name);
    if (removed !== null) return removed;
    const before = state.muxes.named(command.name);
    if (before !== null && before.state === "live" && before.bootId === command.bootId) {
      return succeed(context, { kind: "mux-joined", muxId: before.muxId, incarnation: before.incarnation });
    }
    if (before?.formerBootIds.includes(command.bootId) === true) {
      return refuse(context, "STALE_INCARNATION", `a later process of MUX ${command.name} has joined`, {
        mux: command.name,
      });
    }
    const { addressIpv6 } = command;
    const taken = addressTaken(context, command.name, command.address);
    if (taken !== null) return taken;
    const takenIpv6 = addressIpv6 === undefined ? null : addressTaken(context, command.name, addressIpv6);
    if (takenIpv6 !== null) return takenIpv6;
    const beyond = addressIpv6 === undefined ? state.dips.anyAtIpv6() : null;
    if (beyond !== null) {
      const message =
        `MUX ${command.name} has no IPv6 address, and DIP ${beyond.tenant}/${beyond.address} is reached at the IPv6` +
        ` locator ${beyond.locator ?? ""}; give the MUX an "addressIpv6"`;
      return refuse(context, "FAILED_PRECONDITION", message, { mux: command.name });
    }
    const { rules, snatRanges, ipv6 } = command.capacity;
    const modern = ipv6 === true ? null : firstIpv6(state);
    if (modern !== null) {
      const message = `MUX ${command.name} forwards IPv4 only, and VIP ${modern} is an IPv6 address`;
      return refuse(context, "FAILED_PRECONDITION", message, { mux: command.name });
    }
    const { ownedTotal, reservedTotal } = state.snat.tenants;
    // Reservations beyond the tables of the present MUXes (minimums configured while none was live) do not prevent a
    // join. Otherwise no MUX could join.
    const { snatRanges: smallest } = state.muxes.smallestCapacity;
    const leastRanges =
      smallest === Infinity ? ownedTotal : Math.max(ownedTotal, Math.min(ownedTotal + reservedTotal, smallest));
    if (rules < state.objects.ruleCount || snatRanges < leastRanges) {
      const reserved = reservedTotal === 0 ? "" : `, and ${reservedTotal} more ranges are reserved by minPorts`;
      const message =
        `the tables of MUX ${command.name} hold ${rules} rules and ${snatRanges} SNAT ranges;` +
        ` in use are ${state.objects.ruleCount} and ${ownedTotal}${reserved}`;
      return refuse(context, "FAILED_PRECONDITION", message, {
        rules: state.objects.ruleCount,
        snatRanges: ownedTotal + reservedTotal,
      });
    }
    // After a restore, the id may have been in use although the state knows nothing of it.
    const firstIncarnation = state.has("risingNumbers") ? firstNumberOf(state.site?.clusterEpoch ?? 1) : 0;
    const mux: Mux = {
      muxId: before?.muxId ?? state.muxes.nextId,
      name: command.name,
      incarnation: Math.max(before?.incarnation ?? 0, firstIncarnation) + 1,
      bootId: command.bootId,
      formerBootIds: formerBootsAfter(before, command.bootId),
      address: command.address,
      ...(addressIpv6 === undefined ? {} : { addressIpv6 }),
      capacity: command.capacity,
      state: "live",
      joinedIndex: context.index,
      ...given({ drain: before?.drain, networks: before?.networks }),
    };
    state.muxes.put(mux);
    state.projection.muxesChanged();
    return succeed(context, { kind: "mux-joined", muxId: mux.muxId, incarnation: mux.incarnation });
  },
});

/** Checks that an outer address belongs only to this MUX, because it identifies the MUX that sent a packet. */
function addressTaken(context: ApplyContext, name: string, address: IpAddress): CommandResult | null {
  const { state } = context;
  const namesake = state.muxes.liveAt(address);
  if (namesake !== null && namesake.name !== name) {
    const message = `outer address ${address} belongs to the live MUX ${namesake.name}`;
    return refuse(context, "FAILED_PRECONDITION", message, { mux: namesake.name });
  }
  const vip = state.objects.vipAt(address);
  const dip = state.dips.atLocator(address);
  if (vip !== null) {
    const message = `outer address ${address} is the VIP ${vip.ref.tenant}/${vip.ref.name}`;
    return refuse(context, "FAILED_PRECONDITION", message);
  }
  if (dip === null || state.has("sharedAddress")) return null;
  const message = `outer address ${address} is the locator of DIP ${dip.tenant}/${dip.address}; that needs feature level ${LEVEL_OF.sharedAddress}`;
  return refuse(context, "FAILED_PRECONDITION", message);
}

function firstIpv6(state: State): string | null {
  for (const { spec } of state.objects.allVips()) if (familyOf(spec.address) === "ipv6") return spec.address;
  return null;
}

const INCARNATION = { muxId: field.muxId, incarnation: field.count };

/** Marks a MUX as left: it has withdrawn its routes and stops. */
export const LEAVE_MUX = defineCommand({
  kind: "leave-mux",
  fields: INCARNATION,
  apply: (context, command) => end(context, command, "left"),
});

/** Marks a MUX as lost. Proposed when the leader has received nothing from it for lease + withdrawal + margin. */
export const LOSE_MUX = defineCommand({
  kind: "lose-mux",
  fields: INCARNATION,
  apply(context, command) {
    const mux = context.state.muxes.get(command.muxId);
    if (mux !== null && isLiveIncarnation(mux, command.incarnation) && context.state.muxes.liveCount === 1) {
      return refuse(context, "FAILED_PRECONDITION", `MUX ${mux.name} is the last live one; it is never declared lost`, {
        mux: mux.name,
      });
    }
    return end(context, command, "lost");
  },
});

/** Ends the current incarnation. A command about an earlier or ended one has no effect. */
function end(
  context: ApplyContext,
  command: field.ValuesOf<typeof INCARNATION>,
  state: "left" | "lost",
): CommandResult {
  const { muxes, projection } = context.state;
  const mux = muxes.get(command.muxId);
  if (mux === null) return refuse(context, "NOT_FOUND", `no MUX has id ${command.muxId}`);
  if (!isLiveIncarnation(mux, command.incarnation)) return nothing(context);
  muxes.put({ ...mux, state });
  forgetFormerMuxes(context.state);
  projection.muxesChanged();
  return nothing(context);
}

const isLiveIncarnation = (mux: Mux, incarnation: number): boolean =>
  mux.state === "live" && mux.incarnation === incarnation;
