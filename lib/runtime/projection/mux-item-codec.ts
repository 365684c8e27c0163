/** Converts items of the MUX projection to messages and back. */
import { assertNever } from "../../core/assert.js";
import type { HostId, LogIndex } from "../../core/brands.js";
import { given } from "../../core/present.js";
import { ORDERS, verdictNumber, verdictOfNumber } from "../../dataplane/member-facts.js";
import {
  MEMBER_ENDED,
  type MemberState,
  type MuxItem,
  muxItemKey,
  type MuxPoolMember,
  type RuleProtocol,
  type VipAnswers,
} from "../../dataplane/mux-items.js";
import type { ananta } from "../../../proto/gen/wire.js";
import {
  copied,
  copiedUnlessEmpty,
  decodeActive,
  decodeDispatch,
  decodeSecurityRule,
  decodeStep,
  encodeSecurityRule,
  type ItemCodec,
  ItemFields,
  only,
  withoutKind,
} from "./item-codec.js";
import type { Placement } from "../../dataplane/placement.js";
import type { DipId } from "../../core/brands.js";

const field = new ItemFields("mux_items", "MUX");

export const MUX_ITEMS: ItemCodec<MuxItem> = {
  key: muxItemKey,
  encode: (update, items) => ({ ...update, muxItems: items.map(encodeMuxItem) }),
  decode: (update) => decodeStep(update, update.muxItems.map(decodeMuxItem)),
};

export function encodeMuxItem(item: MuxItem): ananta.v1.MuxItem.$Properties {
  switch (item.kind) {
    case "vip":
      return {
        vip: {
          ...withoutKind(item),
          answers: item.answers ? encodeAnswers(item.answers) : null,
          placement: item.placement ? copyPlacement(item.placement) : null,
        },
      };
    case "rule": {
      const { fastpath, ...fields } = withoutKind(item);
      return { rule: { ...fields, noFastpath: fastpath === false } };
    }
    case "nat":
      return { nat: withoutKind(item) };
    case "pool":
      return { pool: { ...withoutKind(item), members: item.members.map(encodeMember) } };
    case "dip":
      return { dip: withoutKind(item) };
    case "snat":
      // the most frequent item; a literal is faster than `withoutKind`
      return { snat: { vipId: item.vipId, protocol: item.protocol, range: item.range, dipId: item.dipId } };
    case "mux":
      return { mux: withoutKind(item) };
    case "site":
      return { site: withoutKind(item) };
    default:
      return assertNever(item);
  }
}

function decodeMuxItem(wire: ananta.v1.MuxItem): MuxItem {
  const { vip, rule, nat, pool, dip, snat, mux, site } = wire;
  if (snat)
    return {
      kind: "snat",
      vipId: field.id(snat.vipId),
      protocol: field.protocol(snat.protocol),
      range: snat.range,
      dipId: field.id(snat.dipId),
    };
  if (vip)
    return {
      kind: "vip",
      vipId: field.id(vip.vipId),
      address: field.address(vip.address),
      announced: vip.announced,
      ...given({
        weight: vip.weight || undefined,
        tenantTag: vip.tenantTag || undefined,
        answers: vip.answers && decodeAnswers(vip.answers),
        placement: vip.placement && copyPlacement(vip.placement),
      }),
    };
  if (rule)
    return {
      kind: "rule",
      vipId: field.id(rule.vipId),
      protocol: ruleProtocol(rule.protocol, rule.port),
      port: field.port(rule.port),
      poolId: field.id(rule.poolId),
      ...given({
        distribution: field.distribution(rule.distribution),
        idleTimeoutMs: rule.idleTimeoutMs || undefined,
        fastpath: rule.noFastpath ? (false as const) : undefined,
        byHash: only(rule.byHash, true),
      }),
    };
  if (nat)
    return {
      kind: "nat",
      vipId: field.id(nat.vipId),
      protocol: field.protocol(nat.protocol),
      port: field.port(nat.port),
      dipId: field.id(nat.dipId),
    };
  if (pool)
    return {
      kind: "pool",
      poolId: field.id(pool.poolId),
      maxMembers: pool.maxMembers,
      members: pool.members.map(decodeMember),
      ...given({
        failoverPermille: pool.failoverPermille || undefined,
        failOpen: only(pool.failOpen, true),
        resetOnProbeDown: only(pool.resetOnProbeDown, true),
        rejects: only(pool.rejects, true),
        active: pool.active ? decodeActive(pool.active) : undefined,
        dispatch: pool.dispatch && decodeDispatch(pool.dispatch),
        affinitySeconds: pool.affinitySeconds || undefined,
      }),
    };
  if (dip) {
    const hostId = (dip.hostId || undefined) as HostId | undefined;
    const tenantTag = dip.tenantTag || undefined;
    return {
      kind: "dip",
      dipId: field.id(dip.dipId),
      locator: field.address(dip.locator),
      ...given({ hostId, tenantTag }),
    };
  }
  if (mux)
    return {
      kind: "mux",
      muxId: field.id(mux.muxId),
      name: mux.name,
      incarnation: mux.incarnation,
      address: field.address(mux.address),
      bootId: mux.bootId,
      joinedIndex: mux.joinedIndex as LogIndex,
      ...given({ drained: only(mux.drained, true) }),
    };
  if (site)
    return { kind: "site", hashKey: copied(site.hashKey), ...given({ muxKey: copiedUnlessEmpty(site.muxKey) }) };
  throw field.unknown("the kind of an item");
}

const encodeAnswers = (answers: VipAnswers): ananta.v1.VipAnswers.$Properties => ({
  ...answers,
  poolIds: [...answers.poolIds],
  security: answers.security.map(encodeSecurityRule),
  region: answers.region.map(encodeSecurityRule),
});

const decodeAnswers = ({ ping, poolIds, rejects, security, region }: ananta.v1.VipAnswers): VipAnswers => ({
  ping,
  poolIds: poolIds.map((id) => field.id(id)),
  rejects,
  security: security.map((rule) => decodeSecurityRule(field, rule)),
  region: region.map((rule) => decodeSecurityRule(field, rule)),
});

/** Used for both encoding and decoding: a placement and its message have the same fields. */
const copyPlacement = ({ places, communities, offSubnet }: Placement) => ({
  places: places.map(({ mux, layer2, interfaces, routers }) => ({
    mux,
    layer2,
    interfaces: [...interfaces],
    routers: [...routers],
  })),
  communities: [...communities],
  offSubnet,
});

function encodeMember(member: MuxPoolMember): ananta.v1.PoolMemberWeight.$Properties {
  const { verdict, order, ...others } = member;
  if (verdict === undefined && order === undefined) return others;
  return { ...others, verdict: verdictNumber(verdict ?? null), order: order ? ORDERS.indexOf(order) + 1 : 0 };
}

function decodeMember(member: ananta.v1.PoolMemberWeight): MuxPoolMember {
  const verdict = verdictOfNumber(member.verdict) ?? "passing";
  return {
    dipId: field.id(member.dipId),
    weight: member.weight,
    ...given({
      state: memberState(member.state),
      backup: only(member.backup, true),
      verdict: verdict === "passing" ? undefined : verdict,
      order: member.order === 0 ? undefined : ORDERS[member.order - 1],
      silent: only(member.silent, true),
      unrouted: only(member.unrouted, true),
      rank: member.rank || undefined,
      memberId: member.memberId ? field.id<DipId>(member.memberId) : undefined,
    }),
  };
}

/** Protocol 0 is valid only with port 0. Together they mean all traffic of the VIP. */
function ruleProtocol(value: number | null | undefined, ofPort: number): RuleProtocol {
  return (value ?? 0) === 0 && ofPort === 0 ? 0 : field.protocol(value);
}

function memberState(value: number | null | undefined): Exclude<MemberState, 0> | undefined {
  if ((value ?? 0) <= MEMBER_ENDED) return (value || undefined) as Exclude<MemberState, 0> | undefined;
  throw field.unknown(`member state ${value ?? 0}`);
}
