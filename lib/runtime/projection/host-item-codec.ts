/** Converts items of a host's projection to messages and back. Fields have the same names in both forms. */
import { assertNever } from "../../core/assert.js";
import type { DipId, PoolId } from "../../core/brands.js";
import { groupKey } from "../../core/destinations.js";
import { AnantaError } from "../../core/errors.js";
import { given } from "../../core/present.js";
import { type GateCommands, hostItemKey, type HostItem } from "../../dataplane/host-items.js";
import { MAGLEV_SIZE_MAX } from "../../dataplane/maglev.js";
import { memberIdOf } from "../../dataplane/mux-items.js";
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
import { HEALTH_CHECK_PROTOCOL_NAMES } from "../../core/health-check-protocols.js";

const field = new ItemFields("host_items", "agent");

export const HOST_ITEMS: ItemCodec<HostItem> = {
  key: hostItemKey,
  encode: (update, items) => ({ ...update, hostItems: items.map(encodeHostItem) }),
  decode: (update) => decodeStep(update, update.hostItems.map(decodeHostItem)),
};

export function encodeHostItem(item: HostItem): ananta.v1.HostItem.$Properties {
  switch (item.kind) {
    case "dip": {
      const dip = { ...withoutKind(item), groups: [...(item.groups ?? [])] };
      if (item.memberId !== undefined) return { carrierDip: dip };
      return item.backendId === undefined ? { dip } : { portDip: dip };
    }
    case "endpoint":
      return { endpoint: { ...withoutKind(item), groups: [...(item.groups ?? [])] } };
    case "outbound": {
      const { destinations = [], except = [] } = item;
      const outbound = { ...withoutKind(item), destinations: [...destinations], except: [...except] };
      return groupKey(item) === "" ? { outbound } : { restrictedOutbound: outbound };
    }
    case "probe": {
      const { expectedStatus = [], served = [] } = item;
      return { probe: { ...withoutKind(item), expectedStatus: [...expectedStatus], served: [...served] } };
    }
    case "gate": {
      const { commands, ...gate } = withoutKind(item);
      return commands
        ? { commandGate: { ...gate, commands: { ...commands, members: [...commands.members] } } }
        : { gate };
    }
    case "group":
      return {
        group: { group: item.group, rules: item.rules.map(encodeSecurityRule) },
      };
    case "range":
      // the most frequent item; a literal is faster than `withoutKind`
      return {
        range: { vipId: item.vipId, vip: item.vip, protocol: item.protocol, range: item.range, dipId: item.dipId },
      };
    case "recall":
      return { recall: { ...withoutKind(item), ranges: [...item.ranges] } };
    case "mux":
      return { mux: { ...withoutKind(item), subnets: [...(item.subnets ?? [])] } };
    case "internal":
      return { internal: withoutKind(item) };
    case "rule":
      return { rule: withoutKind(item) };
    case "table":
      return { table: { ...withoutKind(item), members: [...item.members] } };
    case "owner":
      return { owner: withoutKind(item) };
    case "mirror":
      return { mirror: withoutKind(item) };
    case "mirror-source":
      return { mirrorSource: withoutKind(item) };
    case "site":
      return { site: { hashKey: item.hashKey } };
    default:
      return assertNever(item);
  }
}

function decodeHostItem(wire: ananta.v1.HostItem): HostItem {
  const { endpoint, range, mux, internal, site, probe, group, rule, table, owner, recall } = wire;
  const outbound = wire.outbound ?? wire.restrictedOutbound;
  if (range)
    return {
      kind: "range",
      vipId: field.id(range.vipId),
      vip: field.address(range.vip),
      protocol: field.protocol(range.protocol),
      range: range.range,
      dipId: field.id(range.dipId),
    };
  const dip = wire.dip ?? wire.portDip ?? wire.carrierDip;
  if (dip)
    return {
      kind: "dip",
      dipId: field.id(dip.dipId),
      address: field.address(dip.address),
      locator: field.address(dip.locator),
      tenant: dip.tenant,
      ...(dip.identity === "" ? {} : { identity: dip.identity }),
      ...(dip.backendId === 0 ? {} : { backendId: field.id(dip.backendId) }),
      ...decodeMemberId(dip),
      ...given({ groups: unlessEmpty(dip.groups), fastpathKey: copiedUnlessEmpty(dip.fastpathKey) }),
    };
  if (endpoint)
    return {
      kind: "endpoint",
      vipId: field.id(endpoint.vipId),
      vip: field.address(endpoint.vip),
      protocol: field.protocol(endpoint.protocol),
      port: endpoint.port,
      dipId: field.id(endpoint.dipId),
      dipPort: endpoint.dipPort,
      ...given({
        floating: only(endpoint.floating, true),
        hairpin: field.optionalOneOf(endpoint.hairpin, ["drop"]),
        idleSeconds: endpoint.idleSeconds,
        idleReset: only(endpoint.idleReset, false),
        fastpath: only(endpoint.fastpath, false),
        ended: only(endpoint.ended, true),
        groups: unlessEmpty(endpoint.groups),
        regionOnly: only(endpoint.regionOnly, true),
        sendFirst: only(endpoint.sendFirst, true),
        endPort: endpoint.endPort ? field.port(endpoint.endPort) : undefined,
        poolId: endpoint.poolId ? field.id<PoolId>(endpoint.poolId) : undefined,
      }),
    };
  if (probe)
    return {
      kind: "probe",
      poolId: field.id(probe.poolId),
      dipId: field.id(probe.dipId),
      protocol: field.oneOf(probe.protocol, HEALTH_CHECK_PROTOCOL_NAMES),
      port: probe.port,
      intervalSeconds: probe.intervalSeconds,
      timeoutSeconds: probe.timeoutSeconds,
      healthyThreshold: probe.healthyThreshold,
      unhealthyThreshold: probe.unhealthyThreshold,
      ...given({
        path: probe.path,
        host: probe.host,
        expectedStatus: unlessEmpty(probe.expectedStatus),
        send: probe.send,
        expect: probe.expect,
        sendText: probe.sendText,
        expectText: probe.expectText,
        service: probe.service,
        query: probe.query,
        queryType: probe.queryType,
        command: probe.command,
        login: probe.login,
        allPorts: only(probe.allPorts, true),
        served: unlessEmpty(
          probe.served.map(({ protocol, port, vip }) => ({
            protocol: field.protocol(protocol),
            port,
            ...(vip === "" ? {} : { vip: field.address(vip) }),
          })),
        ),
      }),
    };
  if (group)
    return {
      kind: "group",
      group: group.group,
      rules: group.rules.map((one) => decodeSecurityRule(field, one)),
    };
  if (outbound)
    return {
      kind: "outbound",
      dipId: field.id(outbound.dipId),
      vipId: field.id(outbound.vipId),
      vip: field.address(outbound.vip),
      ...given({
        selection: field.optionalOneOf(outbound.selection, ["paired"]),
        udpMapping: field.optionalOneOf(outbound.udpMapping, ["endpointIndependent"]),
        tcpIdleSeconds: outbound.tcpIdleSeconds,
        udpIdleSeconds: outbound.udpIdleSeconds,
        idleReset: only(outbound.idleReset, false),
        onExhaustion: field.optionalOneOf(outbound.onExhaustion, ["drop"]),
        queueSeconds: outbound.queueSeconds,
        destinations: unlessEmpty(outbound.destinations),
        except: unlessEmpty(outbound.except),
        priority: outbound.priority,
      }),
    };
  if (mux) {
    const addressIpv6 = mux.addressIpv6 ? field.address(mux.addressIpv6) : undefined;
    const subnets = mux.subnets.length > 0 ? mux.subnets : undefined;
    return {
      kind: "mux",
      muxId: field.id(mux.muxId),
      address: field.address(mux.address),
      ...given({ addressIpv6, subnets, stopped: mux.stopped || undefined }),
    };
  }
  if (internal) return { kind: "internal", prefix: internal.prefix, ...given({ tenant: internal.tenant }) };
  if (rule)
    return {
      kind: "rule",
      poolId: field.id(rule.poolId),
      vipId: field.id(rule.vipId),
      vip: field.address(rule.vip),
      port: field.port(rule.port),
      ...given({
        distribution: field.distribution(rule.distribution),
        endPort: rule.endPort ? field.port(rule.endPort) : undefined,
        udp: only(rule.udp, true),
        dispatch: rule.dispatch && decodeDispatch(rule.dispatch),
        affinitySeconds: rule.affinitySeconds || undefined,
      }),
    };
  if (table) return decodeTable(table);
  if (owner)
    return {
      kind: "owner",
      poolId: field.id(owner.poolId),
      dipId: field.id(owner.dipId),
      locator: field.address(owner.locator),
      ...given({ down: only(owner.down, true), maxConnections: owner.maxConnections || undefined }),
    };
  if (recall)
    return {
      kind: "recall",
      dipId: field.id(recall.dipId),
      vipId: field.id(recall.vipId),
      vip: field.address(recall.vip),
      protocol: field.protocol(recall.protocol),
      ranges: [...recall.ranges],
      ...given({ surplus: recall.surplus || undefined }),
    };
  const gate = wire.gate ?? wire.commandGate;
  if (gate?.active) {
    const { poolId, dipId, active, onlyUp, commands } = gate;
    const flags = given({ onlyUp: only(onlyUp, true), commands: commands && decodeCommands(commands) });
    const ids = { poolId: field.id<PoolId>(poolId), dipId: field.id<DipId>(dipId), ...decodeMemberId(gate) };
    return { kind: "gate", ...ids, active: decodeActive(active), ...flags };
  }
  if (wire.mirror) return decodeMirror(wire.mirror);
  if (wire.mirrorSource) {
    const { dipId, locator } = wire.mirrorSource;
    return { kind: "mirror-source", dipId: field.id(dipId), locator: field.address(locator) };
  }
  if (site) return { kind: "site", hashKey: copied(site.hashKey) };
  throw field.unknown("the kind of an item");
}

const decodeMemberId = ({ memberId }: { readonly memberId: number }): { memberId?: DipId } =>
  memberId ? { memberId: field.id(memberId) } : {};

const decodeMirror = (mirror: ananta.v1.Mirror): HostItem => ({
  kind: "mirror",
  dipId: field.id(mirror.dipId),
  target: field.id(mirror.target),
  targetAddress: field.address(mirror.targetAddress),
  targetLocator: field.address(mirror.targetLocator),
  until: mirror.until,
  vni: mirror.vni,
  packetBytes: mirror.packetBytes,
  packetsPerSecond: mirror.packetsPerSecond,
});

function decodeTable({ poolId, revision, maxMembers, members }: ananta.v1.HostTable): HostItem {
  const listed = members.map((one) => ({
    dipId: field.id<DipId>(one.dipId),
    weight: one.weight,
    ...decodeMemberId(one),
  }));
  const count = new Set(listed.map(memberIdOf)).size;
  const size = maxMembers;
  if (size < 1 || size > MAGLEV_SIZE_MAX || count > size || listed.some(({ weight }) => weight < 1))
    throw new AnantaError("INVALID_ARGUMENT", "host_items: a table has 1 to max_members members of weight above 0");
  return { kind: "table", poolId: field.id(poolId), revision, maxMembers: size, members: listed };
}

/** Returns undefined for an empty list, because the wire format does not distinguish empty from absent. */
const unlessEmpty = <Item>(list: readonly Item[] | null | undefined): readonly Item[] | undefined =>
  list === null || list === undefined || list.length === 0 ? undefined : list;

function decodeCommands({
  promote,
  demote,
  coldStandby,
  timeoutSeconds,
  port,
  members,
}: ananta.v1.GateCommands): GateCommands {
  return {
    ...given({ promote: promote || undefined, demote: demote || undefined, coldStandby: only(coldStandby, true) }),
    timeoutSeconds,
    port,
    members: members.map((one) => ({
      dipId: field.id(one.dipId),
      address: field.address(one.address),
      port: one.port,
    })),
  };
}
